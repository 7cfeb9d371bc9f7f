"""HTTP requests to one store, over connections that are reused, with retries.

Retrying a push is safe, because the store drops duplicates.
"""

import os
import random
import re
import ssl
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TypeAlias, TypeVar
from urllib.parse import SplitResult, unquote, urlencode, urlsplit

import urllib3

from loki_py.client.pools import (
    accept_unverified,
    basic_auth,
    cause_of,
    close_pools,
    new_manager,
    tls_context,
)
from loki_py.errors import LokiError

T = TypeVar("T")

BACKOFF_S_MIN = 0.5
BACKOFF_S_MAX = 30.0
IDLE_CONNECTIONS_MAX = 8
AUTHORIZATION = "Authorization"
NO_TLS = "WRONG_VERSION_NUMBER"
_NOT_IN_HEADERS = re.compile("[\\x00-\\x08\\x0a-\\x1f\\x7f]|[^\\x00-\\xff]")
RETRIED = frozenset({429, 500, 502, 503, 504})
_FORM = {"Content-Type": "application/x-www-form-urlencoded"}

API = "/loki/api/v1"
QUERY, QUERY_RANGE = f"{API}/query", f"{API}/query_range"

Params: TypeAlias = Sequence[tuple[str, str]]


class RequestFailed(LokiError):
    """The store could not be reached, or refused the request.

    Attributes:
        status: the HTTP status; 0 if there was no response.
        retry_after_s: seconds to wait before a retry, if the store said so.
    """

    def __init__(
        self, message: str, *, status: int = 0, retry_after_s: float | None = None
    ) -> None:
        super().__init__(message)
        self.status = status
        self.retry_after_s = retry_after_s

    @property
    def is_retryable(self) -> bool:
        """Whether the same request may succeed later."""
        return self.status == 0 or self.status in RETRIED


@dataclass(frozen=True, slots=True)
class Backoff:
    """The first and the longest pause before a retry; pauses double each time."""

    min_s: float = BACKOFF_S_MIN
    max_s: float = BACKOFF_S_MAX


DEFAULT_BACKOFF = Backoff()


@dataclass(frozen=True, slots=True)
class Server:
    """The address of a store, and the credentials for it.

    Attributes:
        url: the store's address; a user and password in the URL are used as `auth`.
        auth: user name and password.
        token: a bearer token, used instead of `auth`.
        auth_header: the header that carries `token` or `auth`.
        ca_file: certificates to trust instead of the system's.
        certificate: files with a client certificate and its key, if the store requires
            them; the key may be in the first file.
        verify_tls: whether to verify the store's certificate.
        timeout_s: the timeout for connecting, and for each read of a response.
        tls_name: the name in the store's certificate, if it is not the host.
        proxy: an HTTP proxy, `http://[user:password@]host:port`.
        backoff: the pauses before retries.
        name: what errors call the server, if its URL is a secret.
        allow_partial_response: sent with each GET, unless it is None.
    """

    url: str
    tenant: str | None = None
    token: str | None = field(default=None, repr=False)
    auth: tuple[str, str] | None = field(default=None, repr=False)
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    ca_file: str | None = None
    certificate: tuple[str, str | None] | None = None
    verify_tls: bool = True
    auth_header: str = AUTHORIZATION
    timeout_s: float = 60.0
    tls_name: str | None = None
    proxy: str | None = field(default=None, repr=False)
    backoff: Backoff = DEFAULT_BACKOFF
    name: str = ""
    allow_partial_response: bool | None = None

    def __post_init__(self) -> None:
        """Validate the settings; error messages never include a secret.

        Raises: ValueError.
        """
        parts = _parts_of(self.url)
        if parts is None or parts.scheme not in {"http", "https"}:
            shown = self.url.rpartition("@")[2]
            raise ValueError(f"not an address such as http://localhost:3100: {shown}")
        user, _, host = parts.netloc.rpartition("@")
        if user:
            # Strip the credentials, because the URL appears in messages.
            self._set("url", parts._replace(netloc=host).geturl())
            if self.token is None and self.auth is None:
                pair = unquote(parts.username or ""), unquote(parts.password or "")
                self._set("auth", pair)
        proxy = _parts_of(self.proxy or "http://proxy")
        if proxy is None or proxy.scheme != "http":
            raise ValueError("not a proxy such as http://proxy:3128")
        if self.token is not None:
            self._set("token", self.token.strip())  # token files end with a newline
        for name, value in self.sent_headers().items():
            if _NOT_IN_HEADERS.search(value):
                raise ValueError(
                    f"the header {name} contains a line break or another"
                    " invalid character"
                )

    def _set(self, name: str, value: object) -> None:
        object.__setattr__(self, name, value)

    @property
    def parts(self) -> SplitResult:
        return urlsplit(self.url)

    def sent_headers(self) -> dict[str, str]:
        headers = {"User-Agent": "loki-py-client"}
        if self.tenant is not None:
            headers["X-Scope-OrgID"] = self.tenant
        if self.token is not None:
            headers[self.auth_header] = f"Bearer {self.token}"
        elif self.auth is not None:
            user, password = self.auth
            headers[self.auth_header] = basic_auth(f"{user}:{password}")
        return {**headers, **self.headers}

    def tls(self) -> ssl.SSLContext | None:
        """Return the TLS settings; None for plain HTTP."""
        if self.parts.scheme == "http":
            return None
        context = tls_context(self.ca_file, verify=self.verify_tls)
        if self.certificate is not None:
            context.load_cert_chain(*self.certificate)
        return context

    def no_answer(self, error: Exception) -> RequestFailed:
        """Return the error for a failed connection; its message omits the errno."""
        reason = getattr(error, "strerror", "") or str(error) or type(error).__name__
        if isinstance(error, ssl.SSLError) and error.reason == NO_TLS:
            reason = "it does not speak TLS; try http://"
        return RequestFailed(f"no response from {self.name or self.url}: {reason}")

    def refusal(self, status: int, body: bytes, retry_after: str = "") -> RequestFailed:
        """Return the error for a response; a date in `Retry-After` is ignored."""
        reason = body.decode(errors="replace").strip()
        if self.name:  # error pages often repeat the URL
            for part in (self.parts.path.strip("/"), *self.parts.query.split("&")):
                reason = reason.replace(part, "<secret>") if part else reason
        text = f"{self.name or self.url} returned {status}: {reason}"
        wait_s = float(retry_after) if retry_after.isdecimal() else None
        return RequestFailed(text, status=status, retry_after_s=wait_s)


def certificate_of(
    cert_file: str | None, key_file: str | None
) -> tuple[str, str | None] | None:
    """Return the files of a client certificate for `Server`.

    Raises: ValueError for a key without a certificate.
    """
    if not cert_file:
        if key_file:
            raise ValueError("a private key was given without its certificate")
        return None
    return cert_file, key_file or None


def _parts_of(address: str) -> SplitResult | None:
    """Return the parts of an address; None if it is invalid or has no host.

    The errors of `urlsplit` are discarded, because they may contain the password.
    """
    try:
        parts = urlsplit(address)
        _ = parts.port
    except ValueError:
        return None
    return parts if parts.hostname else None


def backoff_s(
    attempt: int, *, asked_s: float | None = None, backoff: Backoff = DEFAULT_BACKOFF
) -> float:
    """Return how long to wait before retry number `attempt`, counted from 1.

    The pause doubles each time. It is shortened at random by up to half, so that
    clients do not all return at once, but is never shorter than the server requested.
    """
    assert attempt >= 1
    longest = min(backoff.min_s * 2.0 ** min(attempt - 1, 64), backoff.max_s)
    chosen = random.uniform(longest / 2, longest)  # noqa: S311  # only jitter
    return max(chosen, min(asked_s or 0.0, BACKOFF_S_MAX))


class Connections:
    """Sends requests; may be used from several threads, and after a fork.

    Args:
        retries_max: the maximum number of retries in `get` and `post`.
    """

    def __init__(self, server: Server, retries_max: int = 0) -> None:
        self._retries_max = retries_max
        self.server = server
        self._headers = server.sent_headers()
        parts = server.parts
        self._base_url = f"{parts.scheme}://{parts.netloc}{parts.path.rstrip('/')}"
        self._manager: urllib3.PoolManager | None = None
        self._pid = os.getpid()

    def get(
        self, path: str, params: Params = (), headers: Mapping[str, str] | None = None
    ) -> bytes:
        path = self._path_to_get(path, params)
        return self.request("GET", path, headers=headers, retries_max=self._retries_max)

    def post(self, path: str, body: bytes, headers: Mapping[str, str]) -> bytes:
        return self.request(
            "POST", path, body=body, headers=headers, retries_max=self._retries_max
        )

    def url_of(self, path: str, params: Params = ()) -> str:
        return self.server.url.rstrip("/") + self._path_to_get(path, params)

    def _path_to_get(self, path: str, params: Params) -> str:
        if (is_allowed := self.server.allow_partial_response) is not None:
            params = [*params, ("allow_partial_response", str(is_allowed).lower())]
        return path_of(path, params)

    def request(
        self,
        method: str,
        path: str,
        *,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        retries_max: int = 0,
    ) -> bytes:
        """Return the body of a successful response.

        Raises: RequestFailed; after retries, the error of the last attempt.
        """
        send = partial(self._request_once, method, path, body, headers or {})
        return self._retrying(send, retries_max)

    @contextmanager
    def stream(self, path: str, params: Params) -> "Iterator[urllib3.BaseHTTPResponse]":
        """Post a query, and yield its unread response; close it after the block.

        Raises: RequestFailed, also if the connection breaks within the block.
        """
        path, form = self._path_to_get(path, ()), urlencode(params).encode()
        send = partial(self._response_to, "POST", path, form, _FORM, is_read=False)
        response = self._retrying(send, self._retries_max)
        try:
            yield response
        except urllib3.exceptions.HTTPError as error:
            cut = f"the response of {self.server.url} was cut: {cause_of(error)}"
            raise RequestFailed(cut) from error
        finally:
            response.close()  # the store stops a query whose client has gone
            response.release_conn()

    def _retrying(self, send: Callable[[], T], retries_max: int) -> T:
        attempt = 0
        while True:
            try:
                return send()
            except RequestFailed as error:
                attempt += 1
                if not error.is_retryable or attempt > retries_max:
                    raise
                wait_s = backoff_s(
                    attempt, asked_s=error.retry_after_s, backoff=self.server.backoff
                )
            time.sleep(wait_s)

    def close(self) -> None:
        manager, self._manager = self._manager, None
        if manager is not None:
            close_pools(manager)

    def _request_once(
        self, method: str, path: str, body: bytes | None, headers: Mapping[str, str]
    ) -> bytes:
        return self._response_to(method, path, body, headers, is_read=True).data

    def _response_to(
        self,
        method: str,
        path: str,
        body: bytes | None,
        headers: Mapping[str, str],
        *,
        is_read: bool,
    ) -> "urllib3.BaseHTTPResponse":
        if os.getpid() != self._pid:
            # After a fork, drop the parent's sockets; processes must not share them.
            self._manager, self._pid = None, os.getpid()

        def exchange() -> "urllib3.BaseHTTPResponse":
            manager = self._manager = self._manager or self._new_manager()
            return manager.urlopen(
                method,
                self._base_url + _with_escaped_dots(path),
                body=body,
                headers={**self._headers, **headers},
                redirect=False,
                retries=False,
                decode_content=False,
                preload_content=is_read,
                timeout=self.server.timeout_s,
            )

        try:
            response = None
            if self._manager is not None:
                # The server may have just closed an idle connection; then try again.
                with suppress(urllib3.exceptions.ProtocolError):
                    response = exchange()
            response = response or exchange()
            if response.status < 300:
                return response
            reason = response.data
        except (OSError, urllib3.exceptions.HTTPError) as error:
            self.close()  # so that renewed certificates are read again
            raise self.server.no_answer(cause_of(error)) from error
        retry_after = response.headers.get("Retry-After", "")
        raise self.server.refusal(response.status, reason, retry_after)

    def _new_manager(self) -> urllib3.PoolManager:
        server = self.server
        if not server.verify_tls:
            accept_unverified(server.parts.hostname or "")
        # urllib3 1 rejects this option without TLS, even if it is None.
        name = {"server_hostname": server.tls_name} if server.tls_name else {}
        return new_manager(
            server.proxy or "",
            proxy_headers=None,
            maxsize=IDLE_CONNECTIONS_MAX,
            ssl_context=server.tls(),
            **name,
        )


def _with_escaped_dots(path: str) -> str:
    """Keep urllib3 from resolving `.` and `..`, which may be names of rule groups."""
    route, mark, query = path.partition("?")
    parts = ("%2E" * len(p) if p in {".", ".."} else p for p in route.split("/"))
    return "/".join(parts) + mark + query


def path_of(path: str, params: Params) -> str:
    return f"{path}?{urlencode(params)}" if params else path
