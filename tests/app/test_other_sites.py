"""Cross-site protection of a whole process: every route is covered."""

import asyncio

import httpx
import pytest

from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config
from loki_py.errors import ConfigInvalid

METHODS = ("GET", "HEAD", "POST", "PUT", "DELETE")
CHANGED_BY_GET = {
    "/compactor/run",
    "/compactor/plan",
    "/flush",
    "/ingester/shutdown",
    "/ingester/prepare_shutdown",
}
"""The routes that other sites may not link to.

`/ingester/prepare_shutdown` is included although its GET has no side effects: its POST
has side effects, and nobody links to this route.
"""

EVIL = "https://evil.example"
LINK = {
    "Sec-Fetch-Site": "cross-site",
    "Sec-Fetch-Mode": "navigate",
    "Sec-Fetch-Dest": "document",
}
FRAME = {**LINK, "Sec-Fetch-Dest": "iframe"}
FETCH = {**LINK, "Sec-Fetch-Mode": "no-cors", "Sec-Fetch-Dest": "empty"}
ORIGIN = {"Origin": EVIL}
REBOUND = {"Host": "evil.example:3100", "Accept-Language": "en"}


def wired_in(folder, *assignments):
    own = (f"common.path_prefix={folder}", "otlp.grpc_listen_port=0")
    return wire(parse_config("", assignments=[*own, *assignments]), LogLevel())


def client_of(wired):
    transport = httpx.ASGITransport(wired.app)
    return httpx.AsyncClient(transport=transport, base_url="http://localhost:3100")


@pytest.fixture
def new_client(tmp_path):
    return lambda *assignments: client_of(wired_in(tmp_path, *assignments))


async def refused(client, headers):
    """Return all (method, path) pairs, and the pairs that are refused with 403."""
    paths = (await client.get("/openapi.json")).json()["paths"]
    tried = {(method, path) for path in paths for method in METHODS}
    assert len(tried) > 150
    return tried, {
        (method, path)
        for method, path in tried
        if (await client.request(method, path, headers=headers)).status_code == 403
    }


@pytest.mark.parametrize("headers", [FRAME, FETCH, ORIGIN, REBOUND])
async def test_other_sites_are_refused_by_every_route(new_client, headers):
    tried, denied = await refused(new_client(), headers)

    assert denied == tried


async def test_cross_site_links_are_allowed_only_to_read_only_routes(tmp_path):
    """Links to a new route are refused until the route is declared safe."""
    wired = wired_in(tmp_path)
    await wired.lifecycle.start()
    tried, denied = await refused(client_of(wired), LINK)
    await wired.lifecycle.stop()

    assert denied == {
        (method, path)
        for method, path in tried
        if method not in {"GET", "HEAD"} or path in CHANGED_BY_GET
    }


@pytest.mark.parametrize("header", ["origin", "sec-fetch-site"])
async def test_websockets_from_other_sites_are_refused(new_client, header):
    value = {"origin": b"https://evil.example", "sec-fetch-site": b"cross-site"}
    scope = {
        "type": "websocket",
        "path": "/loki/api/v1/tail",
        "query_string": b"query=%7Ba%3D%22b%22%7D",
        "headers": [(b"host", b"localhost:3100"), (header.encode(), value[header])],
    }
    incoming = asyncio.Queue()
    incoming.put_nowait({"type": "websocket.connect"})
    sent = []

    async def send(message):
        sent.append(message)

    await new_client()._transport.app(scope, incoming.get, send)

    assert [sent[0]["type"], sent[0]["status"]] == [
        "websocket.http.response.start",
        403,
    ]


async def test_configured_origins_are_treated_as_same_origin(new_client):
    """For example, a page behind a proxy that uses another name for the server."""
    headers = {"Origin": "https://logs.example.com"}
    setting = "server.http_allowed_origins=[https://Logs.example.com]"

    by_default = await new_client().post("/log_level", headers=headers)
    named = await new_client(setting).post("/log_level", headers=headers)

    assert (by_default.status_code, named.status_code) == (403, 400)
    assert "server.http_allowed_origins" in by_default.text
    assert "'https://logs.example.com'" in by_default.text
    assert "'localhost:3100'" in by_default.text


async def test_host_is_checked_when_listening_on_all_interfaces(new_client):
    client = new_client("server.http_listen_address=0.0.0.0")

    assert (await client.get("/ready", headers=REBOUND)).status_code == 403


async def test_pages_can_not_be_framed(new_client):
    """Otherwise another site could trick a user into pressing buttons on our pages."""
    for path in ("/ring", "/docs"):
        response = await new_client().get(path)
        assert response.headers["x-frame-options"] == "DENY"


@pytest.mark.parametrize("origin", ["logs.example.com", "https://a/b", "*", "null"])
def test_allowed_origins_setting_accepts_only_origins(origin):
    with pytest.raises(ConfigInvalid, match="is not an origin"):
        parse_config("", assignments=[f"server.http_allowed_origins=['{origin}']"])
