"""Read request bodies, up to a limit per body and for all together."""

from dataclasses import dataclass, field
from typing import Self

from starlette.types import Receive

from loki_py.base.encoding.compression import check_body_bytes
from loki_py.base.runtime.scheduler import Quota
from loki_py.errors import ClientGone, Overloaded


class BytesInFlight(Quota):
    """Limits the bytes of all requests in progress, and each tenant's share of them."""


@dataclass(slots=True)
class BodyReservation:
    """Counts the bytes of one request, until the end of its `with` block."""

    inflight: BytesInFlight
    tenant: str = ""
    bytes_reserved: int = field(default=0, init=False)

    def add(self, size_bytes: int) -> None:
        """Count more bytes.

        Raises: Overloaded if all requests together, or those of the tenant, have too
            many.
        """
        if not self.inflight.take(self.tenant, size_bytes, own=self.bytes_reserved):
            raise Overloaded("The server cannot accept more requests at this time.")
        self.bytes_reserved += size_bytes

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_failure: object) -> None:
        self.inflight.give(self.tenant, self.bytes_reserved)


async def read_body(
    receive: Receive, holding: BodyReservation, *, declared: int, bytes_max: int
) -> bytes:
    """Return the whole body; `holding` counts its bytes.

    Args:
        declared: the `Content-Length`; -1 if there is none.

    Raises:
        BodyTooLarge: as soon as more than `bytes_max` is announced or received.
        Overloaded: as soon as all requests together have too many bytes.
        ClientGone: the connection closed first.
    """
    check_body_bytes(declared, bytes_max=bytes_max)
    message = await receive()
    if message["type"] != "http.request":
        raise ClientGone("client closed the connection")
    body: bytes = message.get("body", b"")
    size = len(body)
    check_body_bytes(size, bytes_max=bytes_max)
    holding.add(size)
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
        holding.add(len(chunk))
    return b"".join(chunks)
