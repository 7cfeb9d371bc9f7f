"""Requests that a page of another site can make Chromium send to a local store.

The headers are those that Chromium 141 sends, in its order.
"""

import http.client
import socket
import time

import pytest
from harness import PUSH, Api, Server
from wire.push_bodies import proto_body

AGENT = (
    "User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like "
    "Gecko) Chrome/141.0.0.0 Safari/537.36\r\n"
)
END = "Accept-Encoding: gzip, deflate, br, zstd\r\nAccept-Language: en-US,en;q=0.9\r\n"
EVIL = "https://evil.example"


@pytest.fixture(scope="module")
def server():
    with Server({}) as server:
        server.start()
        yield server


def response_to(server, line, headers, body=b"", *, host="localhost"):
    """Send a raw request; return the status and the body of the response."""
    request = (
        f"{line} HTTP/1.1\r\nHost: {host}:{server.port}\r\n{headers}{AGENT}{END}\r\n"
    )
    with socket.create_connection(("127.0.0.1", server.port), timeout=30) as client:
        client.sendall(request.encode() + body)
        response = http.client.HTTPResponse(client)
        response.begin()
        return response.status, response.read().decode()


def sec_fetch_headers(site, mode, dest):
    values = {"Site": site, "Mode": mode, "Dest": dest}
    return "".join(f"Sec-Fetch-{name}: {value}\r\n" for name, value in values.items())


def handshake(server, origin):
    headers = (
        "Connection: Upgrade\r\nPragma: no-cache\r\nCache-Control: no-cache\r\n"
        f"Upgrade: websocket\r\nOrigin: {origin}\r\nSec-WebSocket-Version: 13\r\n"
        "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
        "Sec-WebSocket-Extensions: permessage-deflate; client_max_window_bits\r\n"
    )
    path = "/loki/api/v1/tail?query=%7Bapp%3D%22page%22%7D"
    return response_to(server, f"GET {path}", headers)


def test_cross_site_iframe_or_link_cannot_stop_or_flush_the_store(server):
    for path in ("/ingester/shutdown", "//ingester/shutdown", "/flush"):
        frame = sec_fetch_headers("cross-site", "navigate", "iframe")
        link = sec_fetch_headers("cross-site", "navigate", "document")
        assert response_to(server, f"GET {path}", frame)[0] == 403
        assert response_to(server, f"GET {path}", link)[0] in {301, 403}

    with Api(server.port) as api:
        assert api.get("/ready").status == 200


def test_cross_site_push_that_needs_no_cors_preflight_is_rejected(server):
    """Any page may send text/plain, though it cannot read the response."""
    body = proto_body([('{app="page"}', [(time.time_ns(), "x")])])
    length = (
        f"Content-Type: text/plain;charset=UTF-8\r\nContent-Length: {len(body)}\r\n"
    )
    foreign = f"{length}Origin: {EVIL}\r\n" + sec_fetch_headers(
        "cross-site", "no-cors", "empty"
    )
    own = f"{length}Origin: http://localhost:{server.port}\r\n" + sec_fetch_headers(
        "same-origin", "cors", "empty"
    )

    status, text = response_to(server, f"POST {PUSH}", foreign, body)
    with Api(server.port) as api:
        found = api.query_range('{app="page"}').data()["result"]

    assert status == 403
    assert EVIL in text
    assert f"localhost:{server.port}" in text
    assert found == []
    assert response_to(server, f"POST {PUSH}", own, body)[0] == 204


def test_tail_accepts_only_same_origin_pages(server):
    status, text = handshake(server, EVIL)

    assert status == 403
    assert EVIL in text
    assert handshake(server, f"http://localhost:{server.port + 1}")[0] == 403
    assert handshake(server, f"http://localhost:{server.port}")[0] == 101


def test_dns_rebinding_is_rejected_by_the_host_header(server):
    """With DNS rebinding, a browser GET has neither `Sec-Fetch-Site` nor `Origin`."""
    accept = "Accept: */*\r\n"
    labels = "GET /loki/api/v1/labels"

    status, text = response_to(server, labels, accept, host="evil.example")

    assert status == 403
    assert f"'evil.example:{server.port}'" in text
    assert response_to(server, labels, accept, host="host.docker.internal")[0] == 200


def test_non_browser_clients_are_still_accepted(server):
    """Scripts flush by GET; Grafana forwards the browser's headers, but no `Origin`."""
    with Api(server.port) as api:
        grafana = {
            "Accept-Language": "en",
            "User-Agent": "Grafana/12.1.0",
            "Sec-Fetch-Site": "same-origin",
            "Sec-Fetch-Mode": "cors",
            "X-Grafana-Org-Id": "1",
        }
        node = {"Accept-Language": "*", "Sec-Fetch-Mode": "cors"}
        assert api.get("/flush").status == 204
        assert api.request("GET", "/flush", headers=node).status == 204
        assert api.request("GET", "/loki/api/v1/labels", headers=grafana).status == 200
        assert api.request("HEAD", "/ready").status == 200
