"""The body of a push, from its arrival until it is decoded."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from loki_py.api.http.bodies import BodyReservation, BytesInFlight
from loki_py.api.push.large_bodies import LargeBodies
from loki_py.base.encoding.expansion import ENTRY_BYTES, ExpansionTooLarge
from loki_py.distributor.group_work import TooLargeForGroup
from loki_py.distributor.rate_limits import BodyKey
from loki_py.errors import BodyTooLarge
from loki_py.model.batch import EntryBatch
from loki_py.wire.bodies import Decoder, PlainBody

SMALL_BYTES_MAX = 2 << 20
"""The maximum decompressed size of a body that is decoded in the server process.

Larger bodies are decoded in a child process; see `large_bodies`.
"""

SMALL_EXPANDED_BYTES_MAX = 32 << 20
"""The same maximum for the memory that a decoder reserves after decompression."""


def reserve_decoded(reservation: BodyReservation, size_bytes: int) -> None:
    """Reserve memory for decoding a push.

    Raises: Overloaded; BodyTooLarge if the push would not fit an idle server either.
    """
    needed = reservation.bytes_reserved + size_bytes
    limit = reservation.inflight.total
    if needed > limit:
        raise BodyTooLarge(
            f"request body too large: {needed} bytes, limit: {limit} bytes; "
            "see distributor.max_inflight_size"
        )
    reservation.add(size_bytes)


class _PushReservation(BodyReservation):
    """Holds the memory of one push; names the setting if it expands too far."""

    __slots__ = ()

    def __exit__(self, *failure: object) -> None:
        super().__exit__()
        if isinstance(error := failure[1], ExpansionTooLarge):
            error.args = (f"{error}; see distributor.max_decompressed_size",)


@dataclass(frozen=True, slots=True)
class PushCaps:
    """The size limits of push bodies, and the child process for large bodies."""

    body_bytes_max: int
    decoded_bytes_max: int
    inflight: BytesInFlight
    large: LargeBodies = field(default_factory=LargeBodies)

    def reservation(self, tenant: str) -> BodyReservation:
        return _PushReservation(self.inflight, tenant)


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
    key: BodyKey = field(init=False)
    _plain: PlainBody | None = field(default=None, init=False)
    _decoded_bytes: int = field(default=0, init=False)

    def __post_init__(self) -> None:
        self.key = BodyKey.of(self.data)

    def size_bytes(self, exact_bytes_max: int) -> int:
        self._plain = self._plain_up_to(exact_bytes_max)
        if self._plain is None:
            return exact_bytes_max + len(self.data)
        return len(self._plain.data)

    def plain(self) -> PlainBody:
        plain = self._plain or self._plain_up_to(SMALL_BYTES_MAX)
        self._plain = None
        if plain is None:
            raise TooLargeForGroup
        return plain._replace(reserve=self._add_in_group)

    def _plain_up_to(self, bytes_max: int) -> PlainBody | None:
        """Decompress the body and reserve its size; None if it is larger."""
        if len(self.data) > bytes_max:
            return None
        bytes_max = min(self.caps.decoded_bytes_max, bytes_max)
        try:
            plain = self.decoder.plain(
                self.data, decoded_bytes_max=bytes_max, **self.arguments
            )
        except BodyTooLarge:
            if bytes_max == self.caps.decoded_bytes_max:
                raise
            return None
        self.reserve(len(plain.data))
        return plain

    def reserve(self, size_bytes: int) -> None:
        if size_bytes > self._decoded_bytes:
            self._add(size_bytes - self._decoded_bytes)

    def _add_in_group(self, size_bytes: int) -> None:
        if self._decoded_bytes + size_bytes > SMALL_EXPANDED_BYTES_MAX:
            raise TooLargeForGroup
        self._add(size_bytes)

    def _add(self, size_bytes: int) -> None:
        reserve_decoded(self.holding, size_bytes)
        self._decoded_bytes += size_bytes

    async def decoded_separately(self) -> EntryBatch:
        data = self.data
        self.data = b""  # so that the body can be freed early
        decoded = await self.caps.large.decode(
            self.decoder,
            self.holding.tenant,
            data,
            self._add,
            decoded_bytes_max=self.caps.decoded_bytes_max,
            **self.arguments,
        )
        self.reserve(decoded.body_bytes)
        return decoded.batch

    async def decoded(self) -> EntryBatch:
        """Decode this body alone, not in a push group, and reserve its decoded size."""
        if (plain := self._plain_up_to(SMALL_BYTES_MAX)) is None:
            batch = await self.decoded_separately()
        else:
            batch = self.decoder.decode_all([plain._replace(reserve=self._add)]).batch
        self.reserve(batch.held_bytes + ENTRY_BYTES * len(batch))
        return batch
