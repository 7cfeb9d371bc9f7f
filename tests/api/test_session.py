"""`/session`: what a browser is told to keep."""

import httpx

from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config


async def test_a_token_that_no_cookie_can_hold_is_not_kept(tmp_path):
    """Without security no token is checked, but any could end the header."""
    config = parse_config("", assignments=[f"common.path_prefix={tmp_path}"])
    wired = wire(config, LogLevel())
    transport = httpx.ASGITransport(wired.app)
    await wired.lifecycle.start()
    async with httpx.AsyncClient(transport=transport, base_url="http://test") as client:
        told = [
            (await client.post("/session", data={"token": token})).headers["set-cookie"]
            for token in ("lpy_a", "a; Path=/x", "\x18")
        ]
    await wired.lifecycle.stop()

    assert "=lpy_a;" in told[0]
    assert told[1] == told[2]
    assert "Max-Age=0" in told[1]
