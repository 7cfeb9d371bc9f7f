"""The session cookie: when its token authenticates a request."""

import pytest

from loki_py.api.auth.cookies import NAME, authorization_of, cookie_of, fits_cookie

COOKIE = (b"cookie", f"theme=dark; {NAME}=secret; other=1".encode())


@pytest.mark.parametrize("site", [b"same-origin", b"none"])
def test_cookie_is_accepted_from_the_same_origin(site):
    assert authorization_of([COOKIE, (b"sec-fetch-site", site)]) == "Bearer secret"


def test_cookie_is_accepted_for_websockets_without_sec_fetch_site():
    assert (
        authorization_of([COOKIE, (b"origin", b"http://localhost")]) == "Bearer secret"
    )


@pytest.mark.parametrize("site", [b"same-site", b"cross-site"])
def test_cookie_is_ignored_from_other_origins(site):
    """This includes allowed origins, which could otherwise act as the user."""
    assert authorization_of([COOKIE, (b"sec-fetch-site", site)]) == ""


def test_authorization_header_takes_precedence_over_the_cookie():
    assert authorization_of([COOKIE, (b"authorization", b"Bearer own")]) == "Bearer own"


def test_scripts_and_other_sites_never_get_the_cookie():
    stored, cleared = cookie_of("secret"), cookie_of("")

    for rule in ("Secure", "HttpOnly", "SameSite=Strict", "Path=/"):
        assert f"; {rule}" in stored
    assert "Max-Age=0;" in cleared


def test_token_cannot_inject_cookie_attributes():
    assert fits_cookie("lpy_0-a.b~c/+=")
    assert not fits_cookie("a; Domain=example.com")
    assert not fits_cookie("")
