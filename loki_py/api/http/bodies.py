"""Read request bodies, limiting the size of each body and of all bodies together."""

import threading
from dataclasses import dataclass, field
from typing import Self

from starlette.types import Receive

from loki_py.base.encoding.compression import check_body_bytes
from loki_py.base.runtime.scheduler import Quota
from loki_py.errors import ClientGone, Overloaded

_lock = threading.Lock()
"""Guards all reservations, because decoders add to them from their threads."""


BytesInFlight = Quota
"""Limits the bytes of all requests in progress, and each tenant's share of them."""


@dataclass(slots=True)
class BodyReservation:
    """Holds one request's share of `BytesInFlight` until its `with` block ends."""

    inflight: BytesInFlight
    tenant: str = ""
    bytes_reserved: int = field(default=0, init=False)
    _has_ended: bool = field(default=False, init=False)

    def add(self, size_bytes: int) -> None:
        """Reserve more bytes, from any thread.

        Raises:
            Overloaded: the total limit or the tenant's share is exceeded.
            ClientGone: the request was cancelled while a thread worked for it.
        """
        with _lock:
            if self._has_ended:
                raise ClientGone("the request has ended")
            if not self.inflight.take(self.tenant, size_bytes, own=self.bytes_reserved):
                raise Overloaded("The server cannot accept more requests at this time.")
            self.bytes_reserved += size_bytes

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_failure: object) -> None:
        with _lock:
            self._has_ended = True
            self.inflight.give(self.tenant, self.bytes_reserved)


async def read_body(
    receive: Receive, reservation: BodyReservation, *, declared: int, bytes_max: int
) -> bytes:
    """Return the whole body; `reservation` counts its bytes.

    Args:
        declared: the `Content-Length`; -1 if there is none.

    Raises:
        BodyTooLarge: as soon as more than `bytes_max` is announced or received.
        Overloaded: as soon as the limit on bytes in flight is exceeded.
        ClientGone: the connection closed before the body was complete.
    """
    check_body_bytes(declared, bytes_max=bytes_max)
    message = await receive()
    if message["type"] != "http.request":
        raise ClientGone("client closed the connection")
    body: bytes = message.get("body", b"")
    size = len(body)
    check_body_bytes(size, bytes_max=bytes_max)
    reservation.add(size)
    if not message.get("more_body"):
        return body
    chunks = [body]
    while message.get("more_body"):
        message = await receive()
        if message["type"] != "http.request":
            raise ClientGone("client closed the connection")
        chunk: bytes = message.get("body", b"")
        chunks.append(chunk)
        size += len(chunk)
        check_body_bytes(size, bytes_max=bytes_max)
        reservation.add(len(chunk))
    return b"".join(chunks)
