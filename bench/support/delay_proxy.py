"""A proxy that gives a local S3 the latency of a remote one, and counts its traffic.

    delay_proxy.py PORT TARGET_PORT      both on 127.0.0.1; GET /_counts has the counts
                   --delay SECONDS

`trips` is the longest chain of requests of which each began after the one before had
its response. Work between requests lengthens it too, unless the delay is far longer.

The proxy does not parse HTTP: it treats the first bytes that a client sends after a
response as a new request, so clients must not pipeline. Bandwidth is not limited.
"""

import argparse
import asyncio
import contextlib
import json

import uvloop

DELAY_S = 0.030
BUFFER_BYTES = 1 << 20
COUNTS_PATH = "/_counts"


class DelayProxy:
    def __init__(self, target_port: int, delay_s: float) -> None:
        self._target_port = target_port
        self._delay_s = delay_s
        self._counts = {"requests": 0, "trips": 0, "read_bytes": 0, "written_bytes": 0}

    async def serve(self, port: int) -> None:
        server = await asyncio.start_server(
            self._connected, "127.0.0.1", port, limit=BUFFER_BYTES, backlog=1024
        )
        await server.serve_forever()

    async def _connected(self, reader, writer) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            data = await reader.read(BUFFER_BYTES)
            if data.startswith(f"GET {COUNTS_PATH} ".encode()):
                counts = json.dumps(self._counts).encode()
                writer.write(b"HTTP/1.0 200 OK\r\n\r\n" + counts)
            elif data:
                await self._forward(data, reader, writer)

    async def _forward(self, data: bytes, reader, writer) -> None:
        far_reader, far_writer = await asyncio.open_connection(
            "127.0.0.1", self._target_port, limit=BUFFER_BYTES
        )
        has_responded = True

        async def respond() -> None:
            nonlocal has_responded
            with contextlib.suppress(OSError), contextlib.closing(writer):
                while response := await far_reader.read(BUFFER_BYTES):
                    has_responded = True
                    self._counts["read_bytes"] += len(response)
                    writer.write(response)
                    await writer.drain()

        responding = asyncio.create_task(respond())
        try:
            while data:
                if has_responded:
                    has_responded = False
                    self._counts["requests"] += 1
                    trip = self._counts["trips"] + 1
                    await asyncio.sleep(self._delay_s)
                    self._counts["trips"] = max(self._counts["trips"], trip)
                self._counts["written_bytes"] += len(data)
                far_writer.write(data)
                await far_writer.drain()
                data = await reader.read(BUFFER_BYTES)
        finally:
            responding.cancel()
            far_writer.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("port", type=int)
    parser.add_argument("target_port", type=int)
    parser.add_argument("--delay", type=float, default=DELAY_S)
    args = parser.parse_args()
    uvloop.run(DelayProxy(args.target_port, args.delay).serve(args.port))


if __name__ == "__main__":
    main()
