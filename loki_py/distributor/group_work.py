"""Decode and prepare a group of pushes, in as few batches as their formats allow.

Pushes are joined if they have the same format and the same validation settings, even
across tenants. If a joined batch fails, each half is retried, so an error affects only
the push that causes it.

Pure.
"""

from collections.abc import Hashable, Sequence
from typing import NamedTuple, Protocol

from loki_py.config.limits import Limits
from loki_py.distributor.preparation import (
    PART_BYTES_MAX,
    PART_ROWS_MAX,
    Preparation,
    Prepared,
    rules_of,
)
from loki_py.distributor.rate_limits import BodyKey
from loki_py.distributor.sender import Sender
from loki_py.model.batch import EntryBatch
from loki_py.model.joined_batch import JoinedBatch, NotJoinable, check_distinct_names
from loki_py.wire.bodies import Decoder, PlainBody

FAILED_BODIES_MAX = 16
"""The maximum number of failed decompressions per group; each may be expensive."""

JOINED_BYTES_MAX = 128 << 10
"""The maximum size of a body that is decoded together with other bodies.

A larger body gains little from joining, and would be decoded again if another body
failed.
"""


class TooLargeForGroup(Exception):
    """The push must be prepared on its own, in parts.

    Attributes:
        batch: its entries; None if its body is also too large to be decoded in a group.
    """

    def __init__(self, batch: EntryBatch | None = None) -> None:
        self.batch = batch


class RawBody(Protocol):
    """The body of a request, as it was received."""

    @property
    def key(self) -> BodyKey: ...

    @property
    def decoder(self) -> Decoder: ...

    def size_bytes(self, exact_bytes_max: int) -> int:
        """Return the decompressed size, or a guess above the maximum if it is larger.

        Raises: RequestRejected, Overloaded.
        """

    def plain(self) -> PlainBody:
        """Return the decompressed body, and reserve its size; for any thread.

        Raises: RequestRejected, Overloaded; TooLargeForGroup, which the result's
            `reserve` may also raise.
        """

    def reserve(self, size_bytes: int) -> None:
        """Raise the decoded body's share of the bytes in flight to this size.

        Raises: Overloaded, BodyTooLarge.
        """

    async def decoded_separately(self) -> EntryBatch:
        """Decode a body that is too large for a group, and reserve its size.

        Raises: RequestRejected, Overloaded.
        """


class Push(NamedTuple):
    """A push, with its tenant's limits and its arrival time."""

    sender: Sender
    source: RawBody | EntryBatch
    limits: Limits
    now_ns: int


type Outcome = tuple[Sequence[int], Sequence[Prepared] | Exception]
"""The positions of some pushes, and their error or their parts of one joined batch."""


class _Opened(NamedTuple):
    position: int
    push: Push
    content: PlainBody | EntryBatch


class GroupWork:
    """Decodes and prepares groups of pushes. Not thread-safe."""

    def __init__(self) -> None:
        self._preparation = Preparation()

    def run(self, pushes: Sequence[Push]) -> list[Outcome]:
        """Process the first pushes, up to PART_BYTES_MAX; return their outcomes."""
        outcomes: list[Outcome] = []
        joinable: dict[Hashable, list[_Opened]] = {}
        total_bytes = 0
        for position, push in enumerate(pushes):
            if total_bytes >= PART_BYTES_MAX:
                break
            source = push.source
            rules = rules_of(push.limits)
            if isinstance(source, EntryBatch):
                joinable.setdefault(rules, []).append(_Opened(position, push, source))
                total_bytes += source.held_bytes
                continue
            try:
                plain = source.plain()
            except Exception as error:  # noqa: BLE001  # re-raised by the waiting push
                outcomes.append(([position], error))
                if isinstance(error, TooLargeForGroup):
                    break  # trying to decompress it was enough work for one group
                total_bytes += PART_BYTES_MAX // FAILED_BODIES_MAX
                continue
            is_joined = len(plain.data) <= JOINED_BYTES_MAX
            key = (rules, source.decoder, plain.form) if is_joined else position
            joinable.setdefault(key, []).append(_Opened(position, push, plain))
            total_bytes += len(plain.data)
        for opened in joinable.values():
            opened.sort(key=lambda each: each.push.sender.tenant)
            outcomes += self._outcomes_of(opened)
        return outcomes

    def _outcomes_of(self, opened: Sequence[_Opened]) -> list[Outcome]:
        positions = [each.position for each in opened]
        try:
            return [(positions, self._joined_results(opened))]
        except Exception as error:  # noqa: BLE001  # re-raised by the waiting push
            if len(opened) == 1:
                return [(positions, error)]
        half = len(opened) // 2
        return self._outcomes_of(opened[:half]) + self._outcomes_of(opened[half:])

    def _joined_results(self, opened: Sequence[_Opened]) -> Sequence[Prepared]:
        first = opened[0].push
        contents = [each.content for each in opened]
        if isinstance(first.source, EntryBatch):
            batches = [c for c in contents if isinstance(c, EntryBatch)]
            joined = JoinedBatch.concat([*map(JoinedBatch.of, batches)])
        else:
            bodies = [c for c in contents if isinstance(c, PlainBody)]
            joined = first.source.decoder.decode_all(bodies)
        has_too_many_rows = len(joined.batch) > PART_ROWS_MAX
        if len(joined) > 1:
            if has_too_many_rows or joined.batch.metadata_rest is not None:
                raise NotJoinable
            check_distinct_names(joined.batch.metadata)
        elif has_too_many_rows:
            raise TooLargeForGroup(joined.batch)
        tenants = [each.push.sender.tenant for each in opened]
        now_ns = max(each.push.now_ns for each in opened)
        return self._preparation.prepare(
            joined, tenants, rules_of(first.limits), now_ns
        )
