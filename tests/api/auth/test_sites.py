"""Cross-site request protection, based on the headers that browsers send.

The headers are those of Chromium 141. It sends `Sec-Fetch-…` only to https and to
localhost, and sends `Origin` with everything but links, frames and images.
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
def test_cross_site_requests_are_refused(headers, method):
    assert not passes(Sites(), headers, method=method)


@pytest.mark.parametrize(
    "headers",
    [
        *(OWN_FETCH, OWN_FORM, OWN_FORM_UNNAMED, TYPED, OWN_SOCKET, OWN_BEHIND_TLS),
        *(OWN_WITH_PORT, LAN_OWN, LAN_TYPED, SCRIPT, NODE, BEHIND_HTTPS),
    ],
)
@pytest.mark.parametrize("method", ["GET", "POST", "DELETE"])
def test_same_origin_and_non_browser_requests_are_allowed(headers, method):
    assert passes(Sites(), headers, method=method)


def test_cross_site_links_are_allowed_to_read_only_routes():
    """Requests by frames, images and scripts are refused: no user initiates them."""
    allowed = [
        headers
        for headers in (LINK, LAN_LINK, FRAME, IMAGE, FETCH, NEIGHBOUR, SOCKET)
        if passes(Sites(), headers, may_be_linked=True)
    ]

    assert allowed == [LINK, LAN_LINK]
    assert not passes(Sites(), FORM, method="POST", may_be_linked=True)


def test_configured_origins_are_allowed():
    sites = Sites(frozenset({EVIL}))

    assert passes(sites, FETCH, method="POST")
    assert passes(sites, SOCKET)
    assert not passes(sites, NEIGHBOUR)


def test_cross_site_error_quotes_the_origin_site_and_host_headers():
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
def test_local_host_names_are_allowed(host):
    """This includes `host.docker.internal`, a container's name for its host."""
    assert passes(LOCAL, {"host": host, "accept-language": "en"})


@pytest.mark.parametrize(
    "host", ["evil.example:3100", "evil.example.", "127.0.0.1.evil.example", "a.b"]
)
def test_dns_rebinding_is_refused(host):
    """The browser would treat the page as same-origin and let it read responses."""
    headers = {"host": host, "accept-language": "en"}

    assert not passes(LOCAL, headers, may_be_linked=True)
    assert not passes(LOCAL, headers | {"origin": f"http://{host}"}, method="POST")
    assert passes(LOCAL, {"host": host, "user-agent": "promtail/3.5"})
    assert passes(Sites(), headers)
    assert passes(Sites(frozenset({f"http://{host}"}), checks_names=True), headers)


def test_tls_proxy_may_forward_its_host_name():
    """Any `Host` is accepted if the request has `Sec-Fetch-Site`.

    Browsers send that header only to localhost or over https, where a certificate
    vouches for the host name.
    """
    assert passes(LOCAL, OWN_FETCH | {"host": "logs.example"})


PROXIED = {"host": "logs.example.com", "accept-language": "*"}
GRAFANA = PROXIED | {"user-agent": "Grafana/12.1.0"}
PROXIED_SOCKET = PROXIED | {"sec-websocket-key": "a2V5"}


@pytest.mark.parametrize(
    ("method", "headers"),
    [
        pytest.param("GET", NODE | PROXIED, id="Node.js"),
        pytest.param("POST", NODE | PROXIED, id="a push of Node.js"),
        pytest.param("GET", PROXIED_SOCKET, id="Grafana's tail"),
        pytest.param("GET", GRAFANA, id="Grafana's proxy"),
        pytest.param(
            "GET",
            PROXIED_SOCKET | {"origin": "https://logs.example.com"},
            id="our tail",
        ),
    ],
)
def test_programs_and_tails_pass_behind_a_tls_proxy(method, headers):
    assert passes(LOCAL, headers, method=method)


@pytest.mark.parametrize(
    ("method", "headers"),
    [
        pytest.param("GET", PROXIED, id="a rebound page that imitates Node.js"),
        pytest.param(
            "GET",
            GRAFANA | {"connection": "keep-alive"},
            id="a rebound page that imitates Grafana",
        ),
        pytest.param(
            "GET",
            PROXIED_SOCKET | {"origin": "http://logs.example.com"},
            id="a rebound tail",
        ),
        pytest.param(
            "POST",
            PROXIED | {"origin": "https://logs.example.com"},
            id="a form from https to a rebound http address",
        ),
        pytest.param("GET", PROXIED_SOCKET | {"origin": EVIL}, id="a foreign tail"),
        pytest.param("POST", NODE | PROXIED | {"origin": EVIL}, id="a foreign fetch"),
    ],
)
def test_other_pages_are_refused_behind_a_tls_proxy(method, headers):
    assert not passes(LOCAL, headers, method=method)
