"""Send a group to the replicas of its streams, and return at quorum.

`ReplicatedSink` is an `EntrySink` over all ingesters of a ring. A push returns as soon
as the outcome of every stream is known; later responses are only counted. `stop` waits
for running calls.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import cache
from typing import Protocol

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.base.runtime.tasks import Tasks, settle
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.protocols import EntrySink, OnDecided, PushResult
from loki_py.config.grpc_schema import IngesterClientConfig
from loki_py.distributor.quorum import QuorumTracker, too_few_replicas
from loki_py.distributor.routing import Router, Routes
from loki_py.distributor.stream_sets import StreamSet, mask_of, set_of_range
from loki_py.errors import LokiError, Overloaded, Unavailable
from loki_py.model.group_batch import GroupBatch, PushKind
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.lookup import ReplicaTable, quorum_of
from loki_py.wire.group_messages import encode_group

BEHIND_SHARE = 0.5
"""An ingester is *behind* if a live push has waited for this share of its deadline.

Streams whose quorum needs such an ingester are refused at once, and not sent. They
would probably time out, after adding to its backlog.
"""

STOP_S_MAX = 5.0
_log = logger_of("distributor")


class WriteRing(Protocol):
    """The part of the ingester ring that pushes need."""

    def write_table(self) -> ReplicaTable: ...

    def unhealthy(self) -> Sequence[InstanceDesc]: ...


class _Replication:
    """One group on its way to its replicas.

    Attributes:
        done: completes when all streams are decided.
    """

    def __init__(
        self, group: GroupBatch, ring: ReplicaTable, on_decided: OnDecided | None
    ) -> None:
        count = len(group.rows.streams)
        self.group = group
        self._on_decided = on_decided
        self.done: asyncio.Future[PushResult] = asyncio.Future()
        self.tracker = QuorumTracker(
            count,
            replicas_count=ring.replicas_count,
            replication_factor=ring.replication_factor,
        )
        self._tenants = {t: set_of_range(a, b) for t, a, b in group.stream_spans()}
        self._unreported = set_of_range(0, count)
        self._selections: dict[StreamSet, tuple[GroupBatch, Sequence[int]]] = {
            self._unreported: (group, range(count))
        }

    def selection_of(self, streams: StreamSet) -> tuple[GroupBatch, Sequence[int]]:
        """Return the rows of some streams, and the positions of these streams.

        Replicas with the same streams get the same object, so it is encoded once.
        """
        if streams not in self._selections:
            rows = self.group.rows
            is_kept = mask_of(streams, len(rows.streams)).take(rows.stream)
            self._selections[streams] = self.group.filter(is_kept)
        return self._selections[streams]

    def report(self) -> None:
        """Report the tenants whose streams have all been decided."""
        new = self.tracker.decided & self._unreported
        if self.done.done():
            return
        if new == self._unreported:
            settle(self.done, self.tracker.result_of(self._tenants.values()))
        elif new and self._on_decided is not None:
            ready = {t: own for t, own in self._tenants.items() if own & new == own}
            self._unreported -= sum(ready.values())
            self._on_decided(ready, self.tracker.result_of(ready.values()))


class _Backlog:
    """The unacknowledged pushes to one process of an ingester.

    Attributes:
        sent_s: when each live push was sent, oldest first.
    """

    def __init__(self) -> None:
        self.bytes = 0
        self.sent_s: dict[_Replication, float] = {}

    def note_response(self, replication: _Replication) -> None:
        """Forget earlier pushes too: if they still wait, it is not in a queue."""
        while replication in self.sent_s:
            del self.sent_s[next(iter(self.sent_s))]


def _process_of(instance: InstanceDesc) -> tuple[str, int]:
    """Calls to a machine that lost power hang, but must not hold up its restart."""
    return instance.instance_id, instance.started_ns


class ReplicatedSink:
    """Replicates groups to the ingesters of a ring; used on one event loop."""

    def __init__(
        self,
        ring: WriteRing,
        router: Router,
        client_of: Callable[[InstanceDesc], EntrySink],
        config: IngesterClientConfig,
        registry: CollectorRegistry,
    ) -> None:
        self._ring = ring
        self._router = router
        self._client_of = client_of
        self._inflight_bytes_max = config.inflight_bytes_max
        self._behind_s = BEHIND_SHARE * config.call_ns_max / NS_PER_S
        self._backlogs: dict[tuple[str, int], _Backlog] = {}
        self._sends = Tasks()
        counter = Metrics(registry, "loki_distributor_ingester_").counter
        appends = counter("appends_total", "Batches sent to each ingester.", "ingester")
        self._appends_of = cache(appends.labels)
        self._failures = counter(
            "append_failures_total",
            "Batches that an ingester did not store, or whose outcome is unknown.",
            "ingester",
        )

    async def start(self) -> None:
        """Do nothing: there is nothing to start."""

    async def stop(self) -> None:
        """Wait for running calls, for a limited time."""
        if self._sends:
            await asyncio.wait(self._sends, timeout=STOP_S_MAX)

    async def push(
        self, group: GroupBatch, on_decided: OnDecided | None = None
    ) -> PushResult:
        """Store the group with a quorum of replicas of every stream.

        A stream without a quorum is rejected with an `Unavailable`.

        Raises: QuorumNotReached if the whole ring has too few instances.
        """
        ring = self._ring.write_table()
        if ring.replicas_count < quorum_of(ring.replication_factor):
            raise too_few_replicas(
                ring.replicas_count,
                replication_factor=ring.replication_factor,
                unhealthy=self._ring.unhealthy(),
            )
        routes = self._router.route(group, ring)
        replication = _Replication(routes.group, ring, on_decided)
        self._shed(routes, replication.tracker)
        for name, streams in routes.streams.items():
            if wanted := streams & ~replication.tracker.decided:
                self._sends.start(
                    self._send(replication, routes.instances[name], wanted)
                )
        replication.report()
        return await replication.done

    def _shed(self, routes: Routes, tracker: QuorumTracker) -> None:
        """Fail the streams whose quorum needs an ingester that is behind."""
        since_s = asyncio.get_running_loop().time() - self._behind_s
        behind = {
            name: streams
            for name, streams in routes.streams.items()
            if (backlog := self._backlogs.get(_process_of(routes.instances[name])))
            and next(iter(backlog.sent_s.values()), since_s) < since_s
        }
        if behind and (lost := tracker.lost_without(behind.values())):
            error = Overloaded(f"earlier pushes have waited for {self._behind_s:g} s")
            for name, streams in behind.items():
                tracker.fail(name, streams & lost, error)

    async def _send(
        self, replication: _Replication, instance: InstanceDesc, streams: StreamSet
    ) -> None:
        name = instance.instance_id
        self._appends_of(name).inc()
        try:
            result = await self._call(replication, instance, streams)
        except Exception as error:  # noqa: BLE001  # it fails only this replica
            self._failures.labels(name).inc()
            if not isinstance(error, LokiError):
                _log.exception("push to an ingester failed unexpectedly", ingester=name)
                error = Unavailable(repr(error))
            replication.tracker.fail(name, streams, error)
        else:
            replication.tracker.ack(name, streams, result)
        replication.report()

    async def _call(
        self, replication: _Replication, instance: InstanceDesc, streams: StreamSet
    ) -> PushResult:
        """Call one ingester, unless its backlog would take too much memory."""
        name = instance.instance_id
        group, positions = replication.selection_of(streams)
        size_bytes = sum(map(len, encode_group(group)))
        process = _process_of(instance)
        backlog = self._backlogs.get(process) or _Backlog()
        if backlog.bytes and backlog.bytes + size_bytes > self._inflight_bytes_max:
            raise Overloaded(
                f"ingester {name} has {backlog.bytes} bytes in flight, and "
                f"{size_bytes} more arrived; limit is {self._inflight_bytes_max}"
            )
        self._backlogs[process] = backlog
        backlog.bytes += size_bytes
        if group.kind is PushKind.LIVE:  # a backfill may wait for its tenant's flush
            backlog.sent_s[replication] = asyncio.get_running_loop().time()
        try:
            result = await self._client_of(instance).push(group)
            backlog.note_response(replication)
            return result.renumbered(positions)
        finally:
            backlog.sent_s.pop(replication, None)
            backlog.bytes -= size_bytes
            if not backlog.bytes:
                del self._backlogs[process]
