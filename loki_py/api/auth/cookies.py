"""The cookie in which a browser stores its user's token, hidden from scripts. Pure.

Browsers keep such a cookie only over https and on localhost, and do not send it with
requests of other sites' pages.
"""

import re

from loki_py.api.auth.tenants import RawHeaders, only_value

NAME = "__Host-loki_py"
"""With this prefix, browsers accept the cookie only from and for this host."""

MAX_AGE_S = 30 * 86_400
"""How long a browser keeps a token unless its user logs out."""

_ATTRIBUTES = "; Path=/; Secure; HttpOnly; SameSite=Strict"
_TOKEN = re.compile(r"[A-Za-z0-9._~+/=-]{1,4000}")
_OWN_PAGES = {b"same-origin", b"none"}


def fits_cookie(token: str) -> bool:
    """Return whether a cookie can hold a token."""
    return _TOKEN.fullmatch(token) is not None


def cookie_of(token: str) -> str:
    """Return the header value that stores a token in a browser; "" deletes it."""
    return f"{NAME}={token}; Max-Age={MAX_AGE_S if token else 0}{_ATTRIBUTES}"


def authorization_of(headers: RawHeaders) -> str:
    """Return the `Authorization` header of a request, or the cookie's equivalent.

    `api.auth.sites` has refused pages of other sites, except those that the settings
    allow. Those must send their own token: the cookie is valid only for our own pages.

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
