"""A whole process and the pages of other sites: no route is forgotten."""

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
    "/compactor/confirm",
    "/feeder/events",
    "/feeder/retry",
    "/flush",
    "/ingester/shutdown",
    "/ingester/prepare_shutdown",
}
"""The last is not; its POST is, and nobody links there."""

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
    """Return what of all that the process answers is refused with these headers."""
    paths = (await client.get("/openapi.json")).json()["paths"]
    asked = {(method, path) for path in paths for method in METHODS}
    assert len(asked) > 150
    return asked, {
        (method, path)
        for method, path in asked
        if (await client.request(method, path, headers=headers)).status_code == 403
    }


@pytest.mark.parametrize("headers", [FRAME, FETCH, ORIGIN, REBOUND])
async def test_other_sites_are_refused_by_every_route(new_client, headers):
    asked, found = await refused(new_client(), headers)

    assert found == asked


async def test_links_from_elsewhere_lead_to_what_changes_nothing(tmp_path):
    """A new route is refused until it is said to be safe."""
    wired = wired_in(tmp_path)
    await wired.lifecycle.start()
    asked, found = await refused(client_of(wired), LINK)
    await wired.lifecycle.stop()

    assert found == {
        (method, path)
        for method, path in asked
        if method not in {"GET", "HEAD"} or path in CHANGED_BY_GET
    }


@pytest.mark.parametrize("header", ["origin", "sec-fetch-site"])
async def test_websockets_are_refused_to_other_sites(new_client, header):
    value = {"origin": b"https://evil.example", "sec-fetch-site": b"cross-site"}
    scope = {
        "type": "websocket",
        "path": "/loki/api/v1/tail",
        "query_string": b"query=%7Ba%3D%22b%22%7D",
        "headers": [(b"host", b"localhost:3100"), (header.encode(), value[header])],
    }
    told = asyncio.Queue()
    told.put_nowait({"type": "websocket.connect"})
    sent = []

    async def send(message):
        sent.append(message)

    await new_client()._transport.app(scope, told.get, send)

    assert [sent[0]["type"], sent[0]["status"]] == [
        "websocket.http.response.start",
        403,
    ]


async def test_named_origins_may_do_what_our_own_pages_may(new_client):
    """A page behind a proxy that asks us by another name."""
    headers = {"Origin": "https://logs.example.com"}
    setting = "server.http_allowed_origins=[https://Logs.example.com]"

    alone = await new_client().post("/log_level", headers=headers)
    named = await new_client(setting).post("/log_level", headers=headers)

    assert (alone.status_code, named.status_code) == (403, 400)
    assert "server.http_allowed_origins" in alone.text
    assert "'https://logs.example.com'" in alone.text
    assert "'localhost:3100'" in alone.text


async def test_names_are_not_checked_where_others_reach_the_store(new_client):
    """They may call it anything."""
    client = new_client("server.http_listen_address=0.0.0.0")

    assert (await client.get("/ready", headers=REBOUND)).status_code == 503


async def test_pages_can_not_be_framed(new_client):
    """Or a user would press their buttons for another site."""
    for path in ("/ring", "/docs"):
        answer = await new_client().get(path)
        assert answer.headers["x-frame-options"] == "DENY"


@pytest.mark.parametrize("origin", ["logs.example.com", "https://a/b", "*", "null"])
def test_setting_takes_origins_alone(origin):
    with pytest.raises(ConfigInvalid, match="is not an origin"):
        parse_config("", assignments=[f"server.http_allowed_origins=['{origin}']"])
