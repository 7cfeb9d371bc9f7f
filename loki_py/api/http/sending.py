"""Send a response in slices while its client is there, and count the bytes."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, MutableMapping
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass
from typing import Any

from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from loki_py.api.context import TokenWatch
from loki_py.api.http.responses import EncodedResponse, StreamedResponse
from loki_py.errors import ClientGone

type Stoppable = Callable[[], AbstractAsyncContextManager[None]]

SLICE_BYTES_MAX = 256 << 10
"""The maximum size of one write; the write timeout applies to each such slice."""

FAILURE_S_MAX = 1.0
"""How long a stream that has failed waits for its client to read the reason."""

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


def in_slices(
    response: Response, token_watch: TokenWatch, stoppable: Stoppable
) -> Response:
    """Return the response, to be sent in slices if it is long.

    Args:
        token_watch: aborts the response with AccessDenied if the caller loses access.
        stoppable: aborts it if its query is stopped.
    """
    is_short = len(getattr(response, "body", b"")) <= SLICE_BYTES_MAX
    has_batches = isinstance(response, EncodedResponse) and response.batches is not None
    if is_short and not (has_batches or isinstance(response, StreamedResponse)):
        return response
    return _SlicedResponse(response, token_watch, stoppable)


async def _pieces_of(response: Response) -> AsyncIterator[bytes | memoryview]:
    """Yield a body, then its batches; each is produced on a thread of the tenant."""
    yield response.body
    if isinstance(response, EncodedResponse) and (batches := response.batches):
        while (batch := await asyncio.to_thread(next, batches, None)) is not None:
            yield batch


class _SlicedResponse(Response):
    def __init__(
        self, whole: Response, token_watch: TokenWatch, stoppable: Stoppable
    ) -> None:
        super().__init__(status_code=whole.status_code)
        self.raw_headers = whole.raw_headers
        self._whole, self._is_between_pieces = whole, False
        self._token_watch, self._stoppable = token_watch, stoppable

    async def __call__(self, _scope: Scope, receive: Receive, send: Send) -> None:
        try:
            async with self._stoppable():
                await until_disconnect(receive, self._send_all(send))
        except ClientGone:
            pass
        except Exception as error:
            if isinstance(self._whole, StreamedResponse) and self._is_between_pieces:
                with suppress(TimeoutError):
                    async with asyncio.timeout(FAILURE_S_MAX):
                        await _send_slice(send, self._whole.failure_of(error))
            raise

    async def _send_all(self, send: Send) -> None:
        head = {"status": self.status_code, "headers": self.raw_headers}
        await send({"type": "http.response.start", **head})
        whole = self._whole
        pieces = whole.pieces if isinstance(whole, StreamedResponse) else None
        async for piece in pieces or _pieces_of(whole):
            self._is_between_pieces, view = False, memoryview(piece)
            for first in range(0, len(view), SLICE_BYTES_MAX):
                self._token_watch.check()
                await _send_slice(send, view[first : first + SLICE_BYTES_MAX])
            self._is_between_pieces = True
        self._is_between_pieces = False
        await _send_slice(send, b"")  # waits for the last slice
        await send({"type": "http.response.body", "body": b"", "more_body": False})


async def _send_slice(send: Send, data: bytes | memoryview) -> None:
    """Wait until most of the previous slice has been sent, and write this one.

    Writes to a lost connection never block, so the task that watches for a disconnect
    gets its turn afterwards.
    """
    await send({"type": "http.response.body", "body": data, "more_body": True})
    await asyncio.sleep(0)


async def until_disconnect[T](receive: Receive, work: Awaitable[T]) -> T:
    """Return the result of `work`; cancel it if the client disconnects first.

    `work` runs in the request's own task, because FastAPI dependencies that `work`
    enters may be exited later in that task.

    Raises: ClientGone.
    """
    task = asyncio.current_task()
    assert task is not None
    watch = asyncio.create_task(_disconnected(receive, task))
    try:
        return await work
    except asyncio.CancelledError:
        if watch.done() and task.uncancel() == 0:
            raise ClientGone("client closed the connection") from None
        raise
    finally:
        watch.cancel()
        await asyncio.sleep(0)  # lets the watcher end in this event loop iteration


async def _disconnected(receive: Receive, task: asyncio.Task[Any]) -> None:
    """Cancel the task when the client disconnects."""
    while not (await receive())["type"].endswith(".disconnect"):
        pass
    task.cancel()
