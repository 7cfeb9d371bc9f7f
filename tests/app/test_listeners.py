"""Listeners over real sockets: TLS and the admin listener."""

import asyncio
import os
import re
import shutil
import signal
import ssl

import pytest
from fakes.certificates import Authority

from launcher.ports import free_port
from loki_py.app.serve import _serve
from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.client.pools import tls_context
from loki_py.config.loader import parse_config

TLS = "server.http_tls_config"
DAY_S, SOON_S = 86_400, 5


async def status_of(port, path, context):
    """Return the status of a GET over TLS, or None if the connection is refused."""
    try:
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", port, ssl=context, server_hostname="localhost"
        )
    except ConnectionRefusedError:
        return None
    writer.write(
        f"GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".encode()
    )
    response = await reader.read()
    writer.close()
    return int(response.split()[1])


async def test_both_listeners_serve_tls_until_sigterm(tmp_path):
    authority = Authority(tmp_path)
    cert, key = authority.issue("server")
    client = tls_context(authority.file)
    client.verify_flags &= ~ssl.VERIFY_X509_STRICT
    first, second = free_port(), free_port()
    config = parse_config(
        "",
        assignments=[
            f"common.path_prefix={tmp_path / 'data'}",
            f"server.http_listen_port={first}",
            "otlp.grpc_listen_port=0",
            "server.admin_listen_address=127.0.0.1",
            f"server.admin_listen_port={second}",
            f"{TLS}.cert_file={cert}",
            f"{TLS}.key_file={key}",
        ],
    )
    serving = asyncio.create_task(_serve(config, wire(config, LogLevel())))
    while await status_of(first, "/ready", client) != 200:
        assert not serving.done()

    statuses = [
        await status_of(port, path, client)
        for port in (first, second)
        for path in ("/metrics", "/loki/api/v1/labels")
    ]
    with pytest.raises(ssl.SSLCertVerificationError):
        await status_of(first, "/ready", ssl.create_default_context())
    os.kill(os.getpid(), signal.SIGTERM)

    assert statuses == [404, 200, 200, 404]
    assert await serving == 0
    assert await status_of(second, "/metrics", client) is None


async def keep_alive_connection(port, context):
    """Open a connection; return a function that sends a request on the connection.

    The function returns the status, or None once the connection is closed.
    """
    reader, writer = await asyncio.open_connection(
        "127.0.0.1", port, ssl=context, server_hostname="localhost"
    )

    async def request():
        try:
            writer.write(b"GET /ready HTTP/1.1\r\nHost: x\r\n\r\n")
            head = await reader.readuntil(b"\r\n\r\n")
            length = int(re.search(rb"content-length: (\d+)", head)[1])
            await reader.readexactly(length)
            return int(head.split()[1])
        except ConnectionError, asyncio.IncompleteReadError, ssl.SSLError:
            writer.transport.abort()
            return None

    return request


async def until_closed(request):
    async with asyncio.timeout(30):
        while await request() is not None:  # noqa: ASYNC110  # the server disconnects
            await asyncio.sleep(0.05)


async def test_connection_closes_when_the_client_certificate_becomes_invalid(tmp_path):
    """The certificate either expires, or its CA is no longer trusted."""
    authority = Authority(tmp_path)
    cert, key = authority.issue("server")
    trusted = tmp_path / "clients.pem"
    shutil.copy(authority.file, trusted)

    def client_of(name, *, days):
        context = tls_context(authority.file)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.load_cert_chain(*authority.issue(name, host=name, days=days))
        return context

    good, port = client_of("good", days=2), free_port()
    config = parse_config(
        "",
        assignments=[
            f"common.path_prefix={tmp_path / 'data'}",
            f"server.http_listen_port={port}",
            "otlp.grpc_listen_port=0",
            "security.reload_period=10ms",
            f"{TLS}.cert_file={cert}",
            f"{TLS}.key_file={key}",
            f"{TLS}.client_ca_file={trusted}",
            f"{TLS}.client_auth_type=RequireAndVerifyClientCert",
        ],
    )
    serving = asyncio.create_task(_serve(config, wire(config, LogLevel())))
    while await status_of(port, "/ready", good) != 200:
        assert not serving.done()
    long_lived = await keep_alive_connection(port, good)
    short_lived = await keep_alive_connection(
        port, client_of("short", days=SOON_S / DAY_S)
    )
    assert await short_lived() == 200

    await until_closed(short_lived)
    assert await long_lived() == 200

    shutil.copy(Authority(tmp_path, "another").file, trusted)
    await until_closed(long_lived)
    os.kill(os.getpid(), signal.SIGTERM)
    assert await serving == 0
