"""Group batches: the entries of several tenants, on their way to the WAL. Pure."""

from bisect import bisect
from collections.abc import Iterator, Sequence
from enum import Enum
from itertools import compress
from operator import lt

import msgspec
import numpy as np

from loki_py.base.encoding.checksum import Buffer
from loki_py.model.arrow_batch import ArrowBatch, own_rows_of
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


class GroupBatch(msgspec.Struct, frozen=True, eq=False):
    """One batch in which each *part* belongs to one tenant.

    A part has its own contiguous rows and label sets. So a position in `rows.streams`
    determines the tenant, even if tenants use equal labels.

    Attributes:
        row_edges, stream_edges: where each part begins, and where the last one ends.
        tenants: the tenant of each part; they are distinct. Among several parts, none
            is empty.
        shard_sizes: for each part, over how many ingesters the sender spreads the
            tenant.
        encoded: the group's message once it is known, so that replicas and the WAL
            share it; see `wire.group_messages`.
    """

    rows: ArrowBatch
    row_edges: Sequence[int]
    stream_edges: Sequence[int]
    tenants: Sequence[str]
    shard_sizes: Sequence[int]
    kind: PushKind = PushKind.LIVE
    encoded: list[Buffer] = []

    @classmethod
    def of_tenant(
        cls, tenant: str, batch: EntryBatch, kind: PushKind = PushKind.LIVE
    ) -> GroupBatch:
        return cls(
            ArrowBatch.of(batch),
            row_edges=(0, len(batch)),
            stream_edges=(0, len(batch.streams)),
            tenants=(tenant,),
            shard_sizes=(WHOLE_RING,),
            kind=kind,
        )

    @classmethod
    def of_pushes(cls, pushes: JoinedBatch, tenants: Sequence[str]) -> GroupBatch:
        """Make one part of each tenant's pushes, which must be adjacent."""
        end_of = {tenant: end for end, tenant in enumerate(tenants, 1)}
        ends = [0, *end_of.values()]
        return cls(
            ArrowBatch.of(pushes.batch),
            [pushes.row_edges[end] for end in ends],
            [pushes.stream_edges[end] for end in ends],
            [*end_of],
            [WHOLE_RING] * len(end_of),
        )

    def with_shard_sizes(self, sizes: Sequence[int]) -> GroupBatch:
        return GroupBatch(
            self.rows, self.row_edges, self.stream_edges, self.tenants, sizes, self.kind
        )

    def tenant_of(self, stream: int) -> str:
        return self.tenants[bisect(self.stream_edges, stream) - 1]

    def row_spans(self) -> Iterator[tuple[str, int, int]]:
        """Yield each tenant with the start and the end of its rows."""
        return zip(self.tenants, self.row_edges, self.row_edges[1:], strict=False)

    def stream_spans(self) -> Iterator[tuple[str, int, int]]:
        """Yield each tenant with the start and the end of its label sets."""
        return zip(self.tenants, self.stream_edges, self.stream_edges[1:], strict=False)

    def oldest_ns(self) -> dict[str, int]:
        """Return the oldest timestamp of each tenant that has rows."""
        has_rows = [*map(lt, self.row_edges, self.row_edges[1:], strict=False)]
        starts = [*compress(self.row_edges, has_rows)]
        oldest_ns = np.minimum.reduceat(self.rows.timestamp_ns, starts).tolist()
        return dict(zip(compress(self.tenants, has_rows), oldest_ns, strict=True))

    def batch_of(self, part: int) -> EntryBatch:
        """Return the entries of one part, without bytes or names of the others."""
        start, end = self.row_edges[part : part + 2]
        first, last = self.stream_edges[part : part + 2]
        stream = self.rows.stream[start:end] - np.uint32(first)
        own = own_rows_of([(self.rows, start, end)], stream)
        return own.with_streams(self.rows.streams[first:last], stream)

    def filter(self, is_kept: Mask) -> tuple[GroupBatch, list[int]]:
        """Return some rows, with only their parts and label sets.

        Also returns the position here of each label set of the result.
        """
        rows = is_kept.nonzero()[0]
        stream = self.rows.stream[rows]
        used = np.bincount(stream).nonzero()[0]
        positions: list[int] = used.tolist()
        streams = [*map(self.rows.streams.__getitem__, positions)]
        row_edges = rows.searchsorted(self.row_edges).tolist()
        stream_edges = used.searchsorted(self.stream_edges).tolist()
        has_rows = [*map(lt, row_edges, row_edges[1:], strict=False)]
        return GroupBatch(
            self.rows.take(rows, streams, used.searchsorted(stream).astype(np.uint32)),
            [0, *compress(row_edges[1:], has_rows)],
            [0, *compress(stream_edges[1:], has_rows)],
            [*compress(self.tenants, has_rows)],
            [*compress(self.shard_sizes, has_rows)],
            self.kind,
        ), positions

    def part(self, number: int) -> GroupBatch:
        """Return a group of one part; see `batch_of`."""
        own = self.of_tenant(self.tenants[number], self.batch_of(number), self.kind)
        return own.with_shard_sizes([self.shard_sizes[number]])
