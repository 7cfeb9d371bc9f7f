"""Accept pushes: decode, validate, detect levels, rate limit, send to the ingester.

Every push takes the same steps. It is decoded and prepared with the other pushes of its
group (`groups`, `group_work`), rate limited on its own, and stored together with the
pushes of the same tenant (`writes`). A large push is prepared and stored in parts.
Nothing to start or stop.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Collection, Sequence

from loki_py.base.runtime.clock import Clock
from loki_py.cluster.protocols import TOO_FAR_BEHIND, Discard, EntrySink
from loki_py.config.limits import Limits, Overrides
from loki_py.config.schema import GROUP_WAIT_NS_MAX
from loki_py.config.units import NS_PER_S
from loki_py.distributor import refusals
from loki_py.distributor.group_work import GroupWork, PushOutcome, QueuedPush, RawBody
from loki_py.distributor.groups import PushGroups
from loki_py.distributor.metrics import FORMAT, DistributorMetrics, Sender
from loki_py.distributor.preparation import Prepared, is_large_and_unsplit, parts_of
from loki_py.distributor.rate_limits import BodyKey, RateLimiter
from loki_py.distributor.refusals import Refusals
from loki_py.distributor.streams import under_policy
from loki_py.distributor.writes import GroupedWrites
from loki_py.errors import (
    IngestionRateExceeded,
    LokiError,
    RequestRejected,
    Unavailable,
)
from loki_py.model.batch import EntryBatch


class Distributor:
    """The single entry point for pushes of all protocols.

    Not thread-safe: pushes run on one event loop.
    """

    def __init__(
        self,
        ingester: EntrySink,
        *,
        overrides: Overrides,
        metrics: DistributorMetrics,
        clock: Clock,
        group_wait_ns_max: int = GROUP_WAIT_NS_MAX,
    ) -> None:
        self._overrides = overrides
        self._metrics = metrics
        self._clock = clock
        wait_s_max = group_wait_ns_max / NS_PER_S
        self._groups = PushGroups(GroupWork().run, wait_s_max=wait_s_max)
        # For large pushes that cannot be split, so that they do not delay others.
        self._unsplit = PushGroups(GroupWork().run)
        self._writes = GroupedWrites(ingester)
        self.rate_limiter = RateLimiter()
        self.pushes_count = 0

    async def push(
        self,
        tenant: str,
        source: RawBody | EntryBatch,
        *,
        push_format: str = FORMAT,
        policy: str = "",
    ) -> None:
        """Store the entries of one request; return once all of them are durable.

        Args:
            tenant: a valid tenant id.
            source: the request's body, or the entries if they are decoded already.
            push_format: the protocol, as metrics name it.
            policy: the ingestion policy of all its streams, if the client named one.

        Raises:
            RequestRejected: some or all entries were refused. The valid entries may be
                durable anyway: that is Loki's partial success, and sending them again
                is harmless.
            Unavailable: the outcome is unknown; the client should try again.
        """
        self.pushes_count += 1
        began_ns = self._clock.monotonic_ns()
        limits = self._overrides.limits_of(tenant)
        if policy:
            limits = under_policy(limits, policy)
        sender = Sender(tenant, push_format, limits.retention_period_ns)
        key = None if isinstance(source, EntryBatch) else source.key
        if key is not None:
            self._check_retry(sender, limits, key)
        with self._groups.in_progress():
            parts = await self._prepared(tenant, source, limits)
            refused = self._counted(sender, parts)
            accepted = [part for part in parts if part.entries_count]
            if accepted:
                entries_count = sum(part.entries_count for part in accepted)
                size_bytes = sum(part.size_bytes for part in accepted)
                self.take_from_rate(sender, limits, entries_count, size_bytes, key)
            await self._store(sender, accepted, refused)
        latency_ns = limits.simulated_push_latency_ns
        if latency_ns:  # a testing aid: the entries are stored, only the reply waits
            took_ns = self._clock.monotonic_ns() - began_ns
            await asyncio.sleep(max(latency_ns - took_ns, 0) / NS_PER_S)

    def _check_retry(self, sender: Sender, limits: Limits, key: BodyKey) -> None:
        """Refuse a body before it is decoded, if it is known to exceed the rate."""
        now_ns = self._clock.monotonic_ns()
        try:
            self.rate_limiter.check_body(sender.tenant, limits, key, now_ns=now_ns)
        except IngestionRateExceeded as error:
            self._count_limited(sender, error)
            raise

    async def _prepared(
        self, tenant: str, source: RawBody | EntryBatch, limits: Limits
    ) -> list[Prepared]:
        """Decode and prepare a push; a large push is returned in several parts."""

        def in_group(
            part: RawBody | EntryBatch, size_bytes: int
        ) -> Awaitable[PushOutcome]:
            push = QueuedPush(tenant, part, limits, self._clock.now_ns())
            if not isinstance(part, EntryBatch):
                return self._groups.submit(tenant, push, size_bytes, idle_s=part.idle_s)
            groups = (
                self._unsplit if is_large_and_unsplit(part, limits) else self._groups
            )
            return groups.submit(tenant, push, size_bytes)

        if not isinstance(source, EntryBatch):
            result, body_bytes = await in_group(source, source.key.length)
            if isinstance(result, Exception):
                raise result
            source.reserve(body_bytes)
            if isinstance(result, Prepared):
                return [result]
            batch = await source.decoded_separately() if result is None else result
            source.reserve(batch.held_bytes)
            source = batch
        parts, accepted_bytes = [], 0
        for part in parts_of(source, limits):
            if accepted_bytes > limits.ingestion_burst_bytes:  # all will be refused
                parts.append(Prepared.unchecked(part))
                continue
            result, _ = await in_group(part, part.held_bytes)
            if isinstance(result, Exception):
                raise result
            assert isinstance(result, Prepared)
            parts.append(result)
            accepted_bytes += result.size_bytes
        return parts

    def _counted(self, sender: Sender, parts: Sequence[Prepared]) -> Refusals:
        """Count received, truncated and refused entries; return the refusals."""
        refused = Refusals()
        for part in parts:
            self._metrics.received(sender, part.received)
            self._metrics.truncated(sender.tenant, part.truncated_count)
            if part.refusals is not None:
                refused.add(part.refusals)
        for discard, policy in refused.discards:
            self._metrics.discarded(sender, discard, policy)
        return refused

    def take_from_rate(
        self,
        sender: Sender,
        limits: Limits,
        entries_count: int,
        size_bytes: int,
        key: BodyKey | None = None,
    ) -> None:
        """Apply the rate limit to a push; count and raise IngestionRateExceeded."""
        now_ns = self._clock.monotonic_ns()
        try:
            self.rate_limiter.take(
                sender.tenant,
                limits,
                entries_count=entries_count,
                size_bytes=size_bytes,
                now_ns=now_ns,
            )
        except IngestionRateExceeded as error:
            self._count_limited(sender, error)
            if key is not None:
                self.rate_limiter.note_refused(sender.tenant, key, error, now_ns=now_ns)
            raise

    def _count_limited(self, sender: Sender, error: IngestionRateExceeded) -> None:
        limited = Discard(refusals.RATE_LIMITED, error.entries_count, error.size_bytes)
        self._metrics.discarded(sender, limited)

    async def _store(
        self, sender: Sender, parts: Sequence[Prepared], refused: Refusals
    ) -> None:
        """Send the accepted entries to the ingester.

        Raises: RequestRejected if we or the ingester refused any entry; Unavailable.
        """
        stored = refused_by_ingester = 0
        rejected: list[LokiError] = []
        late: Counter[str] = Counter()
        reasons = {discard.reason for discard, _ in refused.discards}
        for part in parts:
            errors, discards, streams = await self._writes.store(sender.tenant, part)
            stored += part.entries_count
            for discard in discards:
                self._metrics.discarded(sender, discard)
                refused_by_ingester += discard.entries_count
                reasons.add(discard.reason)
                if discard.reason == TOO_FAR_BEHIND and discard.stream >= 0:
                    late[streams[discard.stream].text] += discard.entries_count
            rejected += errors
        error = _aggregated(rejected) if rejected else refused.error()
        if isinstance(error, RequestRejected):
            error.entries_refused = refused.entries_count + refused_by_ingester
            error.entries_stored = max(stored - refused_by_ingester, 0)
            error.reasons = frozenset(reasons)
            error.late_streams = tuple(late.items())
        if error is not None:
            raise error


def _aggregated(rejected: Collection[LokiError]) -> LokiError:
    """Return one error for the streams that an ingester refused.

    A server error takes precedence, because the client can retry it. Among client
    errors, an exceeded limit (429) takes precedence over permanent errors.
    """
    for error in rejected:
        if not isinstance(error, RequestRejected):
            return error if isinstance(error, Unavailable) else Unavailable(str(error))
    errors = [e for e in rejected if isinstance(e, RequestRejected)]
    found = Refusals()
    status = max(error.status for error in errors)
    for error in errors:
        found.say(str(error), status=status)
    combined = found.error()
    assert combined is not None
    return combined
