"""urllib3's connection pools, and TLS settings for every outgoing HTTP call."""

import base64
import logging
import re
import ssl
import warnings
from collections.abc import Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import unquote

import urllib3
from urllib3.util import parse_url

_LOGGERS = [
    logging.getLogger(name)
    for name in list(logging.root.manager.loggerDict)
    if name.partition(".")[0] == "urllib3"
]


def new_manager(
    proxy: str, proxy_headers: Mapping[str, str] | None = None, **options: Any
) -> urllib3.PoolManager:
    """Return a pool manager that connects through `proxy`, or directly if it is "".

    Raises: ValueError.
    """
    if not proxy:
        return urllib3.PoolManager(**options)
    try:
        address = parse_url(proxy)
    except ValueError:
        raise ValueError("the proxy has no valid URL") from None  # hide its password
    headers = dict(proxy_headers or {})
    if address.auth:
        headers["proxy-authorization"] = basic_auth(unquote(address.auth))
    bare = address._replace(auth=None).url
    return urllib3.ProxyManager(bare, proxy_headers=headers, **options)


def tls_context(ca_file: str | None, *, verify: bool = True) -> ssl.SSLContext:
    """Return TLS settings that trust `ca_file`, or else the system's authorities.

    Python's strict checks are off, as in Loki. They refuse many private authorities,
    such as one that `openssl req -x509` makes without a key usage.

    Raises: OSError.
    """
    context = ssl.create_default_context(cafile=ca_file or None)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if not verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


def basic_auth(credentials: str) -> str:
    """Return the value of an authorization header for `user:password`."""
    return "Basic " + base64.b64encode(credentials.encode()).decode()


def close_pools(manager: urllib3.PoolManager) -> None:
    """Close idle connections now; `clear` would leave that to garbage collection."""
    for key in manager.pools.keys():  # noqa: SIM118  # `pools` is not iterable
        with suppress(KeyError):
            manager.pools[key].close()


def accept_unverified(host: str) -> None:
    """Silence urllib3's warning about a host that the user chose not to verify."""
    category = urllib3.exceptions.InsecureRequestWarning
    warnings.filterwarnings("ignore", f".*'{re.escape(host)}'", category)


def cause_of(error: Exception) -> Exception:
    """Return the root cause of a urllib3 error, whose own message is too long."""
    causes = error.__cause__, *error.args
    inner = next((each for each in causes if isinstance(each, Exception)), None)
    is_wrapper = isinstance(error, urllib3.exceptions.HTTPError)
    return cause_of(inner) if inner and is_wrapper else error


def cache_log_levels() -> None:
    """Fill the level caches of urllib3's loggers, so that requests need no log lock.

    urllib3 logs each request, and a logger takes the global lock of `logging` to look
    up a level that is not cached. `logging.config` holds that lock while it flushes
    handlers, which would block the thread that sends the queued records.
    """
    for logger in _LOGGERS:
        for level in (logging.DEBUG, logging.INFO, logging.WARNING):
            logger.isEnabledFor(level)
