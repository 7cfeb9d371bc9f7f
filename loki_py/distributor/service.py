"""Accept pushes: validate, discover, limit, send to the ingester.

Pushes of one tenant that arrive together are validated and stored as one batch if all
their entries are valid. Nothing to start or stop.
"""

import asyncio
from collections.abc import Callable, Collection, Sequence
from typing import ParamSpec, TypeVar

import numpy as np

from loki_py.config.limits import Limits, Overrides
from loki_py.config.units import NS_PER_S
from loki_py.distributor import refusals
from loki_py.distributor.groups import PushGroups, is_small
from loki_py.distributor.metrics import FORMAT, DistributorMetrics, Sender
from loki_py.distributor.preparation import Preparation, parts_count, parts_of
from loki_py.distributor.rate_limits import BodyKey, RateLimiter
from loki_py.distributor.refusals import Refusals
from loki_py.distributor.validation import Verdict
from loki_py.errors import (
    IngestionRateExceeded,
    LokiError,
    RequestRejected,
    Unavailable,
)
from loki_py.model.batch import EntryBatch, joined
from loki_py.model.components import Discard, EntrySink, PushAnswer
from loki_py.runtime.clock import Clock
from loki_py.runtime.scheduler import FairThreadPool

P = ParamSpec("P")

T = TypeVar("T")


class Distributor:
    """The single entry point for pushes of all protocols.

    `push` returns once every entry of the push is durable. If it raises a
    RequestRejected, entries that broke no rule may be durable anyway: that is Loki's
    partial success, and sending them again is harmless.

    Not thread-safe: pushes run on one event loop.
    """

    def __init__(
        self,
        ingester: EntrySink,
        *,
        overrides: Overrides,
        metrics: DistributorMetrics,
        clock: Clock,
    ) -> None:
        self._ingester = ingester
        self._overrides = overrides
        self._metrics = metrics
        self._clock = clock
        self._small = Preparation()
        self._large = Preparation()  # for the thread
        self._threads = FairThreadPool(1, each_max=1, name="large-pushes")
        self._groups: PushGroups[Sender] = PushGroups(self._push_group)
        self.rate_limiter = RateLimiter()
        self.pushes_count = 0

    def check_rate(self, tenant: str, body: BodyKey, *, push_format: str) -> None:
        """Refuse a body before it is decoded, if it is known to exceed the rate limit.

        Raises: IngestionRateExceeded.
        """
        limits = self._overrides.limits_of(tenant)
        now_ns = self._clock.monotonic_ns()
        try:
            self.rate_limiter.check_body(tenant, limits, body, now_ns=now_ns)
        except IngestionRateExceeded as error:
            sender = Sender(tenant, push_format, limits.retention_period_ns)
            known = Discard(
                refusals.RATE_LIMITED, error.entries_count, error.size_bytes
            )
            self._metrics.discarded(sender, known)
            raise

    async def push(
        self,
        tenant: str,
        batch: EntryBatch,
        *,
        push_format: str = FORMAT,
        body: BodyKey | None = None,
    ) -> None:
        """Store the entries of one request.

        Args:
            tenant: a valid tenant id.
            batch: the entries as decoded, not yet validated.
            push_format: the protocol, as metrics name it.
            body: the request as received, for `check_rate`.

        Raises:
            RequestRejected: some or all entries were refused.
            Unavailable: the outcome is unknown; the client should try again.
        """
        self.pushes_count += 1
        began_ns = self._clock.monotonic_ns()
        limits = self._overrides.limits_of(tenant)
        sender = Sender(tenant, push_format, limits.retention_period_ns)
        if is_small(batch):
            await self._groups.push(sender, batch)
        else:
            await self._push_large(sender, batch, body)
        latency_ns = limits.simulated_push_latency_ns
        if latency_ns:  # stored at once, acknowledged late to test clients
            took_ns = self._clock.monotonic_ns() - began_ns
            await asyncio.sleep(max(latency_ns - took_ns, 0) / NS_PER_S)

    async def _push_large(
        self, sender: Sender, batch: EntryBatch, body: BodyKey | None
    ) -> None:
        self._metrics.received(sender, batch)
        try:
            await self._push_alone(sender, batch)
        except IngestionRateExceeded as error:
            if body is not None:
                now_ns = self._clock.monotonic_ns()
                self.rate_limiter.note_refused(
                    sender.tenant, body, error, now_ns=now_ns
                )
            raise

    async def _push_group(
        self, sender: Sender, batches: Sequence[EntryBatch]
    ) -> Sequence[Exception | None]:
        """Store pushes that came together; return the outcome of each."""
        together = joined(batches)
        self._metrics.received(sender, together)
        if len(batches) == 1:
            return [await self._outcome(sender, together)]
        valid = self._valid_batch(sender, together)
        if valid is None:
            alone = [self._outcome(sender, batch) for batch in batches]
            return await asyncio.gather(*alone)
        response = await self._ingester.push(sender.tenant, valid)
        for discard in response.discards:
            self._metrics.discarded(sender, discard)
        return _outcomes_of(response, valid, batches)

    async def _outcome(self, sender: Sender, batch: EntryBatch) -> Exception | None:
        try:
            await self._push_alone(sender, batch)
        except Exception as error:  # noqa: BLE001  # raised where the push waits
            return error
        return None

    async def _push_alone(self, sender: Sender, batch: EntryBatch) -> None:
        """Store one push, a large one in parts."""
        tenant = sender.tenant
        limits = self._overrides.limits_of(tenant)
        work = self._small if parts_count(batch) == 1 else self._large
        verdicts, refused = [], Refusals()
        for part in parts_of(batch, limits):
            verdict, cut_count = await self._prepared(
                tenant, work, work.decide, tenant, part, limits, self._clock.now_ns()
            )
            self._metrics.truncated(sender.tenant, cut_count)
            refused.add(verdict.refusals)
            verdicts.append(verdict)
        for discard, policy in refused.discards:
            self._metrics.discarded(sender, discard, policy)
        accepted = [verdict.batch for verdict in verdicts if len(verdict.batch)]
        if accepted:
            try:
                self._take_from_rate(sender, accepted, limits)
            except IngestionRateExceeded:
                for each in accepted:
                    limited = refusals.all_discarded(refusals.RATE_LIMITED, each)
                    self._metrics.discarded(sender, limited)
                raise
        await self._store(sender, work, verdicts, refused)

    async def _prepared(
        self,
        tenant: str,
        work: Preparation,
        call: Callable[P, T],
        *given: P.args,
        **named: P.kwargs,
    ) -> T:
        """Make the call: at once for a small push, on the thread for a large one."""
        if work is self._small:
            return call(*given, **named)
        done = self._threads.of(tenant).submit(call, *given, **named)
        return await asyncio.wrap_future(done)

    async def _store(
        self,
        sender: Sender,
        work: Preparation,
        verdicts: Sequence[Verdict],
        refused: Refusals,
    ) -> None:
        """Send the accepted entries to the ingester.

        Raises: RequestRejected if we or the ingester refused any entry; Unavailable.
        """
        tenant = sender.tenant
        limits = self._overrides.limits_of(tenant)
        stored = refused_there = 0
        rejected: list[LokiError] = []
        for verdict in verdicts:
            if not len(verdict.batch):
                continue
            enriched = await self._prepared(
                tenant, work, work.enriched, verdict, limits
            )
            response = await self._ingester.push(tenant, enriched)
            stored += len(verdict.batch)
            for discard in response.discards:
                self._metrics.discarded(sender, discard)
                refused_there += discard.entries_count
            rejected += response.rejected.values()
        error = _aggregated(rejected) if rejected else refused.error()
        if isinstance(error, RequestRejected):
            error.entries_refused = refused.entries_count + refused_there
            error.entries_stored = max(stored - refused_there, 0)
        if error is not None:
            raise error

    def _valid_batch(self, sender: Sender, batch: EntryBatch) -> EntryBatch | None:
        """Return the entries to store if all of them are valid, else None.

        If it returns None, nothing was counted or taken.
        """
        limits = self._overrides.limits_of(sender.tenant)
        verdict, cut_count = self._small.decide(
            sender.tenant, batch, limits, self._clock.now_ns()
        )
        if verdict.refusals.entries_count or not len(verdict.batch):
            return None
        try:
            enriched = self._small.enriched(verdict, limits)
            self._take_from_rate(sender, [verdict.batch], limits)
        except RequestRejected:
            return None
        self._metrics.truncated(sender.tenant, cut_count)
        return enriched

    def _take_from_rate(
        self, sender: Sender, batches: Sequence[EntryBatch], limits: Limits
    ) -> None:
        self.rate_limiter.take(
            sender.tenant,
            limits,
            entries_count=sum(map(len, batches)),
            size_bytes=sum(
                b.total_line_bytes() + b.total_metadata_bytes() for b in batches
            ),
            now_ns=self._clock.monotonic_ns(),
        )


def _outcomes_of(
    response: PushAnswer, stored: EntryBatch, batches: Sequence[EntryBatch]
) -> list[Exception | None]:
    """Return the outcome of each push of a batch that was joined from `batches`."""
    if not response.rejected:
        return [None] * len(batches)
    push_of_row = np.repeat(np.arange(len(batches)), list(map(len, batches)))
    push_of = dict(zip(stored.stream.tolist(), push_of_row.tolist(), strict=True))
    outcomes: list[Exception | None] = [None] * len(batches)
    rejected: dict[int, dict[int, LokiError]] = {}
    for position, error in response.rejected.items():
        rejected.setdefault(push_of[position], {})[position] = error
    for push, errors in rejected.items():
        outcomes[push] = error = _aggregated(errors.values())
        if isinstance(error, RequestRejected):
            error.entries_refused = sum(
                discard.entries_count
                for discard in response.discards
                if discard.stream in errors
            )
            error.entries_stored = len(batches[push]) - error.entries_refused
    return outcomes


def _aggregated(rejected: Collection[LokiError]) -> LokiError:
    """Return one error for the streams that an ingester refused.

    An error of ours takes precedence, because the client can retry it. Among the
    client's errors, a limit (429) takes precedence over those that are permanent.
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
