"""Store a group of pushes: admit its entries, log them, and add them to the heads.

Used on the event loop; nothing to start or stop.
"""

from dataclasses import dataclass

import numpy as np

from loki_py.base.runtime.clock import Clock
from loki_py.cluster.protocols import PatternCounter, PushResult
from loki_py.config.schema import IngesterConfig
from loki_py.errors import NotReady, Overloaded
from loki_py.ingester.admission import AdmissionRules, admit
from loki_py.ingester.cutter import Cutter
from loki_py.ingester.generation import IngesterState
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.ingester.stream_table import Refs
from loki_py.ingester.tails import Tails
from loki_py.ingester.wal.log import Log
from loki_py.ingester.wal.records import record_of
from loki_py.model.group_batch import GroupBatch, PushKind


@dataclass(slots=True, kw_only=True)
class Intake:
    """The write path of an ingester; a `cluster.protocols.EntrySink`.

    Attributes:
        patterns: None if pattern detection is turned off.
        is_open: whether pushes are accepted.
        disk_error: why the disk has no room for pushes; empty if it has.
    """

    state: IngesterState
    rules: AdmissionRules
    wal: Log
    cutter: Cutter
    tails: Tails
    patterns: PatternCounter | None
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
        if len(admitted.refs):
            await self._store(admitted.group, admitted.refs, now_ns)
            if group.kind is PushKind.LIVE:
                self._publish(admitted.group, admitted.refs)
        return admitted.result

    def seal_if_due(self, now_ns: int) -> None:
        if self.state.open.is_due(
            bytes_max=self.config.head_bytes_max,
            age_ns_max=self.config.head_age_ns_max,
            now_ns=now_ns,
        ):
            self.cutter.seal()

    async def _store(self, group: GroupBatch, refs: Refs, now_ns: int) -> None:
        """Append to the WAL and the heads in one step, and wait for the disk.

        Both appends happen before the first await, so that a generation holds exactly
        the entries of its WAL segments. If the disk fails, the entries stay in memory
        unacknowledged; a retry by the client creates duplicates, which are dropped.
        """
        durable = self.wal.append(record_of(group))
        self.state.append(group, refs, now_ns=now_ns)
        self.seal_if_due(now_ns)
        await durable

    def _publish(self, group: GroupBatch, refs: Refs) -> None:
        """Offer durable entries to tails and to pattern detection."""
        for tenant in self.tails.followed_among(group.tenants):
            part = group.tenants.index(tenant)
            own = refs[group.row_edges[part] : group.row_edges[part + 1]]
            entries = group.batch_of(part).with_streams((), own)
            self.tails.publish(
                tenant, self.state.tables[tenant], entries, np.unique(own)
            )
        if self.patterns is not None:
            self.patterns.offer(group)
