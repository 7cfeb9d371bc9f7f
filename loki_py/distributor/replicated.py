"""Send a push to the replicas of its streams, and return at quorum.

`ReplicatedSink` is an `EntrySink` over all ingesters of a ring. A push returns as soon
as the outcome of every stream is known; later responses are only counted. `stop` waits
for running calls.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

import numpy as np
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.generations import GenerationCache
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.base.runtime.tasks import Tasks
from loki_py.cluster.protocols import Discard, EntrySink, PushResult
from loki_py.distributor.busy_streams import BusyStreams
from loki_py.distributor.replication import (
    QuorumOutcome,
    QuorumTracker,
    ReplicaBatch,
    check_enough_replicas,
    route,
)
from loki_py.errors import LokiError, Overloaded, Unavailable
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet, token_of
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.lookup import ReplicaTable, Tokens

TOKENS_MAX = 100_000
"""How many streams fill one of the two dictionaries of the ring token cache."""

STOP_S_MAX = 5.0
_log = logger_of("distributor")


class WriteRing(Protocol):
    """The part of the ingester ring that pushes need."""

    def write_table(self) -> ReplicaTable: ...

    def unhealthy(self) -> Sequence[InstanceDesc]: ...


class ReplicationMetrics:
    """Counters of batches per ingester, named like Loki's."""

    def __init__(self, registry: CollectorRegistry) -> None:
        counter = Metrics(registry, "loki_distributor_ingester_").counter
        self.appends = counter(
            "appends_total", "Batches sent to each ingester.", "ingester"
        )
        self.failures = counter(
            "append_failures_total",
            "Batches that an ingester did not store, or whose outcome is unknown.",
            "ingester",
        )


class TokenCache:
    """The ring tokens of the streams that were pushed recently."""

    def __init__(self) -> None:
        self._cache = GenerationCache[tuple[str, str], int](TOKENS_MAX)

    def tokens_of(self, tenant: str, streams: Sequence[LabelSet]) -> Tokens:
        """Return the token (uint32) of each of `streams`."""
        keys = [(tenant, labels.text) for labels in streams]
        found = self._cache.find_young(keys)
        if None in found:
            self._cache.rotate_if_due()
            for at, key in enumerate(keys):
                if found[at] is not None:
                    continue
                if (token := self._cache.find(key)) is None:
                    token = token_of(tenant, streams[at])
                    self._cache.put(key, token)
                found[at] = token
        return np.array(found, np.uint32)


class ReplicatedSink:
    """Replicates pushes to the ingesters of a ring; used on one event loop.

    Args:
        client_of: returns the client for an instance.
        inflight_bytes_max: the limit on unacknowledged bytes per instance. Beyond it, a
            call fails at once, so a hanging instance costs no more memory than that.
        busy: spreads busy streams; None leaves each stream with its owners.
    """

    def __init__(
        self,
        ring: WriteRing,
        client_of: Callable[[InstanceDesc], EntrySink],
        metrics: ReplicationMetrics,
        *,
        replication_factor: int,
        inflight_bytes_max: int,
        busy: BusyStreams | None = None,
    ) -> None:
        self._ring = ring
        self._client_of = client_of
        self._metrics = metrics
        self._replication_factor = replication_factor
        self._inflight_bytes_max = inflight_bytes_max
        self._inflight_bytes: dict[str, int] = {}
        self._tokens = TokenCache()
        self._busy = busy
        self._sends = Tasks()

    async def start(self) -> None:
        """Do nothing: there is nothing to start."""

    async def stop(self) -> None:
        """Wait for running calls, for a limited time."""
        if self._sends:
            await asyncio.wait(self._sends, timeout=STOP_S_MAX)

    async def push(self, tenant: str, batch: EntryBatch) -> PushResult:
        """Store the batch with a quorum of replicas of every stream.

        Returns as soon as the outcome is known, without waiting for further responses.

        Raises: QuorumNotReached.
        """
        table = self._ring.write_table()
        tokens = self._tokens.tokens_of(tenant, batch.streams)
        if self._busy is not None and len(table.instances) > self._replication_factor:
            tokens = self._busy.tokens_of(tenant, batch, tokens)
        routes = route(batch, tokens, table)
        check_enough_replicas(
            routes,
            replication_factor=self._replication_factor,
            unhealthy=self._ring.unhealthy(),
        )
        tracker = QuorumTracker(routes, self._replication_factor)
        decided = asyncio.Event()
        discards: list[Discard] = []

        async def send(part: ReplicaBatch) -> None:
            self._metrics.appends.labels(part.instance.instance_id).inc()
            try:
                response = await self._send_part(tenant, part)
            except LokiError as error:
                self._metrics.failures.labels(part.instance.instance_id).inc()
                tracker.fail(part, error)
            else:
                discards.extend(response.discards)
                tracker.ack(part, response.rejected)
            if tracker.outcome is not QuorumOutcome.PENDING:
                decided.set()

        for part in routes.parts:
            self._sends.start(send(part))
        if tracker.outcome is QuorumOutcome.PENDING:
            await decided.wait()
        if tracker.outcome is QuorumOutcome.LOST:
            raise tracker.error()
        return _response_of(tracker.refusals, discards)

    async def _send_part(self, tenant: str, part: ReplicaBatch) -> PushResult:
        name = part.instance.instance_id
        size_bytes = part.batch.total_line_bytes() + 12 * len(part.batch)
        inflight = self._inflight_bytes.get(name, 0)
        if inflight and inflight + size_bytes > self._inflight_bytes_max:
            raise Overloaded(
                f"ingester {name} has {inflight} bytes in flight, and {size_bytes} "
                f"more arrived; limit is {self._inflight_bytes_max}"
            )
        self._inflight_bytes[name] = inflight + size_bytes
        try:
            return await self._client_of(part.instance).push(tenant, part.batch)
        except LokiError:
            raise
        except Exception as error:
            _log.exception("push to an ingester failed unexpectedly", ingester=name)
            raise Unavailable(repr(error)) from error
        finally:
            left = self._inflight_bytes[name] - size_bytes
            if left:
                self._inflight_bytes[name] = left
            else:
                del self._inflight_bytes[name]


def _response_of(
    refusals: Mapping[int, LokiError], discards: list[Discard]
) -> PushResult:
    """Build the result of a push; refusals by a minority of replicas are ignored."""
    # Replicas report the same entries, so keep the largest count per stream and reason.
    largest = {
        (each.stream, each.reason): each
        for each in sorted(discards, key=lambda each: each.entries_count)
        if each.stream in refusals or (each.stream < 0 and refusals)
    }
    return PushResult(refusals, tuple(largest.values()))
