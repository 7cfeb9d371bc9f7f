"""Send a response in slices, and count the bytes that were sent."""

import asyncio
from collections.abc import AsyncIterator, Iterator, MutableMapping
from dataclasses import dataclass
from typing import Any

from starlette.responses import Response, StreamingResponse
from starlette.types import Send

from loki_py.api.context import TokenWatch
from loki_py.api.http.responses import EncodedResponse

SLICE_BYTES_MAX = 256 << 10
"""The most bytes written at once; the write timeout applies to each slice."""

ABORTED_STATUS = 500
"""The status counted for a response that our own error aborted midway."""


@dataclass(slots=True)
class Sent:
    """How much of one response was written to its connection.

    Attributes:
        body_bytes: bytes of the body as sent, after any compression.
        is_whole: whether the response is complete.
    """

    status: int = ABORTED_STATUS
    body_bytes: int = 0
    is_whole: bool = False

    def counted(self, send: Send) -> Send:
        """Wrap `send` so that it records the status and the bytes in this object."""

        async def send_counted(message: MutableMapping[str, Any]) -> None:
            await send(message)
            if message["type"] == "http.response.start":
                self.status = message["status"]
            elif message["type"] == "websocket.accept":
                self.status, self.is_whole = 101, True
            elif message["type"] == "http.response.body":
                self.body_bytes += len(message.get("body", b""))
                self.is_whole = not message.get("more_body", False)

        return send_counted


def in_slices(response: Response, token_watch: TokenWatch) -> Response:
    """Return the response, to be sent in slices if it is long.

    Args:
        token_watch: aborts the response when the caller loses access.
    """
    if isinstance(response, EncodedResponse) and response.batches is not None:
        batches = _produced_on_thread(response.batches)
    elif len(getattr(response, "body", b"")) > SLICE_BYTES_MAX:
        batches = _single_batch(bytes(response.body))
    else:
        return response
    return StreamingResponse(
        _slices(batches, token_watch), response.status_code, dict(response.headers)
    )


async def _produced_on_thread(batches: Iterator[bytes]) -> AsyncIterator[bytes]:
    """Yield the batches; each is produced on a thread, accounted to the tenant."""
    while (batch := await asyncio.to_thread(next, batches, None)) is not None:
        yield batch


async def _single_batch(batch: bytes) -> AsyncIterator[bytes]:
    yield batch


async def _slices(
    batches: AsyncIterator[bytes], token_watch: TokenWatch
) -> AsyncIterator[bytes | memoryview]:
    """Yield the batches in slices; end when the connection has accepted the last one.

    A connection accepts the next slice, even an empty one, only when most of the
    previous one has been sent. A lost connection accepts everything without blocking,
    so we yield after each slice to the task that watches for a disconnect.

    Raises: AccessDenied once the caller loses access.
    """
    async for batch in batches:
        view = memoryview(batch)
        for first in range(0, len(view), SLICE_BYTES_MAX):
            token_watch.check()
            yield view[first : first + SLICE_BYTES_MAX]
            await asyncio.sleep(0)
    yield b""
    await asyncio.sleep(0)
