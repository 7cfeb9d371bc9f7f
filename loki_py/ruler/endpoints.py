"""POST to one URL with urllib3: TLS, proxies, redirects and `Retry-After`.

Blocking; each endpoint is used by one thread at a time.
"""

import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from email.utils import parsedate_to_datetime
from typing import Any, Protocol
from urllib.parse import urljoin
from urllib.request import (  # type: ignore[attr-defined]  # a name has no stub
    getproxies_environment,
    proxy_bypass_environment,
)

import urllib3
from urllib3.util import Url, parse_url

from loki_py.client.connection import RequestFailed, Server
from loki_py.client.pools import cause_of, close_pools, new_manager, tls_context
from loki_py.config.ruler_schema import ProxyConfig

USER_AGENT = "loki-py-ruler"
REDIRECTS_MAX = 10
RESPONSE_BYTES_MAX = 64 << 10
"""Maximum bytes read from a response; enough for an access token."""

ERROR_BYTES_MAX = 1 << 10
RETRY_AFTER_S_MAX = 3_600.0

_REDIRECTS = frozenset({301, 302, 307, 308})
"""The redirects that are followed, always with a POST: a GET would deliver nothing."""

_PUBLIC_HEADERS = frozenset({"user-agent", "x-scope-orgid"})
"""The only configured headers that are sent after a redirect to a different server."""


class Authorizer(Protocol):
    """Credentials that are computed for each request."""

    def headers(
        self, url: str, body: bytes, headers: Mapping[str, str]
    ) -> Mapping[str, str]:
        """Return the headers to add. Raises: RequestFailed, with no status."""
        ...

    def forget(self) -> bool:
        """Drop credentials that were rejected; return whether new ones may help."""
        ...


@dataclass(frozen=True, slots=True)
class Target:
    """Where requests go, and how.

    Attributes:
        server: the whole URL, headers, fixed credentials and TLS.
    """

    server: Server
    proxy: ProxyConfig = field(default_factory=ProxyConfig.model_construct)
    follows_redirects: bool = True
    authorizer: Authorizer | None = None


class Endpoint:
    """The connections to a target, and to the servers it redirects to."""

    def __init__(self, target: Target) -> None:
        self._target = target
        # By proxy, and by whether the URL has TLS.
        self._managers: dict[tuple[str, bool], urllib3.PoolManager] = {}

    def post(self, body: bytes, headers: Mapping[str, str]) -> bytes:
        """Return the body of a successful response. Raises: RequestFailed."""
        authorizer = self._target.authorizer
        try:
            return self._post(body, headers)
        except RequestFailed as error:
            if not (error.status == 401 and authorizer and authorizer.forget()):
                raise
        return self._post(body, headers)

    def close(self) -> None:
        for manager in list(self._managers.values()):
            close_pools(manager)
        self._managers.clear()

    def _post(self, body: bytes, headers: Mapping[str, str]) -> bytes:
        server = self._target.server
        try:
            url = first = parse_url(server.url)
            is_trusted = True
            for _ in range(REDIRECTS_MAX + 1):
                is_trusted = is_trusted and _is_same_server(first, url)
                sent = self._headers_of(url, body, headers, is_trusted=is_trusted)
                response, data = self._exchange(url, body, sent)
                location = response.headers.get("Location")
                follows = self._target.follows_redirects and location
                if response.status not in _REDIRECTS or not follows:
                    break
                url = parse_url(urljoin(url.url, location))
        except (OSError, ValueError, urllib3.exceptions.HTTPError) as error:
            raise server.no_answer(cause_of(error)) from error
        if response.status < 300:
            return data
        refusal = server.refusal(response.status, data[:ERROR_BYTES_MAX])
        refusal.retry_after_s = retry_after_s(
            response.headers.get("Retry-After", ""), now_s=time.time()
        )
        raise refusal

    def _headers_of(
        self, url: Url, body: bytes, headers: Mapping[str, str], *, is_trusted: bool
    ) -> Mapping[str, str]:
        sent = urllib3.HTTPHeaderDict()
        for name, value in self._target.server.sent_headers().items():
            if is_trusted or name.lower() in _PUBLIC_HEADERS:
                sent[name] = value
        sent.update(headers)
        if is_trusted and self._target.authorizer is not None:
            sent.update(self._target.authorizer.headers(url.url, body, dict(sent)))
        return sent

    def _exchange(
        self, url: Url, body: bytes, headers: Mapping[str, str]
    ) -> tuple[urllib3.BaseHTTPResponse, bytes]:
        response = self._manager_of(url).urlopen(
            "POST",
            url.url,
            body=body,
            headers=headers,
            redirect=False,
            retries=False,
            preload_content=False,
            decode_content=False,
            timeout=self._target.server.timeout_s,
        )
        try:
            return response, response.read(RESPONSE_BYTES_MAX)
        finally:
            response.close()  # closes the connection only if it has unread bytes
            response.release_conn()

    def _manager_of(self, url: Url) -> urllib3.PoolManager:
        route = _proxy_of(self._target.proxy, url), url.scheme == "https"
        if route not in self._managers:
            proxy, has_tls = route
            self._managers[route] = _new_manager(self._target, proxy, has_tls=has_tls)
        return self._managers[route]


def retry_after_s(value: str, *, now_s: float) -> float | None:
    """Parse `Retry-After` (seconds or a date) into a delay; None if it is invalid."""
    try:
        seconds = float(value) if value.strip().isdecimal() else None
        if seconds is None:
            seconds = parsedate_to_datetime(value).timestamp() - now_s
    except ValueError, OverflowError:
        return None
    return min(max(seconds, 0.0), RETRY_AFTER_S_MAX)


def _new_manager(target: Target, proxy: str, *, has_tls: bool) -> urllib3.PoolManager:
    server = target.server
    certificate, key = server.certificate or (None, None)
    tls: dict[str, Any] = {
        "ca_certs": server.ca_file,
        "cert_file": certificate,
        "key_file": key,
        "cert_reqs": "CERT_REQUIRED" if server.verify_tls else "CERT_NONE",
        "server_hostname": server.tls_name,
    }
    if has_tls:
        tls["ssl_context"] = tls_context(server.ca_file, verify=server.verify_tls)
    if not server.verify_tls:  # the operator turned verification off
        urllib3.disable_warnings(urllib3.exceptions.InsecureRequestWarning)
    headers = {
        name: ", ".join(value.get_secret_value() for value in values)
        for name, values in target.proxy.proxy_connect_header.items()
    }
    return new_manager(proxy, headers, **tls)


def _proxy_of(config: ProxyConfig, url: Url) -> str:
    """Return the URL of the proxy for a request; "" if there is none."""
    scheme = url.scheme or ""
    proxies = {scheme: config.proxy_url.get_secret_value(), "no": config.no_proxy}
    if config.proxy_from_environment:
        proxies = getproxies_environment()
    is_direct = proxy_bypass_environment(url.netloc or "", proxies)
    return "" if is_direct else proxies.get(scheme, "")


def _is_same_server(first: Url, url: Url) -> bool:
    """Return whether a redirect may get credentials: same server, or HTTPS upgrade."""
    is_upgrade = (first.scheme, url.scheme) == ("http", "https")
    is_same = (first.scheme, first.port) == (url.scheme, url.port)
    return first.host == url.host and (is_same or is_upgrade)
