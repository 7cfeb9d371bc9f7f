"""Store a group of pushes: admit its entries, log them, and add them to the heads.

Used on the event loop; nothing to start or stop.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import Protocol

from loki_py.base.runtime.clock import Clock
from loki_py.cluster.protocols import PushResult
from loki_py.config.schema import IngesterConfig
from loki_py.errors import NotReady, Overloaded, Unavailable
from loki_py.ingester.admission import AdmissionRules, admit
from loki_py.ingester.blocks.cutter import Cutter
from loki_py.ingester.head.generation import IngesterState
from loki_py.ingester.head.stream_table import Refs
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.ingester.stagger import staggered
from loki_py.ingester.tails import Tails
from loki_py.ingester.wal.log import Log
from loki_py.ingester.wal.records import record_of
from loki_py.model.group_batch import GroupBatch, PushKind

UNCLAIMED = "neither etcd nor the object store responds, so no new claim can be made"


class Claimant(Protocol):
    """Tells queriers whose entries this ingester may hold; see `holders.claims`."""

    async def cover(self, oldest_ns: Mapping[str, int]) -> Collection[str]:
        """Claim stored entries, given each tenant's oldest timestamp.

        Returns the tenants for which that failed. Their entries must not be
        acknowledged.
        """
        ...

    def note_flush(self, tenant: str) -> None: ...


@dataclass(slots=True, kw_only=True)
class Intake:
    """The write path of an ingester.

    Attributes:
        claims: None outside a cluster.
        is_open: whether pushes are accepted.
        disk_error: why the disk has no room for pushes; empty if it has.
    """

    instance_id: str
    state: IngesterState
    rules: AdmissionRules
    wal: Log
    cutter: Cutter
    tails: Tails
    claims: Claimant | None
    config: IngesterConfig
    metrics: IngesterMetrics
    clock: Clock
    is_open: bool = False
    disk_error: str = ""

    async def push(self, group: GroupBatch) -> PushResult:
        if self.disk_error:
            raise Overloaded(self.disk_error)
        await self.cutter.room()
        if not self.is_open:  # the final flush may have begun during the wait
            raise NotReady("Ingester is shutting down")
        self.wal.check()
        now_ns = self.clock.now_ns()
        admitted = admit(group, self.state, self.rules, now_ns=now_ns)
        for tenant, count in admitted.created.items():
            self.metrics.streams_created.labels(tenant).inc(count)
        if not len(admitted.refs):
            return admitted.result
        oldest_ns = await self._append(admitted.group, admitted.refs, now_ns)
        unclaimed = await self.claims.cover(oldest_ns) if self.claims else ()
        if group.kind is PushKind.LIVE:
            self.tails.publish(admitted.group)
        return _failing(unclaimed, group, admitted.result)

    def seal_if_due(self, now_ns: int) -> None:
        generation = self.state.open
        limits = self.config.head_bytes_max, self.config.head_age_ns_max
        bytes_max, age_ns_max = (
            staggered(limit, self.instance_id, generation.number) for limit in limits
        )
        if generation.is_due(bytes_max=bytes_max, age_ns_max=age_ns_max, now_ns=now_ns):
            self.cutter.seal()

    async def _append(
        self, group: GroupBatch, refs: Refs, now_ns: int
    ) -> Mapping[str, int]:
        """Append to the WAL and the heads in one step, and wait for the disk.

        Both appends happen before the first await, so that a generation holds exactly
        the entries of its WAL segments. If the disk fails, the entries stay in memory
        unacknowledged; a retry by the client creates duplicates, which are dropped.

        Returns the oldest timestamp of each tenant.
        """
        durable = self.wal.append(record_of(group))
        oldest_ns = self.state.append(group, refs, now_ns=now_ns)
        self.seal_if_due(now_ns)
        await durable
        return oldest_ns


def _failing(
    unclaimed: Collection[str], group: GroupBatch, result: PushResult
) -> PushResult:
    """Return the result with a failure for all streams of the unclaimed tenants."""
    if not unclaimed:
        return result
    failed = [
        stream
        for tenant, start, end in group.stream_spans()
        if tenant in unclaimed
        for stream in range(start, end)
    ]
    errors = dict.fromkeys(failed, Unavailable(UNCLAIMED))
    return replace(result, rejected={**result.rejected, **errors})
