"""`/session`: the cookie that it sets."""

import httpx

from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config


async def test_token_that_is_invalid_in_a_cookie_is_not_stored(tmp_path):
    """With security off, tokens are unverified and could break the cookie header."""
    config = parse_config("", assignments=[f"common.path_prefix={tmp_path}"])
    wired = wire(config, LogLevel())
    transport = httpx.ASGITransport(wired.app)
    await wired.lifecycle.start()
    async with httpx.AsyncClient(transport=transport, base_url="http://test") as client:
        cookies = [
            (await client.post("/session", data={"token": token})).headers["set-cookie"]
            for token in ("lpy_a", "a; Path=/x", "\x18")
        ]
    await wired.lifecycle.stop()

    assert "=lpy_a;" in cookies[0]
    assert cookies[1] == cookies[2]
    assert "Max-Age=0" in cookies[1]
