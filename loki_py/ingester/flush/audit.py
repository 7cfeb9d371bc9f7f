"""Decide when the flushes of the hot tier are checked, and upload lost ones again.

A flush is *in doubt* after a start, and if any listing of this process lacks one of its
objects. Used on the event loop, by one trim of the hot tier at a time.
"""

import asyncio
import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

import msgspec

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lanes import Lanes
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import for_each, report_failure
from loki_py.base.time_units import MINUTE_NS
from loki_py.errors import LokiError
from loki_py.ingester.blocks.flush_records import DUPLICATES_UNCOUNTED, FlushRecord
from loki_py.ingester.blocks.store import BlockStore, HotFlush
from loki_py.ingester.flush.checks import FlushChecks, Verdicts
from loki_py.ingester.flush.flusher import Flusher, FlushOutcome, OnFlushed
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.model.object_keys import prefix_of
from loki_py.storage.removal import Reason, remove_object

REPORTED_NS = 10 * MINUTE_NS
"""How long the status shows a loss after the flush was uploaded again."""

log = logger_of("ingester")


@dataclass(slots=True, eq=False)
class FlushAudit:
    """Knows which flushes the object store was seen to hold.

    Attributes:
        lanes: those of the flushes, so that their memory is bounded together.
        replaced: the ULIDs of the flushes whose packs were replaced by compaction.
        errors: why the last check of a tenant failed.
        lost: a missing object of each flush that is not uploaded again yet, by ULID.
    """

    blocks: BlockStore
    checks: FlushChecks
    flusher: Flusher
    lanes: Lanes
    clock: Clock
    metrics: IngesterMetrics
    on_flushed: OnFlushed
    replaced: set[str] = field(default_factory=set)
    errors: dict[str, str] = field(default_factory=dict)
    lost: dict[str, str] = field(default_factory=dict)
    is_stopping: bool = False
    # When each flush that is not in doubt was last seen, on the monotonic clock.
    _seen_ns: dict[str, int] = field(default_factory=dict)
    # The flushes that were seen since the last trim.
    _fresh: set[str] = field(default_factory=set)
    # For the prefix of a listing: the keys that it must have, each with its flush.
    _expected: dict[str, dict[str, str]] = field(default_factory=dict)
    # The second uploads of lost flushes whose remains could not be deleted yet.
    _copies: dict[str, FlushOutcome] = field(default_factory=dict)
    _last_loss: tuple[int, str] = (0, "")

    @property
    def problem(self) -> str:
        """What the object store has lost recently; empty if nothing."""
        if self.lost:
            return f"{min(self.lost.values())} is missing, and not uploaded again yet"
        until_ns, key = self._last_loss
        is_recent = key and self.clock.monotonic_ns() < until_ns
        return (
            f"{key} was missing, and its lines were uploaded again" if is_recent else ""
        )

    def note_uploaded(self, record: FlushRecord) -> None:
        """Record a flush whose objects were just read back."""
        self._note_seen(record)
        self._expect_index(record)

    def may_drop(self, record: FlushRecord) -> bool:
        """Return whether the block files of a flush may go in this trim."""
        is_seen = record.ulid in self._fresh and record.ulid in self._seen_ns
        return is_seen or record.ulid in self.replaced or not record.packs

    def in_doubt(self, *, age_ns_max: float = math.inf) -> Iterator[FlushRecord]:
        """Yield the flushes in doubt, and those not seen for `age_ns_max`."""
        now_ns = self.clock.monotonic_ns()
        for ulid, record in self.blocks.records.items():
            seen_ns = self._seen_ns.get(ulid)
            if seen_ns is None or now_ns - seen_ns >= age_ns_max:
                yield record

    def observe(self, prefix: str, keys: Iterator[str]) -> Iterator[str]:
        """Pass a listing on, and doubt the flushes that it lacks; any thread."""
        unseen = self._expected.get(prefix, {}).copy()
        for key in keys:
            unseen.pop(key, None)
            yield key
        for ulid in unseen.values():
            self._seen_ns.pop(ulid, None)

    async def check(
        self, due: Sequence[FlushRecord], others: Iterable[FlushRecord]
    ) -> bool:
        """Look for flushes in the store; return False at once if none needs that.

        Failures are left to the next trim.

        Args:
            due: the flushes that are about to be dropped; their packs are opened.
        """
        by_tenant: dict[str, dict[str, HotFlush]] = {}
        for record in (*due, *others):
            if not self.may_drop(record):
                own = by_tenant.setdefault(record.tenant, {})
                own[record.ulid] = self.blocks.flush_of(record)
        self.errors = {t: text for t, text in self.errors.items() if t in by_tenant}
        if not by_tenant:
            return False
        has_failed = asyncio.Event()
        # A tenant that always fails must not keep the others from being checked.
        tenants = sorted(by_tenant, key=self.errors.__contains__)
        dropping = {record.tenant for record in due}

        async def check_one(tenant: str) -> None:
            flushes = [*by_tenant[tenant].values()]
            await self._try(
                tenant, flushes, has_failed, is_quick=tenant not in dropping
            )

        await for_each(check_one, tenants)
        return True

    def end_trim(self) -> None:
        self._fresh.clear()

    def forget(self, record: FlushRecord) -> None:
        """Forget a flush that has left the hot tier."""
        self._seen_ns.pop(record.ulid, None)
        self.lost.pop(record.ulid, None)
        self._copies.pop(record.ulid, None)
        self.replaced.discard(record.ulid)
        for kind in ("packs", "index"):
            expected = self._expected.get(prefix := prefix_of(record.tenant, kind), {})
            for key in record.keys:
                expected.pop(key, None)
            if not expected:
                self._expected.pop(prefix, None)

    async def _try(
        self,
        tenant: str,
        flushes: Sequence[HotFlush],
        has_failed: asyncio.Event,
        *,
        is_quick: bool,
    ) -> None:
        try:
            async with self.lanes.admitted(tenant):
                if has_failed.is_set() or self.is_stopping:
                    return  # the store would probably fail for this tenant too
                incomplete = await self._look_up(flushes, is_quick=is_quick)
            if incomplete:
                line_bytes = sum(each.line_bytes for each in incomplete)
                async with self.lanes.admitted(tenant, line_bytes):
                    await self._settle(tenant, incomplete)
        except (LokiError, OSError) as error:
            has_failed.set()
            self.errors[tenant] = f"a flush cannot be confirmed: {error}"
            log.warning("flush not confirmed", tenant=tenant, reason=str(error))
        except Exception as error:  # noqa: BLE001  # reported
            self.errors[tenant] = "an unexpected error; see the log"
            report_failure("ingester-flush-checks", error, tenant=tenant)
        else:
            self.errors.pop(tenant, None)

    async def _look_up(
        self, flushes: Sequence[HotFlush], *, is_quick: bool
    ) -> Sequence[HotFlush]:
        """Return the flushes that lack an object."""
        # Before a drop, an index file that was seen is not looked up again. That saves
        # a request, and the compactor can write such a file anew.
        seen = {f.record.ulid for f in flushes if f.record.ulid in self._seen_ns}
        indexed = () if is_quick else seen
        found = await self.lanes.call(
            self.checks.incomplete, flushes, indexed=indexed, is_quick=is_quick
        )
        lacking = {each.record.ulid for each in found}
        for record, _ in flushes:
            if record.ulid in lacking:
                self._seen_ns.pop(record.ulid, None)
            elif record.ulid in indexed:
                self._note_seen(record)
            else:
                self.note_uploaded(record)
        return found

    async def _settle(self, tenant: str, flushes: Sequence[HotFlush]) -> None:
        if self.is_stopping:
            return
        verdicts = await self.lanes.call(self.checks.judge, tenant, flushes)
        await self.lanes.call(self.flusher.ledger.remove, tenant, verdicts.spared)
        for record, _ in flushes:
            if (key := verdicts.lost.get(record.ulid)) is None:
                self.forget(record)
                self._note_seen(record)
            elif record.ulid not in self.lost:
                self.lost[record.ulid] = key
                self.metrics.flushes_lost.inc()
                log.error("the object store has lost a flush", tenant=tenant, key=key)
        self.replaced |= verdicts.replaced
        for flush in flushes:
            if flush.record.ulid in verdicts.lost:
                await self._upload_again(flush, verdicts)

    async def _upload_again(self, flush: HotFlush, verdicts: Verdicts) -> None:
        """Flush the files once more; after a crash, the next check finds the copy."""
        old, call = flush.record, self.lanes.call
        is_new = old.ulid not in self._copies
        if is_new:
            removed = verdicts.removed.of_flush(old.ulid)
            self._copies[old.ulid] = await call(
                self.flusher.flush,
                old.tenant,
                flush.files,
                clock=self.clock,
                removed=removed,
            )
        outcome = self._copies[old.ulid]
        await self.on_flushed(old.tenant, outcome.index_key, outcome.index)
        if outcome.damage:
            await call(self.blocks.quarantine_damaged, outcome.damage)
        # Queries would fail on an index file whose pack is missing.
        packs = sorted(verdicts.useless.intersection(old.packs))
        await call(self.flusher.ledger.remove, old.tenant, packs)
        useless = [old.index_key, *packs]
        if not outcome.record.packs:
            useless.append(outcome.index_key)
        for key in useless:
            await call(remove_object, self.checks.store, key, Reason.REPLACED)
        # Again, since the compactor revokes the removal of a pack that it still finds.
        await call(self.flusher.ledger.remove, old.tenant, packs)
        new = msgspec.structs.replace(outcome.record, duplicates=DUPLICATES_UNCOUNTED)
        await self.blocks.replace_record(old, new)
        self._last_loss = self.clock.monotonic_ns() + REPORTED_NS, self.lost[old.ulid]
        self.forget(old)
        if is_new:
            self.note_uploaded(new)
        log.info("lost flush uploaded again", tenant=old.tenant, packs=len(new.packs))

    def _note_seen(self, record: FlushRecord) -> None:
        self._seen_ns[record.ulid] = self.clock.monotonic_ns()
        self._fresh.add(record.ulid)
        self.lost.pop(record.ulid, None)
        expected = self._expected.setdefault(prefix_of(record.tenant, "packs"), {})
        expected.update(dict.fromkeys(record.packs, record.ulid))

    def _expect_index(self, record: FlushRecord) -> None:
        if record.packs:
            expected = self._expected.setdefault(prefix_of(record.tenant, "index"), {})
            expected[record.index_key] = record.ulid
