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
"""The maximum size of one write; the write timeout applies to each such slice."""

ABORTED_STATUS = 500
"""The status recorded in metrics if a server error aborts a response midway."""


@dataclass(slots=True)
class Sent:
    """How much of one response was written to its connection.

    Attributes:
        body_bytes: bytes of the body after any compression, or of all frames.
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
            elif message["type"] == "websocket.send":
                self.body_bytes += len(message["text"].encode())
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
    """Yield the batches, producing each on a thread and charging it to the tenant."""
    while (batch := await asyncio.to_thread(next, batches, None)) is not None:
        yield batch


async def _single_batch(batch: bytes) -> AsyncIterator[bytes]:
    yield batch


async def _slices(
    batches: AsyncIterator[bytes], token_watch: TokenWatch
) -> AsyncIterator[bytes | memoryview]:
    """Yield the batches in slices; end when the connection has accepted the last one.

    Writing a slice, even an empty one, blocks until most of the previous slice has been
    sent. Writes to a lost connection never block, so after each slice we let the event
    loop run the task that watches for a disconnect.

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
