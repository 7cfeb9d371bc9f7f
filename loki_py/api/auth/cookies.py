"""The cookies with a user's token, and with logins in progress. Pure.

Browsers accept them only over https or on localhost, and hide them from scripts. They
do not send the token with cross-site requests.
"""

import re
from collections.abc import Iterator

from loki_py.api.auth.tenants import RawHeaders, only_value
from loki_py.base.time_units import DAY_S

NAME = "__Host-loki_py"
"""The cookie's name; its `__Host-` prefix makes browsers restrict it to this host."""

MAX_AGE_S = 30 * DAY_S
"""How long a browser keeps a token unless its user logs out."""

TOKEN_CHARS_MAX = 4_000
"""The longest value of a cookie; browsers drop cookies of more than 4,096 bytes."""

_ATTEMPT = f"{NAME}_login_"
"""Each login has a cookie of its own, named after its state, so that tabs can log in
at the same time."""

_ATTRIBUTES = "; Path=/; Secure; HttpOnly"
_TOKEN = re.compile(rf"[A-Za-z0-9._~+/=-]{{1,{TOKEN_CHARS_MAX}}}")
_OWN_PAGES = {b"same-origin", b"none"}


def fits_cookie(token: str) -> bool:
    """Return whether the token's length and characters are valid in a cookie."""
    return _TOKEN.fullmatch(token) is not None


def cookie_of(token: str, *, age_s: int = MAX_AGE_S) -> str:
    """Return the `Set-Cookie` value for a token; an empty token deletes the cookie."""
    return _set_cookie(NAME, token, age_s if token else 0, "Strict")


def attempt_cookies_of(
    headers: RawHeaders, state: str, attempt: str, *, age_s: int
) -> Iterator[str]:
    """Yield the `Set-Cookie` values that store a login in progress.

    The oldest attempts are deleted if all together would exceed the size of one cookie,
    because proxies refuse requests with long headers.
    """
    # The provider sends the browser back, so a `Strict` cookie would not arrive.
    yield _set_cookie(_ATTEMPT + state, attempt, age_s, "Lax")
    size = len(attempt)
    for name, value in reversed([*_cookies_in(headers)]):
        if name.startswith(_ATTEMPT):
            size += len(name) + len(value)
            if size > TOKEN_CHARS_MAX:
                yield ended_attempt_cookie_of(name.removeprefix(_ATTEMPT))


def ended_attempt_cookie_of(state: str) -> str:
    return _set_cookie(_ATTEMPT + state, "", 0, "Lax")


def attempt_in(headers: RawHeaders, state: str) -> str:
    """Return what `attempt_cookies_of` has stored for this state, or ""."""
    return dict(_cookies_in(headers)).get(_ATTEMPT + state, "")


def authorization_of(headers: RawHeaders) -> str:
    """Return the `Authorization` header of a request, or the cookie's equivalent.

    The cookie is valid only for requests from our own pages. Other sites get past
    `api.auth.sites` only if the settings allow them, and must send their own token.

    Raises: ValidationFailed if a header has several different values.
    """
    headers = tuple(headers)
    if given := only_value(headers, b"authorization", "latin-1"):
        return given
    if dict(headers).get(b"sec-fetch-site", b"none") not in _OWN_PAGES:
        return ""
    token = dict(_cookies_in(headers)).get(NAME)
    return f"Bearer {token}" if token else ""


def _cookies_in(headers: RawHeaders) -> Iterator[tuple[str, str]]:
    """Yield the cookies that we may have set, oldest first, as browsers send them."""
    text = b";".join(value for name, value in headers if name == b"cookie")
    for cookie in text.decode("latin-1").split(";"):
        name, _, value = cookie.strip().partition("=")
        if name.startswith(NAME) and fits_cookie(name) and fits_cookie(value):
            yield name, value


def _set_cookie(name: str, value: str, age_s: int, same_site: str) -> str:
    return f"{name}={value}; Max-Age={age_s}{_ATTRIBUTES}; SameSite={same_site}"
