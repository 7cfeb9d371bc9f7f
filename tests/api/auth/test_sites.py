"""Pages of other sites, by the headers that browsers send with what they ask.

The headers are those of Chromium 141. It tells `Sec-Fetch-…` to https and to
localhost alone, and sends `Origin` with everything but links, frames and images.
"""

import pytest

from loki_py.api.auth.sites import Sites, is_from_browser
from loki_py.errors import AccessDenied

HERE = "localhost:3100"
LAN = "logs:3100"
EVIL = "https://evil.example"


def fetched(site, mode, dest, **more):
    return {
        "host": HERE,
        "sec-fetch-site": site,
        "sec-fetch-mode": mode,
        "sec-fetch-dest": dest,
        "accept-language": "en",
        **more,
    }


LINK = fetched("cross-site", "navigate", "document", referer=f"{EVIL}/")
FRAME = fetched("cross-site", "navigate", "iframe", referer=f"{EVIL}/")
IMAGE = fetched("cross-site", "no-cors", "image", referer=f"{EVIL}/")
FETCH = fetched("cross-site", "cors", "empty", origin=EVIL)
NEIGHBOUR = fetched("same-site", "cors", "empty", origin="http://localhost:8080")
FORM = fetched("cross-site", "navigate", "document", origin=EVIL)
SANDBOX = fetched("cross-site", "navigate", "document", origin="null")
SOCKET = {"host": HERE, "origin": EVIL, "accept-language": "en"}
LAN_FORM = {"host": LAN, "origin": "http://evil.example", "accept-language": "en"}
LAN_LINK = {"host": LAN, "referer": "http://evil.example/", "accept-language": "en"}

OWN_FETCH = fetched("same-origin", "cors", "empty", referer=f"http://{HERE}/docs")
OWN_FORM = fetched("same-origin", "navigate", "document", origin=f"http://{HERE}")
OWN_FORM_UNNAMED = fetched("same-origin", "navigate", "document", origin="null")
TYPED = fetched("none", "navigate", "document")
OWN_SOCKET = {"host": HERE, "origin": f"http://{HERE}", "accept-language": "en"}
OWN_BEHIND_TLS = {"host": "logs.example", "origin": "https://logs.example"}
OWN_WITH_PORT = {"host": "logs.example:443", "origin": "https://logs.example"}
LAN_OWN = {"host": LAN, "origin": f"http://{LAN}", "accept-language": "en"}
LAN_TYPED = {"host": LAN, "accept-language": "en"}
SCRIPT = {"host": "logs.example", "user-agent": "curl/8"}
NODE = {"host": HERE, "sec-fetch-mode": "cors", "accept-language": "*"}
BEHIND_HTTPS = fetched("same-origin", "cors", "empty", origin="https://a", host="b")


def passes(sites, headers, *, method="GET", may_be_linked=False):
    raw = {name.encode(): value.encode() for name, value in headers.items()}
    if not is_from_browser(raw.items()):
        return True
    try:
        sites.check(method, raw, lambda: may_be_linked)
    except AccessDenied:
        return False
    return True


@pytest.mark.parametrize("method", ["GET", "POST", "DELETE"])
@pytest.mark.parametrize(
    "headers",
    [
        *(LINK, FRAME, IMAGE, FETCH, NEIGHBOUR, FORM, SANDBOX, SOCKET),
        *(LAN_FORM, LAN_LINK),
    ],
)
def test_other_sites_change_nothing(headers, method):
    assert not passes(Sites(), headers, method=method)


@pytest.mark.parametrize(
    "headers",
    [
        *(OWN_FETCH, OWN_FORM, OWN_FORM_UNNAMED, TYPED, OWN_SOCKET, OWN_BEHIND_TLS),
        *(OWN_WITH_PORT, LAN_OWN, LAN_TYPED, SCRIPT, NODE, BEHIND_HTTPS),
    ],
)
@pytest.mark.parametrize("method", ["GET", "POST", "DELETE"])
def test_our_own_pages_and_programs_may_do_everything(headers, method):
    assert passes(Sites(), headers, method=method)


def test_links_lead_to_what_changes_nothing():
    """But no frame, image or script does: nobody wants to see what they load."""
    taken = [
        headers
        for headers in (LINK, LAN_LINK, FRAME, IMAGE, FETCH, NEIGHBOUR, SOCKET)
        if passes(Sites(), headers, may_be_linked=True)
    ]

    assert taken == [LINK, LAN_LINK]
    assert not passes(Sites(), FORM, method="POST", may_be_linked=True)


def test_pages_that_the_settings_name_may_ask():
    sites = Sites(frozenset({EVIL}))

    assert passes(sites, FETCH, method="POST")
    assert passes(sites, SOCKET)
    assert not passes(sites, NEIGHBOUR)


def test_refusal_tells_what_was_compared():
    raw = {name.encode(): value.encode() for name, value in FETCH.items()}

    with pytest.raises(AccessDenied) as refused:
        Sites().check("POST", raw, lambda: False)

    assert str(refused.value) == (
        "cross-site request refused: Origin is 'https://evil.example', "
        "Sec-Fetch-Site 'cross-site', Host 'localhost:3100'; "
        "allow the origin in server.http_allowed_origins"
    )


LOCAL = Sites(checks_names=True, names=frozenset({"box.corp.example"}))


@pytest.mark.parametrize(
    "host",
    [
        *("localhost", "localhost:3100", "LOCALHOST.:3100", "127.0.0.1:3100"),
        *("[::1]:3100", "[::1]", "loki:3100", "a.localhost:1", "2130706433"),
        *("host.docker.internal:3100", "box.corp.example:3100", "box.local"),
    ],
)
def test_names_of_this_machine_are_known(host):
    """Containers call their host by a name of their own."""
    assert passes(LOCAL, {"host": host, "accept-language": "en"})


@pytest.mark.parametrize(
    "host", ["evil.example:3100", "evil.example.", "127.0.0.1.evil.example", "a.b"]
)
def test_stranger_can_not_give_its_own_name_our_address(host):
    """To a browser its page is then one of ours, and may read what it is answered."""
    headers = {"host": host, "accept-language": "en"}

    assert not passes(LOCAL, headers, may_be_linked=True)
    assert not passes(LOCAL, headers | {"origin": f"http://{host}"}, method="POST")
    assert passes(LOCAL, {"host": host, "user-agent": "promtail/3.5"})
    assert passes(Sites(), headers)
    assert passes(Sites(frozenset({f"http://{host}"}), checks_names=True), headers)


def test_proxy_with_tls_may_keep_its_name():
    """Browsers tell the site only where certificates vouch for names."""
    assert passes(LOCAL, OWN_FETCH | {"host": "logs.example"})
