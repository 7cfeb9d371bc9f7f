"""Group batches: the entries of several tenants, on their way to the WAL. Pure."""

from bisect import bisect
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum
from itertools import compress
from operator import lt

import numpy as np

from loki_py.base.encoding.checksum import Buffer
from loki_py.model.batch import EntryBatch
from loki_py.model.joined_batch import JoinedBatch
from loki_py.model.results import Mask

WHOLE_RING = 0
"""The shard size of a tenant that uses all ingesters."""


class PushKind(Enum):
    """Decides which of an ingester's limits apply; the values are stored in the WAL."""

    LIVE = "live"
    """All limits apply. Only these entries reach tails and pattern detection."""
    BACKFILL = "backfill"
    """Imported entries: no limit applies, and their streams do not count as active."""
    HANDOVER = "handover"
    """Entries that a leaving ingester has accepted: only the stream limit applies."""


@dataclass(frozen=True, slots=True)
class GroupBatch(JoinedBatch):
    """A joined batch in which each *part* belongs to one tenant.

    The rows of a part refer only to its own label sets. So a position in
    `batch.streams` determines the tenant, even if tenants use equal labels.

    Attributes:
        tenants: the tenant of each part; they are distinct. Among several parts, none
            is empty.
        shard_sizes: for each part, over how many ingesters the sender spreads the
            tenant.
        encoded: the group's message once it is known, so that replicas and the WAL
            share it; see `wire.group_messages`.
    """

    tenants: Sequence[str]
    shard_sizes: Sequence[int]
    kind: PushKind = PushKind.LIVE
    encoded: list[Buffer] = field(default_factory=list, init=False, compare=False)

    @classmethod
    def of_tenant(
        cls,
        tenant: str,
        batch: EntryBatch,
        kind: PushKind = PushKind.LIVE,
        shard_size: int = WHOLE_RING,
    ) -> "GroupBatch":
        edges = (0, len(batch)), (0, len(batch.streams))
        return cls(batch, *edges, (tenant,), (shard_size,), kind)

    @classmethod
    def of_pushes(cls, pushes: JoinedBatch, tenants: Sequence[str]) -> "GroupBatch":
        """Make one part of each tenant's pushes, which must be adjacent."""
        end_of = {tenant: end for end, tenant in enumerate(tenants, 1)}
        ends = [0, *end_of.values()]
        return cls(
            pushes.batch,
            [pushes.row_edges[end] for end in ends],
            [pushes.stream_edges[end] for end in ends],
            [*end_of],
            [WHOLE_RING] * len(end_of),
        )

    def with_shard_sizes(self, sizes: Sequence[int]) -> "GroupBatch":
        edges = self.row_edges, self.stream_edges
        return GroupBatch(self.batch, *edges, self.tenants, sizes, self.kind)

    def tenant_of(self, stream: int) -> str:
        return self.tenants[bisect(self.stream_edges, stream) - 1]

    def row_spans(self) -> Iterator[tuple[str, int, int]]:
        """Yield each tenant with the start and the end of its rows."""
        return zip(self.tenants, self.row_edges, self.row_edges[1:], strict=False)

    def stream_spans(self) -> Iterator[tuple[str, int, int]]:
        """Yield each tenant with the start and the end of its label sets."""
        return zip(self.tenants, self.stream_edges, self.stream_edges[1:], strict=False)

    def part(self, number: int) -> "GroupBatch":
        """Return a group of one part, without bytes or metadata names of the others."""
        batch, size = self.batch_of(number, number + 1), self.shard_sizes[number]
        return GroupBatch.of_tenant(self.tenants[number], batch, self.kind, size)

    def filter(self, is_kept: Mask) -> "tuple[GroupBatch, list[int]]":
        """Return some rows, with only their parts, label sets and metadata names.

        Also returns the position here of each label set of the result.
        """
        rows = is_kept.nonzero()[0]
        taken = self.batch.take(rows)
        used = np.bincount(taken.stream).nonzero()[0]
        positions: list[int] = used.tolist()
        batch = EntryBatch(
            [*map(taken.streams.__getitem__, positions)],
            used.searchsorted(taken.stream).astype(np.uint32),
            taken.timestamp_ns,
            taken.line,
            {n: own for n, own in taken.metadata.items() if own.null_count < len(rows)},
            taken.metadata_rest,
        )
        row_edges = rows.searchsorted(self.row_edges).tolist()
        stream_edges = used.searchsorted(self.stream_edges).tolist()
        has_rows = [*map(lt, row_edges, row_edges[1:])]
        return GroupBatch(
            batch,
            [0, *compress(row_edges[1:], has_rows)],
            [0, *compress(stream_edges[1:], has_rows)],
            [*compress(self.tenants, has_rows)],
            [*compress(self.shard_sizes, has_rows)],
            self.kind,
        ), positions
