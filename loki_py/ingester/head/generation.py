"""What an ingester holds in memory: generations of heads.

A generation has its own WAL segments and becomes one block file. All heads of all
tenants belong to the open generation. When it is sealed, the next one starts with a new
WAL segment; once its block file is durable, its WAL segments are deleted. Changed on
the event loop only. Pure.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass, field

from loki_py.ingester.head.head import Head
from loki_py.ingester.head.stream_slots import StreamSlots
from loki_py.ingester.head.stream_table import Refs, TenantStreams
from loki_py.model.group_batch import GroupBatch
from loki_py.model.segment_refs import SegmentRef
from loki_py.wire.group_messages import encode_group

SEALED_MAX = 2
"""When this many sealed generations are waiting to be cut, pushes have to wait."""

RECORD_RATIO_MAX = 2
"""Entries count as at least their WAL record divided by this.

That bounds the WAL, and the memory of staged pushes, if most metadata values are null.
"""

ROW_BYTES_MIN = 96
"""An entry counts as at least this. Sorting it for a cut takes about as much."""

_OFFSET_BYTES = 8


def _size_of(group: GroupBatch) -> int:
    """Estimate `head.size_of` from the group's message, without reading any column."""
    shape = group.rows.shape
    logged_bytes = sum(map(len, encode_group(group)))
    offsets_bytes = _OFFSET_BYTES * shape.rows * len(shape.names)
    least_bytes = max(logged_bytes // RECORD_RATIO_MAX, ROW_BYTES_MIN * shape.rows)
    return max(logged_bytes - offsets_bytes, least_bytes)


@dataclass(slots=True)
class Generation:
    """The heads of all tenants between two seals, with their WAL segments.

    Attributes:
        number: a sequence number that keeps increasing across restarts.
        segments: the WAL segments whose entries are all in this generation.
        partial_segments: replayed segments that end in this generation, but were
            damaged or began in an earlier generation. They are deleted after the cut,
            but are not listed in the block file.
        created_ns: wall clock at its first append; 0 while it is empty.
        heads: the head of each tenant.
        oldest_ns: the oldest timestamp in each of the heads.
        bytes: the total size of the heads.
        file_id: the id of its block file, chosen at the first cut. A repeated cut thus
            overwrites any file that a failed one has left.
    """

    number: int
    segments: list[SegmentRef] = field(default_factory=list)
    partial_segments: list[SegmentRef] = field(default_factory=list)
    created_ns: int = 0
    heads: dict[str, Head] = field(default_factory=dict)
    oldest_ns: dict[str, int] = field(default_factory=dict)
    bytes: int = 0
    file_id: str = ""

    def is_due(self, *, bytes_max: int, age_ns_max: int, now_ns: int) -> bool:
        """Return whether the generation is large or old enough to be sealed."""
        if not self.created_ns:
            return False
        age_ns = abs(now_ns - self.created_ns)  # the clock may have been set back
        return self.bytes >= bytes_max or age_ns >= age_ns_max


@dataclass(slots=True)
class IngesterState:
    """An ingester's in-memory state: its stream tables and uncut generations.

    Attributes:
        tables: the streams of each tenant; readers use `indexed_table_of`.
        slots: what admission knows about the streams.
        appended_ns: wall clock at each tenant's last append.
        open: the generation that takes appends.
        sealed: generations that wait for their cut, oldest first.
    """

    tables: dict[str, TenantStreams] = field(default_factory=dict)
    slots: StreamSlots = field(default_factory=StreamSlots)
    appended_ns: dict[str, int] = field(default_factory=dict)
    open: Generation = field(default_factory=lambda: Generation(1))
    sealed: list[Generation] = field(default_factory=list)

    def table_of(self, tenant: str) -> TenantStreams:
        """Return the tenant's streams, an empty table for a new tenant."""
        table = self.tables.get(tenant)
        if table is None:
            table = self.tables[tenant] = TenantStreams(self.slots)
        return table

    def append(self, group: GroupBatch, refs: Refs, *, now_ns: int) -> dict[str, int]:
        """Add a group to the open generation, given the ref of each row's stream.

        Returns the oldest timestamp of each tenant in the group.
        """
        generation = self.open
        size_bytes = _size_of(group)
        generation.bytes += size_bytes
        generation.created_ns = generation.created_ns or now_ns
        oldest_ns = group.oldest_ns()
        for tenant, start, end in group.row_spans():
            if start == end:
                continue
            head = generation.heads.get(tenant)
            if head is None:
                head = generation.heads[tenant] = Head(self.tables[tenant])
            own_bytes = size_bytes * (end - start) // len(refs)
            rows = group.rows, start, end
            generation.bytes += head.append(rows, refs[start:end], own_bytes)
            self.appended_ns[tenant] = now_ns
            if oldest_ns[tenant] < generation.oldest_ns.get(tenant, math.inf):
                generation.oldest_ns[tenant] = oldest_ns[tenant]
        return oldest_ns

    def indexed_table_of(self, tenant: str) -> TenantStreams | None:
        """Return the tenant's streams, after indexing what its heads have staged."""
        for _, head in self.heads_of(tenant):
            head.index_staged()
        return self.tables.get(tenant)

    def remove_unused_streams(self, tenant: str, *, appended_before_ns: int) -> int:
        """Remove idle streams without local entries; return how many were removed."""
        table = self.tables[tenant]
        if refs := table.unused(appended_before_ns=appended_before_ns):
            self.indexed_table_of(tenant)  # staged pushes may have their entries
            table.remove(refs := table.unused(appended_before_ns=appended_before_ns))
        return len(refs)

    def forget_idle_tenants(self) -> list[str]:
        """Forget the tenants without streams, and return them.

        Tenants may come and go for years, and each remembered tenant slows down the
        periodic checks.
        """
        idle = [tenant for tenant, table in self.tables.items() if not len(table)]
        for tenant in idle:
            del self.tables[tenant]
            self.appended_ns.pop(tenant, None)
        return idle

    def heads_of(self, tenant: str) -> Iterator[tuple[int, Head]]:
        """Yield (generation number, head) of the tenant, oldest first."""
        for generation in (*self.sealed, self.open):
            head = generation.heads.get(tenant)
            if head is not None:
                yield generation.number, head

    @property
    def head_bytes(self) -> int:
        """Bytes of all heads, sealed ones included."""
        return self.open.bytes + sum(each.bytes for each in self.sealed)
