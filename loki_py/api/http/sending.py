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
"""What is given to a connection at once: the client has the write time for each."""

BROKEN_OFF_STATUS = 500
"""The status counted for a response that our own error aborted midway."""


@dataclass(slots=True)
class Sent:
    """How much of one response was given to its connection.

    Attributes:
        body_bytes: of the body, as it is sent: compressed where it is.
        is_whole: whether nothing more follows.
    """

    status: int = BROKEN_OFF_STATUS
    body_bytes: int = 0
    is_whole: bool = False

    def counted(self, send: Send) -> Send:
        """Return `send`, which counts here what goes through it."""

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


def in_slices(response: Response, right: TokenWatch) -> Response:
    """Return the response, to be sent in slices if it is long.

    Args:
        right: aborts the response when the caller loses access.
    """
    if isinstance(response, EncodedResponse) and response.batches is not None:
        batches = _made(response.batches)
    elif len(getattr(response, "body", b"")) > SLICE_BYTES_MAX:
        batches = _alone(bytes(response.body))
    else:
        return response
    return StreamingResponse(
        _slices(batches, right), response.status_code, dict(response.headers)
    )


async def _made(batches: Iterator[bytes]) -> AsyncIterator[bytes]:
    """Yield the batches; each is made on a thread of the tenant."""
    while (batch := await asyncio.to_thread(next, batches, None)) is not None:
        yield batch


async def _alone(batch: bytes) -> AsyncIterator[bytes]:
    yield batch


async def _slices(
    batches: AsyncIterator[bytes], right: TokenWatch
) -> AsyncIterator[bytes | memoryview]:
    """Yield what `batches` gives, in slices; end when the last one has been taken.

    A connection takes the next slice, be it empty, when most of the one before
    has gone out, and takes anything once it is lost: so the task that watches for a
    disconnect gets to run after each.

    Raises: AccessDenied once the caller loses access.
    """
    async for batch in batches:
        whole = memoryview(batch)
        for first in range(0, len(whole), SLICE_BYTES_MAX):
            right.check()
            yield whole[first : first + SLICE_BYTES_MAX]
            await asyncio.sleep(0)
    yield b""
    await asyncio.sleep(0)
