"""The cookie in which a browser stores its user's token, hidden from scripts. Pure.

Browsers accept this cookie only over https or on localhost, and do not send it with
cross-site requests.
"""

import re

from loki_py.api.auth.tenants import RawHeaders, only_value

NAME = "__Host-loki_py"
"""The cookie's name; its `__Host-` prefix makes browsers restrict it to this host."""

MAX_AGE_S = 30 * 86_400
"""How long a browser keeps a token unless its user logs out."""

_ATTRIBUTES = "; Path=/; Secure; HttpOnly; SameSite=Strict"
_TOKEN = re.compile(r"[A-Za-z0-9._~+/=-]{1,4000}")
_OWN_PAGES = {b"same-origin", b"none"}


def fits_cookie(token: str) -> bool:
    """Return whether the token's length and characters are valid in a cookie."""
    return _TOKEN.fullmatch(token) is not None


def cookie_of(token: str) -> str:
    """Return the `Set-Cookie` value for a token; an empty token deletes the cookie."""
    return f"{NAME}={token}; Max-Age={MAX_AGE_S if token else 0}{_ATTRIBUTES}"


def authorization_of(headers: RawHeaders) -> str:
    """Return the `Authorization` header of a request, or the cookie's equivalent.

    The cookie is valid only for requests from our own pages. Other sites get past
    `api.auth.sites` only if the settings allow them, and must send their own token.

    Raises: ValidationFailed if a header has several different values.
    """
    headers = tuple(headers)
    if given := only_value(headers, b"authorization"):
        return given
    by_name = dict(headers)
    if by_name.get(b"sec-fetch-site", b"none") not in _OWN_PAGES:
        return ""
    for cookie in by_name.get(b"cookie", b"").decode("latin-1").split(";"):
        name, _, token = cookie.strip().partition("=")
        if name == NAME and fits_cookie(token):
            return f"Bearer {token}"
    return ""
