"""A connection that goes silent fails its calls when a ping gets no response."""

import grpc
from fakes.wires import Wire

from loki_py.cluster.transport import grpc_names as names


async def test_silent_connection_is_closed_after_our_timeout_not_grpcs(monkeypatch):
    monkeypatch.setattr(names, "KEEPALIVE_MS", 200)
    monkeypatch.setattr(names, "KEEPALIVE_TIMEOUT_MS", 1_000)
    server = grpc.aio.server(options=names.server_options(1_000))
    wire = Wire(server.add_insecure_port("127.0.0.1:0"))
    await server.start()
    options = names.client_options(1_000)
    try:
        async with grpc.aio.insecure_channel(
            f"127.0.0.1:{wire.port}", options
        ) as channel:
            await channel.channel_ready()
            wire.cut()

            code = await channel.unary_unary("/a/b")(b"", timeout=30).code()
    finally:
        wire.stop()
        await server.stop(0)

    assert code is grpc.StatusCode.UNAVAILABLE
