"""Refuse requests that web pages of other sites send through a browser.

Any page can make its visitor's browser send requests to us. Such requests have
headers that browsers add and pages cannot change. Requests without these headers, as
scripts and agents send them, are not checked.

The check comes before routing, so it covers every route. A browser's GET never has side
effects, because the headers of an image or a link need not show which page sent it.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from starlette.types import ASGIApp, Receive, Scope, Send

from loki_py.api.auth.audit import AuditedCall, AuditLog
from loki_py.api.auth.tenants import RawHeaders
from loki_py.api.http.errors import failure_of
from loki_py.api.http.responses import response_of
from loki_py.api.http.sockets import is_socket
from loki_py.errors import AccessDenied

SETTING = "server.http_allowed_origins"
_READS = {"GET", "HEAD"}
_OWN = {b"same-origin", b"none"}
"""Values of `Sec-Fetch-Site` for our own pages, and for URLs that a user typed."""

_BROWSER_HEADERS = {b"origin", b"sec-fetch-site", b"referer", b"accept-language"}
"""Headers that reveal a browser. A page cannot suppress `Accept-Language`."""

_ONLY_SHOWING = {"/compactor/plan", "/ingester/prepare_shutdown"}
"""The routes of actions whose GET changes nothing."""

_PORTS = {"http": ":80", "https": ":443"}
_HOST_SUFFIX = re.compile(r"\.?(:\d*)?$")
"""Matches the optional trailing dot and port of a `Host` header."""

_RESERVED = (".localhost", ".local", ".internal", ".home.arpa", ".test")
"""Domain suffixes that nobody can register, so no foreign site can use them."""


def is_from_browser(headers: RawHeaders) -> bool:
    """Return whether a browser sent the request."""
    for name, _ in headers:  # noqa: SIM110  # runs for every push; `any` is slower
        if name in _BROWSER_HEADERS:
            return True
    return False


@dataclass(frozen=True, slots=True)
class Sites:
    """Decides which pages may send requests.

    Attributes:
        origins: other sites that are allowed, such as `https://logs.example.com`.
        checks_names: whether `Host` must be a name of the store. This prevents DNS
            rebinding, where a foreign site points its name at our address so that its
            requests appear to be same-origin.
        names: names of the store besides `localhost` and the like.
    """

    origins: frozenset[str] = frozenset()
    checks_names: bool = False
    names: frozenset[str] = field(default_factory=frozenset)

    def check(
        self,
        method: str,
        headers: Mapping[bytes, bytes],
        may_be_linked: Callable[[], bool],
    ) -> None:
        """Refuse a request that a page of another site sent.

        Args:
            headers: the request's headers, keyed by lower-case name.
            may_be_linked: returns whether a GET has no side effects, so that any page
                may link to it.

        Raises: AccessDenied.
        """
        host = _text(headers, b"host").lower()
        origin = _text(headers, b"origin") or _origin_of(_text(headers, b"referer"))
        if origin in self.origins:
            return
        site = headers.get(b"sec-fetch-site")
        needs_name = self.checks_names and _may_be_rebound(headers)
        if needs_name and not self._is_ours(host):
            raise AccessDenied(
                f"Host is '{host}', which is not a known name of this store; if it is "
                f"yours, add http://{host} to {SETTING}"
            )
        if site in _OWN or (site is None and (not origin or _is_at(origin, host))):
            return
        if method in _READS and _is_link(headers) and may_be_linked():
            return
        raise AccessDenied(
            f"cross-site request refused: Origin is '{origin}', Sec-Fetch-Site "
            f"'{_text(headers, b'sec-fetch-site')}', Host '{host}'; allow the "
            f"origin in {SETTING}"
        )

    def _is_ours(self, host: str) -> bool:
        name = _HOST_SUFFIX.sub("", host)
        is_address = name.startswith("[") or name.replace(".", "").isdecimal()
        is_reserved = "." not in name or name.endswith(_RESERVED)
        is_named = name in self.names or any(_is_at(o, host) for o in self.origins)
        return is_address or is_reserved or is_named


def refusing(
    app: ASGIApp, sites: Sites, may_be_linked: Callable[[str], bool], audit: AuditLog
) -> ASGIApp:
    """Wrap the application in the cross-site check.

    Args:
        may_be_linked: whether a GET of a path has no side effects.
    """

    async def entry(scope: Scope, receive: Receive, send: Send) -> None:
        if not is_from_browser(scope["headers"]):
            await app(scope, receive, send)
            return
        method, path, headers = scope["method"], scope["path"], dict(scope["headers"])
        try:
            sites.check(
                method, headers, lambda: not is_socket(scope) and may_be_linked(path)
            )
            if method in _READS and not (path in _ONLY_SHOWING or may_be_linked(path)):
                _check_is_program(path, headers)
        except AccessDenied as error:
            audit.note_refused(_call_of(scope, error.status))
            await response_of(failure_of(error))(scope, receive, send)
        else:
            await app(scope, receive, send)

    return entry


def _check_is_program(path: str, headers: Mapping[bytes, bytes]) -> None:
    # Node.js sends the first of these headers without the second; no browser does.
    if b"sec-fetch-mode" not in headers or b"sec-fetch-site" in headers:
        raise AccessDenied(f"a browser's GET changes nothing; send a POST to {path}")


def _call_of(scope: Scope, status: int) -> AuditedCall:
    return AuditedCall(
        client=scope["client"][0] if scope.get("client") else "",
        method=scope["method"],
        route=scope["path"],
        query=scope["query_string"].decode("latin-1"),
        status=status,
    )


def _text(headers: Mapping[bytes, bytes], name: bytes) -> str:
    return headers.get(name, b"").decode("latin-1")


def _origin_of(address: str) -> str:
    return "/".join(address.split("/", 3)[:3])


def _is_at(origin: str, host: str) -> bool:
    """Return whether an origin matches this `Host` header."""
    scheme, _, own = origin.partition("://")
    return host in {own, own + _PORTS.get(scheme, "")}


def _may_be_rebound(headers: Mapping[bytes, bytes]) -> bool:
    """Return whether the request may come from a browser over plain HTTP.

    Only there does DNS rebinding work; with TLS, a certificate vouches for the name.
    """
    # Browsers send these only over https or to localhost, and pages cannot set them.
    # Node.js sends the second.
    if b"sec-fetch-site" in headers or b"sec-fetch-mode" in headers:
        return False
    origin = headers.get(b"origin")
    if b"sec-websocket-key" in headers:
        # A browser's websocket has an origin, and uses TLS if its page does. Grafana
        # passes on the headers of its user's browser, except the origin.
        return origin is not None and not origin.startswith(b"https://")
    return not _is_relayed_by_grafana(headers)


def _is_relayed_by_grafana(headers: Mapping[bytes, bytes]) -> bool:
    """Return whether Grafana passes on a request that its user has sent to it.

    In Firefox a page can choose its `User-Agent`, but not its `Connection`.
    """
    is_direct = headers.get(b"connection", b"").lower() == b"keep-alive"
    return headers.get(b"user-agent", b"").startswith(b"Grafana/") and not is_direct


def _is_link(headers: Mapping[bytes, bytes]) -> bool:
    """Return whether the request is a top-level navigation, not a script or frame."""
    if b"origin" in headers:
        return False
    if b"sec-fetch-site" not in headers:
        return True
    kind = headers.get(b"sec-fetch-dest", b"document")
    return headers.get(b"sec-fetch-mode") == b"navigate" and kind == b"document"
