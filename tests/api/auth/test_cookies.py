"""The token that a browser keeps: when it counts as the token of a request."""

import pytest

from loki_py.api.auth.cookies import NAME, authorization_of, cookie_of, fits_cookie

COOKIE = (b"cookie", f"theme=dark; {NAME}=secret; other=1".encode())


@pytest.mark.parametrize("site", [b"same-origin", b"none"])
def test_cookie_counts_for_our_own_pages(site):
    assert authorization_of([COOKIE, (b"sec-fetch-site", site)]) == "Bearer secret"


def test_cookie_counts_for_websockets_which_name_no_site():
    assert (
        authorization_of([COOKIE, (b"origin", b"http://localhost")]) == "Bearer secret"
    )


@pytest.mark.parametrize("site", [b"same-site", b"cross-site"])
def test_cookie_counts_for_no_page_of_another_site(site):
    """Not even for those that the settings let ask: they would act as the reader."""
    assert authorization_of([COOKIE, (b"sec-fetch-site", site)]) == ""


def test_a_header_wins_over_the_cookie():
    assert authorization_of([COOKIE, (b"authorization", b"Bearer own")]) == "Bearer own"


def test_scripts_and_other_sites_never_get_the_cookie():
    kept, forgotten = cookie_of("secret"), cookie_of("")

    for rule in ("Secure", "HttpOnly", "SameSite=Strict", "Path=/"):
        assert f"; {rule}" in kept
    assert "Max-Age=0;" in forgotten


def test_a_token_cannot_add_rules_to_its_cookie():
    assert fits_cookie("lpy_0-a.b~c/+=")
    assert not fits_cookie("a; Domain=example.com")
    assert not fits_cookie("")
