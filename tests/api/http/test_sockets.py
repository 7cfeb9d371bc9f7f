"""A websocket's handshake reaches the application as a GET request."""

import pytest

from loki_py.api.http.sockets import with_sockets


@pytest.mark.parametrize("text", [b"%E2%98%83", b"%FF", "é".encode()])
async def test_handshake_may_have_any_bytes_in_its_parameters(text):
    requests = []

    async def app(scope, _receive, _send):
        requests.append(scope)

    async def receive():
        return {"type": "websocket.connect"}

    query = b"query=%b&X-Scope-OrgID=a%%FF" % text
    scope = {"type": "websocket", "headers": [], "query_string": query}
    await with_sockets(app)(scope, receive, None)

    assert requests[0]["headers"] == [(b"x-scope-orgid", b"a\xff")]
    assert requests[0]["query_string"] == query
