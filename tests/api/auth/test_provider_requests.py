"""Documents of identity providers are fetched through the environment's proxy."""

import asyncio
import ssl

import pytest

from loki_py.api.auth.provider_requests import fetch_document


@pytest.mark.parametrize(
    ("variables", "is_proxied"),
    [
        ({"http_proxy": "http://{}"}, True),
        ({"http_proxy": "{}"}, True),
        ({"http_proxy": "http://{}", "no_proxy": "127.0.0.1"}, False),
        ({"all_proxy": "socks5://{}"}, False),
    ],
)
async def test_only_the_proxy_of_the_scheme_is_used(monkeypatch, variables, is_proxied):
    async def respond_with_target(reader, writer):
        target = (await reader.readuntil(b"\r\n\r\n")).split()[1]
        writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + target)
        writer.close()

    async with await asyncio.start_server(
        respond_with_target, "127.0.0.1", 0
    ) as server:
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        for name, value in ({"http_proxy": "", "no_proxy": ""} | variables).items():
            monkeypatch.setenv(name, value.format(address))
        url = f"http://{address}/keys"

        target = await fetch_document(url, {}, ssl.create_default_context())

    assert target.decode() == (url if is_proxied else "/keys")
