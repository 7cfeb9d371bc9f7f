"""What an ingester holds in memory: generations of heads.

A generation has its own WAL segments and becomes one block file. All heads of all
tenants belong to the open generation. When it is sealed, the next one starts with a new
WAL segment; once its block file is durable, its WAL segments are deleted. Changed on
the event loop only. Pure.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field

from loki_py.ingester.head import Head, PushRuns
from loki_py.ingester.stream_table import TenantStreams
from loki_py.model.batch import EntryBatch
from loki_py.model.segment_refs import SegmentRef

SEALED_MAX = 2
"""When this many sealed generations are waiting to be cut, pushes have to wait."""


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
        bytes: the total size of the heads.
        file_id: the id of its block file, chosen at the first cut. A repeated cut thus
            overwrites any file that a failed one has left.
    """

    number: int
    segments: list[SegmentRef] = field(default_factory=list)
    partial_segments: list[SegmentRef] = field(default_factory=list)
    created_ns: int = 0
    heads: dict[str, Head] = field(default_factory=dict)
    bytes: int = 0
    file_id: str = ""

    def append(
        self,
        tenant: str,
        batch: EntryBatch,
        runs: PushRuns,
        table: TenantStreams,
        *,
        now_ns: int,
    ) -> None:
        """Add a push's accepted rows; their `stream` column holds refs of `table`."""
        head = self.heads.get(tenant)
        if head is None:
            head = self.heads[tenant] = Head()
        if not self.created_ns:
            self.created_ns = now_ns
        before = head.bytes
        head.append(batch, runs, table)
        self.bytes += head.bytes - before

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
        tables: the streams of each tenant.
        appended_ns: wall clock at each tenant's last append.
        open: the generation that takes appends.
        sealed: generations that wait for their cut, oldest first.
    """

    tables: dict[str, TenantStreams] = field(default_factory=dict)
    appended_ns: dict[str, int] = field(default_factory=dict)
    open: Generation = field(default_factory=lambda: Generation(1))
    sealed: list[Generation] = field(default_factory=list)

    def table_of(self, tenant: str) -> TenantStreams:
        """Return the tenant's streams, an empty table for a new tenant."""
        table = self.tables.get(tenant)
        if table is None:
            table = self.tables[tenant] = TenantStreams()
        return table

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
