"""Send an answer in slices, and count what of it has gone out to its client."""

import asyncio
from collections.abc import AsyncIterator, Iterator, MutableMapping
from dataclasses import dataclass
from typing import Any

from starlette.responses import Response, StreamingResponse
from starlette.types import Send

from loki_py.api.answers import Answer
from loki_py.api.context import StandingRight

SLICE_BYTES_MAX = 256 << 10
"""What is given to a connection at once: the client has the write time for each."""

BROKEN_OFF_STATUS = 500
"""What an answer counts as that broke off by our own fault, whatever it began as."""


@dataclass(slots=True)
class Sent:
    """How much of one answer was given to its connection.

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


def in_slices(answer: Response, right: StandingRight) -> Response:
    """Return the answer, to be sent in slices if it is long.

    Args:
        right: ends the answer when the caller has no right to it any more.
    """
    if isinstance(answer, Answer) and answer.pieces is not None:
        pieces = _made(answer.pieces)
    elif len(getattr(answer, "body", b"")) > SLICE_BYTES_MAX:
        pieces = _alone(bytes(answer.body))
    else:
        return answer
    return StreamingResponse(
        _slices(pieces, right), answer.status_code, dict(answer.headers)
    )


async def _made(pieces: Iterator[bytes]) -> AsyncIterator[bytes]:
    """Yield the pieces; each is made on a thread of the tenant."""
    while (piece := await asyncio.to_thread(next, pieces, None)) is not None:
        yield piece


async def _alone(piece: bytes) -> AsyncIterator[bytes]:
    yield piece


async def _slices(
    pieces: AsyncIterator[bytes], right: StandingRight
) -> AsyncIterator[bytes | memoryview]:
    """Yield what `pieces` gives, in slices; end when the last one has been taken.

    A connection takes the next slice, be it empty, when most of the one before
    has gone out, and takes anything once it is lost: so who watches for its end
    has a turn after each.

    Raises: AccessDenied once the caller has no right to the answer any more.
    """
    async for piece in pieces:
        whole = memoryview(piece)
        for first in range(0, len(whole), SLICE_BYTES_MAX):
            right.check()
            yield whole[first : first + SLICE_BYTES_MAX]
            await asyncio.sleep(0)
    yield b""
    await asyncio.sleep(0)
