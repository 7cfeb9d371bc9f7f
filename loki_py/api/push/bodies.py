"""The body of a push, from its arrival until it is decoded."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from loki_py.api.http.bodies import BodyReservation, BytesInFlight
from loki_py.api.push.large_bodies import LargeBodies
from loki_py.distributor.rate_limits import BodyKey
from loki_py.errors import BodyTooLarge
from loki_py.model.batch import EntryBatch
from loki_py.wire.bodies import Decoder, PlainBody

SMALL_BYTES_MAX = 2 << 20
"""The maximum decompressed size of a body that is decoded in the server process.

Larger bodies are decoded in a worker process; see `large_bodies`.
"""


@dataclass(frozen=True, slots=True)
class PushCaps:
    """The size limits of push bodies, and the worker process for large bodies."""

    body_bytes_max: int
    decoded_bytes_max: int
    inflight: BytesInFlight
    large: LargeBodies = field(default_factory=LargeBodies)


@dataclass(slots=True)
class PushBody:
    """The undecoded body of a push; implements `distributor.group_work.RawBody`.

    Attributes:
        arguments: the keyword arguments of `Decoder.plain`, except `decoded_bytes_max`.
        holding: the memory reservation of its request.
    """

    data: bytes
    decoder: Decoder
    arguments: Mapping[str, Any]
    caps: PushCaps
    holding: BodyReservation
    idle_s: float = 0
    key: BodyKey = field(init=False)

    def __post_init__(self) -> None:
        self.key = BodyKey.of(self.data)

    def plain(self) -> PlainBody | None:
        if len(self.data) > SMALL_BYTES_MAX:
            return None
        bytes_max = min(self.caps.decoded_bytes_max, SMALL_BYTES_MAX)
        try:
            return self.decoder.plain(
                self.data, decoded_bytes_max=bytes_max, **self.arguments
            )
        except BodyTooLarge:
            if bytes_max == self.caps.decoded_bytes_max:
                raise
        return None

    def reserve(self, size_bytes: int) -> None:
        self.holding.add(size_bytes)

    async def decoded_separately(self) -> EntryBatch:
        data, self.data = self.data, b""  # so that the body can be freed early
        decoded = await self.caps.large.decode(
            self.decoder,
            self.holding.tenant,
            data,
            decoded_bytes_max=self.caps.decoded_bytes_max,
            **self.arguments,
        )
        self.reserve(decoded.body_bytes)
        return decoded.batch

    async def decoded(self) -> EntryBatch:
        """Decode this body alone, not in a push group, and reserve its decoded size."""
        if (plain := self.plain()) is None:
            return await self.decoded_separately()
        self.reserve(len(plain.data))
        return self.decoder.decode_all([plain]).batch
