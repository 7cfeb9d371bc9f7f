"""Accept pushes: decode, validate, detect levels, rate limit, send to the ingester.

Every push takes the same steps. It is decoded and prepared with the other pushes of its
group (`groups`, `group_work`), rate limited on its own, and stored together with them
(`writes`). A large push is prepared and stored alone, in parts.

Owns threads; nothing to start or stop.
"""

import asyncio
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lru import Lru
from loki_py.base.runtime.scheduler import FairThreadPool
from loki_py.base.runtime.tasks import Tasks, settle
from loki_py.cluster.protocols import STORED, TOO_FAR_BEHIND, Discard, PushResult
from loki_py.config.limits import Limits, Overrides
from loki_py.config.schema import GROUP_WAIT_NS_MAX
from loki_py.config.units import NS_PER_S
from loki_py.distributor import refusals
from loki_py.distributor.group_work import (
    GroupWork,
    QueuedPush,
    RawBody,
    TooLargeForGroup,
)
from loki_py.distributor.groups import (
    ENOUGH_BYTES,
    INLINE_BYTES_MAX,
    PushGroups,
    Waiting,
)
from loki_py.distributor.metrics import FORMAT, DistributorMetrics
from loki_py.distributor.preparation import Preparation, Prepared, is_large, parts_of
from loki_py.distributor.rate_limits import (
    REMEMBERED_NS,
    TENANTS_MAX,
    BodyKey,
    Charge,
    Rates,
)
from loki_py.distributor.refusals import Refusals
from loki_py.distributor.sender import NO_ORIGIN, Origin, Sender
from loki_py.distributor.streams import under_policy
from loki_py.distributor.writes import Stored, StoreGroup, store_pushes
from loki_py.errors import (
    IngestionRateExceeded,
    RequestRejected,
    Unavailable,
)
from loki_py.model.batch import EntryBatch
from loki_py.model.joined_batch import JoinedBatch

LARGE_THREADS = 2
"""How many tenants can have a large push prepared at the same time."""


class Distributor:
    """The single entry point for pushes of all protocols.

    Not thread-safe: pushes run on one event loop.
    """

    def __init__(
        self,
        store_group: StoreGroup,
        *,
        overrides: Overrides,
        metrics: DistributorMetrics,
        clock: Clock,
        rates: Rates | None = None,
        group_wait_ns_max: int = GROUP_WAIT_NS_MAX,
    ) -> None:
        self._overrides = overrides
        self._metrics = metrics
        self._clock = clock
        wait_s_max = group_wait_ns_max / NS_PER_S
        self._groups = PushGroups[QueuedPush, Prepared, Stored](
            GroupWork().run, self._store, wait_s_max=wait_s_max
        )
        self._large = FairThreadPool(LARGE_THREADS, each_max=1, name="large-pushes")
        self._store_group, self._writes = store_group, Tasks()
        self._rates = rates or Rates(overrides, clock.monotonic_ns)
        self._limited_until_ns = Lru[int](TENANTS_MAX)

    async def push(
        self,
        tenant: str,
        source: RawBody | EntryBatch,
        *,
        push_format: str = FORMAT,
        policy: str = "",
        origin: Origin = NO_ORIGIN,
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
        began_ns = self._clock.monotonic_ns()
        limits = self._overrides.limits_of(tenant)
        if policy:
            limits = under_policy(limits, policy)
        sender = Sender(tenant, push_format, limits.retention_period_ns, origin)
        was_limited = began_ns < (self._limited_until_ns.get(tenant) or began_ns)
        if was_limited and not isinstance(source, EntryBatch):
            await self._check_retry(sender, source.key)
        push = QueuedPush(sender, source, limits, self._clock.now_ns())
        parts, results = [], []
        for part, result in await self._stored(push):
            parts.append(part)
            if result.rejected:
                self._count_rejected(sender, part, result)
                results.append((part, result))
        is_refused = results or any(part.refusals for part in parts)
        if is_refused and (error := _error_of(parts, results)):
            raise error
        latency_ns = limits.simulated_push_latency_ns
        if latency_ns:  # a testing aid: the entries are stored, only the reply waits
            took_ns = self._clock.monotonic_ns() - began_ns
            await asyncio.sleep(max(latency_ns - took_ns, 0) / NS_PER_S)

    async def _check_retry(self, sender: Sender, key: BodyKey) -> None:
        """Refuse a body before it is decoded, if it is known to exceed the rate."""
        try:
            await self._rates.check_body(sender.tenant, key)
        except IngestionRateExceeded as error:
            self._count_limited(sender, error)
            raise

    async def _stored(self, push: QueuedPush) -> list[Stored]:
        """Store a push with its group, or a large one in several parts."""
        source = push.source
        if not isinstance(source, EntryBatch):
            size_bytes = source.size_bytes(INLINE_BYTES_MAX)
        elif is_large(source):
            return await self._stored_in_parts(push, source)
        else:
            size_bytes = source.held_bytes
        try:
            return [await self._groups.submit(push.sender.tenant, push, size_bytes)]
        except TooLargeForGroup as large:
            # Its traceback is in a reference cycle with the bodies of the group.
            batch = large.with_traceback(None).batch
        assert not isinstance(source, EntryBatch)
        batch = batch or await source.decoded_separately()
        source.reserve(batch.held_bytes)
        return await self._stored_in_parts(push, batch)

    def _store(
        self, pushes: Sequence[Waiting[QueuedPush, Stored]], parts: Sequence[Prepared]
    ) -> "asyncio.Task[None] | None":
        """Store the pushes of one batch that pass the rate limit; see `PushGroups`."""
        charged, size_bytes = [], 0
        for waiting, part in zip(pushes, parts, strict=True):
            if waiting.done.cancelled():
                continue
            try:
                charge = self._counted(waiting.push, [part])
            except Exception as error:  # noqa: BLE001  # re-raised by the waiting push
                settle(waiting.done, error)
                continue
            if charge:
                charged.append((charge, part, waiting))
                size_bytes += part.size_bytes
            else:
                settle(waiting.done, (part, STORED))
        if not charged:
            return None
        storing = self._writes.start(self._store_within_rates(charged))
        return storing if size_bytes < ENOUGH_BYTES * len(charged) else None

    async def _store_within_rates(
        self, charged: Sequence[tuple[Charge, Prepared, Waiting[QueuedPush, Stored]]]
    ) -> None:
        try:
            errors = await self._rates.take([charge for charge, _, _ in charged])
            for position, refusal in errors.items():
                _, part, waiting = charged[position]
                self._count_limited(waiting.push.sender, refusal, part)
                settle(waiting.done, refusal)
        except Exception as error:  # noqa: BLE001  # re-raised by the waiting pushes
            for _, _, waiting in charged:
                if not waiting.done.done():
                    waiting.done.set_exception(error)
        if accepted := [(part, w.done) for _, part, w in charged if not w.done.done()]:
            await store_pushes(self._store_group, accepted)

    async def _stored_in_parts(
        self, push: QueuedPush, batch: EntryBatch
    ) -> list[Stored]:
        parts = await self._prepared_in_parts(push.sender.tenant, batch, push.limits)
        if charge := self._counted(push, parts):
            first = next(part for part in parts if part.entries_count)
            await self.take_from_rate(push.sender, charge, first)
        stored: list[Stored] = []
        for part in parts:
            result = STORED
            if part.entries_count:
                done: asyncio.Future[Stored] = asyncio.Future()
                self._writes.start(store_pushes(self._store_group, [(part, done)]))
                _, result = await done
            stored.append((part, result))
            if not all(
                isinstance(e, RequestRejected) for e in result.rejected.values()
            ):
                break  # the client will send all of it again
        return stored

    async def _prepared_in_parts(
        self, tenant: str, batch: EntryBatch, limits: Limits
    ) -> list[Prepared]:
        prepare, thread = Preparation().prepare, self._large.of(tenant)
        parts, accepted_bytes = [], 0
        for part in parts_of(batch, limits):
            if accepted_bytes > limits.ingestion_burst_bytes:  # all will be refused
                parts.append(Prepared.unchecked(part))
                continue
            preparing = thread.submit(
                prepare, JoinedBatch.of(part), [tenant], limits, self._clock.now_ns()
            )
            prepared = await asyncio.wrap_future(preparing)
            parts += prepared
            accepted_bytes += parts[-1].size_bytes
        return parts

    def _counted(self, push: QueuedPush, parts: Sequence[Prepared]) -> Charge | None:
        """Count a push in metrics; return its charge, unless it has no valid entry."""
        sender, source = push.sender, push.source
        key = None if isinstance(source, EntryBatch) else source.key
        streams_count = entries_count = size_bytes = 0
        discards: list[tuple[Discard, str]] = []
        for part in parts:
            self._metrics.received(sender, part.received)
            self._metrics.truncated(sender.tenant, part.truncated_count)
            if part.refusals:
                discards += part.refusals.discards
            if count := part.entries_count:
                streams_count = streams_count or part.streams_count
                entries_count += count
                size_bytes += part.size_bytes
        if discards:
            self._metrics.discarded(sender, discards)
        if not entries_count:
            return None
        return Charge(sender.tenant, entries_count, size_bytes, streams_count, key)

    async def take_from_rate(
        self, sender: Sender, charge: Charge, first: Prepared | None = None
    ) -> None:
        """Apply the rate limit to a push; count and raise IngestionRateExceeded.

        Args:
            first: the first part of the push, if it was decoded.
        """
        if errors := await self._rates.take([charge]):
            self._count_limited(sender, errors[0], first)
            raise errors.pop(0)

    def _count_limited(
        self,
        sender: Sender,
        error: IngestionRateExceeded,
        first: Prepared | None = None,
    ) -> None:
        until_ns = self._clock.monotonic_ns() + REMEMBERED_NS
        self._limited_until_ns.put(sender.tenant, until_ns)
        limited = Discard(
            refusals.RATE_LIMITED,
            entries_count=error.entries_count,
            bytes=error.size_bytes,
            example=first.busiest_stream() if first else "",
        )
        self._metrics.discarded(sender, [(limited, "")])

    def _count_rejected(
        self, sender: Sender, part: Prepared, result: PushResult
    ) -> None:
        """Count the discards; raise a server error, because the client can retry it."""
        streams = part.joined.batch.streams
        named = (replace(d, example=streams[d.stream].text) for d in result.discards)
        self._metrics.discarded(sender, [(each, "") for each in named])
        for error in result.rejected.values():
            if not isinstance(error, RequestRejected):
                raise (
                    error if isinstance(error, Unavailable) else Unavailable(str(error))
                )


def _error_of(
    parts: Sequence[Prepared], results: Sequence[tuple[Prepared, PushResult]]
) -> RequestRejected | None:
    """Return the error for what we and the ingesters refused of a push.

    The ingesters' messages take precedence, and among them an exceeded limit (429).
    """
    own, theirs, late = Refusals(), Refusals(), Counter[str]()
    for part in parts:
        own.add(part.refusals or Refusals())
    rejected = [error for _, result in results for error in result.rejected.values()]
    status = max(
        (e.status for e in rejected if isinstance(e, RequestRejected)), default=0
    )
    for each in rejected:
        theirs.say(str(each), status=status)
    for part, result in results:
        for discard in result.discards:
            theirs.discards.append((discard, ""))
            if discard.reason == TOO_FAR_BEHIND:
                labels = part.joined.batch.streams[discard.stream]
                late[labels.text] += discard.entries_count
    if error := theirs.error() or own.error():
        sent_count = sum(part.entries_count for part in parts)
        error.entries_refused = own.entries_count + theirs.entries_count
        error.entries_stored = max(sent_count - theirs.entries_count, 0)
        error.reasons = frozenset(d.reason for d, _ in own.discards + theirs.discards)
        error.late_streams = tuple(late.items())
    return error
