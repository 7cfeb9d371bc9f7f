"""Accept pushes: validate them, limit their rate, and replicate them to a quorum.

`Distributor._ingest` has these steps. Small pushes take them together, as a group. A
large push takes them alone, in parts.

Owns threads; nothing to start or stop.
"""

import asyncio
from collections.abc import Awaitable, Sequence
from itertools import chain, filterfalse
from typing import NoReturn

from loki_py.base.encoding.expansion import ENTRY_BYTES
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lru import Lru
from loki_py.base.runtime.tasks import Tasks
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.protocols import Discard, EntrySink
from loki_py.config.limits import Overrides
from loki_py.config.schema import GROUP_WAIT_NS_MAX
from loki_py.distributor import refusals
from loki_py.distributor.group_work import Push, RawBody, TooLargeForGroup
from loki_py.distributor.groups import Group, PushGroups
from loki_py.distributor.hidden import HiddenEntries
from loki_py.distributor.metrics import FORMAT, DistributorMetrics
from loki_py.distributor.pending import (
    PartResult,
    PendingPush,
    check_results,
    unanswered,
)
from loki_py.distributor.preparation import is_large
from loki_py.distributor.preparer import INLINE_BYTES_MAX, LargePush, Preparer
from loki_py.distributor.rate_limits import (
    BURST_RAISED,
    REMEMBERED_NS,
    TENANTS_MAX,
    BodyKey,
    Charge,
    Rates,
)
from loki_py.distributor.sender import NO_ORIGIN, Origin, Sender
from loki_py.distributor.streams import under_policy
from loki_py.distributor.writes import Write, by_batch
from loki_py.errors import IngestionRateExceeded, Overloaded
from loki_py.model.batch import EntryBatch


class Distributor:
    """The single entry point for pushes of all protocols; used on one event loop.

    Args:
        ingesters: in a cluster a `replicated.ReplicatedSink`, which looks the streams
            up in the ring and waits for their quorum; otherwise the only ingester.
        hidden: None if nothing is ever deleted or expired.
    """

    def __init__(
        self,
        ingesters: EntrySink,
        *,
        overrides: Overrides,
        metrics: DistributorMetrics,
        clock: Clock,
        rates: Rates | None = None,
        hidden: HiddenEntries | None = None,
        group_wait_ns_max: int = GROUP_WAIT_NS_MAX,
    ) -> None:
        self._ingesters = ingesters
        self._overrides = overrides
        self._metrics = metrics
        self._clock = clock
        self._rates = rates or Rates(overrides, clock.monotonic_ns)
        self._hidden = hidden
        self._groups = PushGroups(self._ingest, wait_s_max=group_wait_ns_max / NS_PER_S)
        self._large_pushes = Tasks()
        self._preparer = Preparer(metrics, clock)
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
        """Ingest the entries of one request; return once all of them are durable.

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
        results = await self._submit(Push(sender, source, limits, self._clock.now_ns()))
        check_results(results, sender, self._metrics)
        latency_ns = limits.simulated_push_latency_ns
        if latency_ns:  # a testing aid: the entries are durable, only the reply waits
            took_ns = self._clock.monotonic_ns() - began_ns
            await asyncio.sleep(max(latency_ns - took_ns, 0) / NS_PER_S)

    async def _ingest(self, work: Group | LargePush) -> None:
        """Give each push its results or its error; a refused one skips further steps.

        `PushGroups` and `_submit_alone` run this as a task, so a write that has begun
        is completed without its client.
        """
        try:
            await self._preparer.prepare(work)  # decode, validate, enrich
            await self._limit_rate(work.pushes)
            await self._replicate(work.pushes)  # ring, quorum, fsync
        except Exception as error:  # noqa: BLE001  # re-raised by the waiting pushes
            for pending in work.pushes:
                pending.fail(error)

    async def _limit_rate(self, pushes: Sequence[PendingPush]) -> None:
        """Charge each push to its tenant's rate; refuse those that exceed it."""
        pushes = unanswered(pushes)
        if not pushes:
            return
        errors = await self._rates.take([pending.charge() for pending in pushes])
        for position, error in errors.items():
            pending = pushes[position]
            self._count_limited(pending.push.sender, error, pending.busiest_stream())
            pending.fail(error)

    async def _replicate(self, pushes: list[PendingPush]) -> None:
        """Write the batches of a group at once; pushes of one format share a batch."""
        writes = [*chain(*map(self._writes_of, by_batch(unanswered(pushes))))]
        pushes.clear()  # a slow write must not keep the other pushes in memory
        if len(writes) == 1:
            await writes[0]  # `gather` would start a task for it
        else:
            await asyncio.gather(*writes)

    def _writes_of(self, sharing: list[PendingPush]) -> list[Awaitable[None]]:
        if not (suspects := self._hidden.suspects(sharing) if self._hidden else None):
            return [self._write(sharing)]
        others = [*filterfalse(set(suspects).__contains__, sharing)]
        return [self._write(others), *map(self._write_visible, suspects)]

    async def _write_visible(self, pending: PendingPush) -> None:
        """Write a push alone, without the entries that tombstones would hide."""
        assert self._hidden is not None
        try:
            discards = await self._hidden.refuse(pending)
            self._metrics.discarded(pending.push.sender, discards)
        except Exception as error:  # noqa: BLE001  # re-raised by the waiting push
            pending.fail(error)
        await self._write([pending])

    async def _write(self, pushes: Sequence[PendingPush]) -> None:
        """Send the ingesters a shared batch, or each part of a large push in turn."""
        try:
            while pushes := unanswered(pushes):  # one round for each part
                write = Write(pushes)
                # `decide` answers a tenant at its own quorum, or at the end.
                result = await self._ingesters.push(write.group, write.decide)
                write.decide(write.group.tenants, result)
        except Exception as error:  # noqa: BLE001  # re-raised by the waiting pushes
            for pending in pushes:
                pending.fail(error)

    async def _submit(self, push: Push) -> Sequence[PartResult]:
        """Have `_ingest` take a push: with its group, or alone if it is large."""
        source = push.source
        if not isinstance(source, EntryBatch):
            size_bytes = source.size_bytes(INLINE_BYTES_MAX)
        elif is_large(source):
            return await self._submit_alone(push, source)
        else:
            size_bytes = source.held_bytes
        try:
            return await self._groups.submit(PendingPush(push), size_bytes)
        except TooLargeForGroup as large:
            # Its traceback is in a reference cycle with the bodies of the group.
            batch = large.with_traceback(None).batch
        assert not isinstance(source, EntryBatch)
        batch = batch or await source.decoded_separately()
        source.reserve(batch.held_bytes + ENTRY_BYTES * len(batch))
        return await self._submit_alone(push, batch)

    def _submit_alone(
        self, push: Push, batch: EntryBatch
    ) -> asyncio.Future[Sequence[PartResult]]:
        pending = PendingPush(push)
        self._large_pushes.start(self._ingest(LargePush([pending], batch)))
        return pending.done

    async def _check_retry(self, sender: Sender, key: BodyKey) -> None:
        """Refuse a body before it is decoded, if it is known to exceed the rate."""
        try:
            await self._rates.check_body(sender.tenant, key)
        except IngestionRateExceeded as error:
            self._count_limited(sender, error)
            raise

    async def refuse_above_burst(self, sender: Sender, charge: Charge) -> NoReturn:
        """Refuse a push whose decoding was given up, because it exceeds the burst.

        Raises: IngestionRateExceeded; Overloaded if the burst was raised meanwhile.
        """
        try:
            await self._rates.check(charge)
        except IngestionRateExceeded as error:
            self._count_limited(sender, error)
            raise
        raise Overloaded(BURST_RAISED)

    def _count_limited(
        self, sender: Sender, error: IngestionRateExceeded, example: str = ""
    ) -> None:
        until_ns = self._clock.monotonic_ns() + REMEMBERED_NS
        self._limited_until_ns.put(sender.tenant, until_ns)
        limited = Discard(
            refusals.RATE_LIMITED,
            entries_count=error.entries_count,
            bytes=error.size_bytes,
            example=example,
        )
        self._metrics.discarded(sender, [(limited, "")])
