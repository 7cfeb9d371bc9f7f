"""Compact one tenant: audit, index packs, merge, apply size limits, and delete.

A round has two parts, because the disk's limit concerns all tenants together: `merge`
is called for all tenants first, then `finish`. The blocking steps of a tenant run one
at a time, in the lanes that it shares with the others.

No step begins once the tenant has moved to another compactor. A running step is
completed: a tenant that moves often would otherwise never get a long merge. If the new
owner does the same merge, the slower of the two discards its result.
"""

import contextlib
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Protocol

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lanes import Lanes, is_small
from loki_py.base.runtime.logs import logger_of
from loki_py.base.time_units import DAY_NS, HOUR_NS, MINUTE_NS, NS_PER_S
from loki_py.cluster.protocols import LocalCopies
from loki_py.compaction.audit import Audit
from loki_py.compaction.catalog import (
    Catalog,
    FileSummary,
    end_ns_of,
    folder_of,
    pack_keys_of,
    written_ns_of,
)
from loki_py.compaction.cleaning import Cleaner
from loki_py.compaction.conflicts import find_conflicts
from loki_py.compaction.index_jobs import (
    ListedIndex,
    copy_index,
    index_pack,
    lack_shapes,
    summarize,
)
from loki_py.compaction.merging import MergeJob, drop_files, merge_files
from loki_py.compaction.pattern_files import PatternScrubber
from loki_py.compaction.policy import AgeClock, CompactionPolicy
from loki_py.compaction.process import JobRunner
from loki_py.compaction.reports import Report
from loki_py.compaction.rewrite import PackDamaged
from loki_py.compaction.schedule import Files, Group, groups_of
from loki_py.compaction.size_limits import Cutoff, days_over
from loki_py.compaction.workspace import AtStep, Overtaken
from loki_py.deletion.due import Due
from loki_py.deletion.requests import DeleteRequest
from loki_py.deletion.store import RequestsLost
from loki_py.errors import CorruptData, NotReady, ObjectNotFound, Unavailable
from loki_py.model.losses import Loss, losses_of_packs, marked_in
from loki_py.model.object_keys import parts_of_key, prefix_of
from loki_py.model.tombstones import FOR_EVER, Retention, Tombstones
from loki_py.storage.abc import ObjectStore
from loki_py.storage.inventory import keys_of, problem_of
from loki_py.storage.ledger import Ledger

PASSES_MAX = 12
"""Maximum scheduling passes in a row; one merge can make another merge due."""

FAILURES_MAX = 3
"""After this many failed merges, the tenant's other merges wait for the next round."""

UPGRADES_MAX = 4
"""Maximum files per pass that are rewritten only to upgrade their format. The limit
keeps a round short."""

UNINDEXED_NS_MAX = 10 * MINUTE_NS
"""How long the compactor waits for a pack's writer to write the index file, before it
indexes the pack itself. The wait is capped at the deletion delay."""

BUSY_NS = HOUR_NS
"""A tenant is idle if no work is left and its index has not grown for this long."""

log = logger_of("compactor")


class TenantLost(Exception):
    """The tenant has moved to another compactor, which does the rest of the work."""


class LakeTables(Protocol):
    """The tables through which other query engines read the live packs. Blocking."""

    def update(
        self, tenant: str, catalog: Catalog, *, may_remove: bool
    ) -> Collection[str]:
        """Publish the live packs; return the packs left out for an outdated format."""
        ...


@dataclass(frozen=True, slots=True)
class CompactorContext:
    """The dependencies and settings that all `TenantCompactor`s share.

    Attributes:
        closed_ns: see `schedule.groups_of`.
        delay_ns: how long a merge can be undone.
        on_changed: called, on any thread, with a tenant whose live packs have changed.
        ledger: None turns audits off.
        all_keep_ledgers: returns whether all compactors of the store record removals.
        on_losses_changed: tells the queriers of all processes.
    """

    store: ObjectStore
    jobs: JobRunner
    policy: CompactionPolicy
    copies: LocalCopies
    patterns: PatternScrubber
    clock: Clock
    closed_ns: int
    delay_ns: int
    on_changed: Callable[[str], None] = lambda _: None
    at_step: AtStep = lambda _: None
    tables: LakeTables | None = None
    lanes: Lanes = field(default_factory=lambda: Lanes("compactor"))
    ledger: Ledger | None = None
    all_keep_ledgers: Callable[[], bool] = lambda: True
    on_losses_changed: Callable[[str], Awaitable[None]] | None = None


@dataclass(frozen=True, slots=True)
class Round:
    """How thorough a round is.

    Attributes:
        is_manual: an operator started the round. Quarantined objects are retried, the
            packs of open merges are verified, and entries that have expired since
            midnight are removed too. Scheduled rounds skip those entries; otherwise
            every round would rewrite packs just to remove a few newly expired entries.
        closed: treat all days as closed, including today.
        until_ns: from this monotonic time on, a tenant that has had a large merge in
            this round leaves its other large merges to the next; None for no limit.
        upgrades: also rewrite the packs that were written without shapes.
    """

    is_manual: bool = False
    closed: bool = False
    until_ns: int | None = None
    upgrades: bool = False

    def scheduled(self, due: Due) -> Due:
        """Return the due tombstones that this round applies."""
        midnight_ns = due.now_ns // DAY_NS * DAY_NS
        return due if self.is_manual else replace(due, now_ns=midnight_ns)


class TenantCompactor:
    """Remembers the index of a tenant between rounds, so each file is read once.

    Args:
        owns: see `Compactor.owns`.

    Attributes:
        bad_packs: the error of each unreadable pack, by key; these are not merged.
        has_backlog: whether the last round ended before all due work was done.
    """

    def __init__(
        self, tenant: str, tools: CompactorContext, owns: Callable[[str], bool | None]
    ) -> None:
        self.tenant = tenant
        self.catalog = Catalog()
        self.bad_packs: dict[str, str] = {}
        self.has_backlog = False
        ledger, requests = tools.ledger, tools.policy.requests
        self.audit = Audit(ledger, requests, tenant) if ledger else None
        self._lost_requests: Sequence[Loss] = ()
        self._tools = tools
        self._owns = owns
        self._due = Due()
        # Delete requests whose entries the ingesters no longer hold, each with the
        # unindexed packs that may contain those entries.
        self._evicted: dict[DeleteRequest, set[str]] = {}
        # By index file key: the tombstones that a merge last tried on the file, and
        # whether the file is known to have no entry that matches them.
        self._tried: dict[str, tuple[Due, bool]] = {}
        # The results of `find_conflicts` that were last needed, by the files' keys.
        self._conflicts: dict[frozenset[str], dict[str, int]] = {}
        self._outdated: Collection[str] = ()
        # While a round upgrades packs: the results of `lack_shapes`.
        self._lacks_shapes: dict[str, bool] = {}
        self._scrubbed: tuple[Tombstones, int] | None = None
        self._merge_ages = AgeClock[str](tools.clock)
        self._pack_ages = AgeClock[str](tools.clock)
        self._rule_ages = AgeClock[Retention](tools.clock)

    @property
    def is_busy(self) -> bool:
        """Whether the next round is likely to find work."""
        catalog, now_ns = self.catalog, self._tools.clock.now_ns()
        return bool(
            self._due.unprocessed
            or self.has_backlog
            or self._outdated
            or self.losses()
            or catalog.open_merges()
            or set(catalog.unindexed()) - self.bad_packs.keys()
            or any(abs(now_ns - f.written_ns) < BUSY_NS for f in catalog.files.values())
        )

    def set_aside(self) -> dict[str, str]:
        """Return the error of each unreadable index file and pack, by key."""
        return self.catalog.damaged | self.bad_packs

    def losses(self) -> list[Loss]:
        """Return the known losses of the tenant's objects."""
        marked = self.audit.marked if self.audit else {}
        return [*self._lost_requests, *losses_of_packs(marked)]

    async def check(self, report: Report) -> None:
        """Look for vanished objects, between rounds. Raises: as `merge`."""
        await self._check_requests()
        await self._call(self.refresh)
        await self._check_packs(report)

    async def merge(self, kind: Round, report: Report) -> None:
        """Index the unindexed packs, and run the merges that are due.

        Raises: TenantLost, LokiError, OSError.
        """
        self.has_backlog = False
        if kind.is_manual:
            for memory in (self.bad_packs, self._tried, self.catalog.damaged):
                memory.clear()
            self._conflicts.clear()
        await self._check_requests()
        # Ingesters must flush the entries to be deleted before we list the packs.
        evicted = [r for r in self._due.unprocessed if await self._evict(r)]
        await self._call(self.refresh)
        # A request is not processed until the packs that may hold its entries are
        # indexed. Waiting for all packs could take forever, since nearly every listing
        # catches a flush between writing its pack and its index file. So a request
        # waits only for the packs of the first listing after its eviction; newer packs
        # hold only later pushes.
        strays = set(self.catalog.unindexed())
        self._evicted = {r: strays & self._evicted.get(r, strays) for r in evicted}
        await self._check_packs(report)
        await self._merge_all(kind, report)
        await self._update_ledger()
        # Update the lake table before any pack is deleted. A failure must not block
        # deletion; `finish` retries and reports it.
        with contextlib.suppress(Exception):
            await self._update_table()
        self._check_owned()
        if self._outdated:
            await self._merge_all(kind, report)

    async def finish(self, kind: Round, disk: Cutoff, report: Report) -> None:
        """Apply size limits, end merges, and mark delete requests as processed.

        Raises: TenantLost, Overtaken, LokiError, OSError.
        """
        tools, catalog = self._tools, self.catalog
        cutoff = tools.policy.cutoff_of(self.tenant, catalog, disk)
        await self._call_steps(self._drop_days(cutoff, report))
        if hidden := [file.day for file in catalog.open_merges() if file.size_limit]:
            await tools.copies.drop_copies(self.tenant, end_ns=end_ns_of(max(hidden)))
        if catalog.open_merges():
            await self._clean(kind, cutoff, report)
        if any(work.merges_undone for work in report.days.values()):
            await self._merge_all(kind, report)
        await self._call(self._mark_processed, kind)
        if erased := self.cleaner(cutoff, report).erased():
            await self._call(tools.policy.requests.mark_erased, self.tenant, erased)
            self._due = replace(self._due, erasing=self._due.erasing - erased)
        await self._update_table()

    def update_due(self) -> Due:
        """Reload the tenant's due delete requests and retention. Blocking."""
        try:
            self._due = self._tools.policy.due_of(self.tenant)
        except RequestsLost as lost:
            self._lost_requests = lost.losses
            raise
        self._lost_requests = ()
        return self._due

    def refresh(self) -> None:
        """List the tenant's objects, and read the new index files. Blocking."""
        tools, catalog = self._tools, self.catalog
        keys = set(tools.store.list(prefix_of(self.tenant, "index")))
        index = ListedIndex(set(filter(parts_of_key, keys)), [], {})
        if self.audit:
            self.audit.markers = marked_in(keys - index.keys)
        if index.keys - (known := catalog.keys()):
            index = tools.jobs.run(summarize, self.tenant, known, index.keys)
        listed, files, damaged = index
        # List packs after the index, so that no indexed pack appears to be missing.
        packs = set(keys_of(tools.store, self.tenant, "packs"))
        for key in catalog.keys() - listed:
            catalog.remove(key)
        catalog.add(files)
        catalog.damaged |= damaged
        catalog.packs = packs
        wanted = pack_keys_of(catalog.live()).union(catalog.unindexed())
        self.bad_packs = {k: v for k, v in self.bad_packs.items() if k in wanted}
        self._tried = {k: v for k, v in self._tried.items() if k in catalog.files}
        self._due = tools.policy.at_present(self._due)

    def due_merges(self, kind: Round) -> list[MergeJob]:
        """Return the merges to do next; each file is in at most one. Blocking."""
        due = kind.scheduled(self._due)
        live = self.catalog.live()
        readable = [f for f in live if pack_keys_of([f]).isdisjoint(self.bad_packs)]
        groups = self._groups_of(readable, kind)
        grouped = {file.key for group in groups for file in group.files}
        others = [file for file in live if file.key not in grouped]
        removing = [file for file in others if self._has_untried_removals(file, due)]
        old = [f for f in readable if not pack_keys_of([f]).isdisjoint(self._outdated)]
        upgraded = [f for f in reversed(old) if f in others and f not in removing]
        shapeless = self._without_shapes(readable if kind.upgrades else ())
        reshaped = [f for f in others if not pack_keys_of([f]).isdisjoint(shapeless)]
        alone = {
            f.key: f for f in (*removing, *upgraded[:UPGRADES_MAX], *reshaped[::-1])
        }
        groups += (Group.alone(file, live) for file in alone.values())
        outdated = pack_keys_of(old) | shapeless
        return [
            MergeJob(self.tenant, each._replace(settled=each.settled - outdated), due)
            for each in groups
        ]

    def cleaner(self, cutoff: Cutoff, report: Report) -> Cleaner:
        tools = self._tools
        return Cleaner(
            tools.store,
            tools.jobs,
            self.catalog,
            self._due,
            cutoff,
            report,
            self.bad_packs,
            tools.at_step,
            self.audit.forget if self.audit else lambda _: None,
        )

    def delays_left_ns(self) -> dict[str, int]:
        """Return each open merge's remaining delay, keyed by its last index file."""
        merges = {file.key: file.written_ns for file in self.catalog.open_merges()}
        ages = self._merge_ages.of(merges)
        return {key: max(self._tools.delay_ns - ages[key], 0) for key in merges}

    def pattern_tombstones(self, kind: Round) -> Tombstones:
        """Return the tombstones to apply to stored patterns.

        Removing patterns cannot be undone, so retention rules are included only once
        they have been unchanged for the deletion delay.
        """
        due = kind.scheduled(self._due)
        age_ns = self._rule_ages.of({due.retention: None})[due.retention]
        if due.retention == FOR_EVER or age_ns < self._tools.delay_ns:
            due = replace(due, retention=FOR_EVER, now_ns=0)
        return due.tombstones()

    def _groups_of(self, files: Sequence[FileSummary], kind: Round) -> list[Group]:
        tools, known, self._conflicts = self._tools, self._conflicts, {}

        def conflicts_of(some: Files) -> dict[str, int]:
            keys = frozenset(file.key for file in some)
            if keys not in known:
                known[keys] = tools.jobs.run(find_conflicts, some)
            return self._conflicts.setdefault(keys, known[keys])

        return groups_of(
            files,
            now_ns=tools.clock.now_ns(),
            closed_ns=None if kind.closed else tools.closed_ns,
            find_conflicts=conflicts_of,
        )

    def _without_shapes(self, files: Sequence[FileSummary]) -> set[str]:
        """Return the keys of the files' packs that an upgrade rewrites."""
        packs = [pack for file in files for pack in file.packs]
        known = self._lacks_shapes
        if unknown := [pack for pack in packs if pack.key not in known]:
            known |= self._tools.jobs.run(lack_shapes, unknown)
        self._lacks_shapes = {pack.key: known[pack.key] for pack in packs}
        return {pack.key for pack in packs if known[pack.key]}

    def _has_untried_removals(self, file: FileSummary, due: Due) -> bool:
        """Return whether a file has due tombstones that were not yet tried on it."""
        own = file.due_of(due)
        return own is not None and self._tried.get(file.key, (None,))[0] != own

    async def _check_requests(self) -> None:
        """Put back the vanished objects of delete requests, and read the requests."""
        if (audit := self.audit) is not None:
            from_ns = self._tools.policy.retained_from_ns(self.tenant)
            with self._despite_failures():
                await self._call(audit.check_requests, retained_from_ns=from_ns)
            if not self._tools.all_keep_ledgers():
                await self._call(audit.clear)
        before, notify = [*self._lost_requests], self._tools.on_losses_changed
        try:
            await self._call(self.update_due)
        finally:
            if notify and [*self._lost_requests] != before:
                await notify(self.tenant)

    async def _check_packs(self, report: Report) -> None:
        """Index the packs that need it, and record those that have vanished."""
        await self._call_steps(self._index_strays(report))
        if (audit := self.audit) is None:
            return
        tools, before = self._tools, audit.marked
        if new := {
            k: s for k, s in audit.unlisted(self.catalog).items() if k not in before
        }:
            # An ingester checks a flush before it drops it, and uploads it again.
            if await self._call(audit.absent, new):
                end_ns = max(span.end_ns for span in new.values())
                await tools.copies.drop_copies(self.tenant, end_ns=end_ns)
            await self._call(self.refresh)  # the first listing may have raced a merge
        with self._despite_failures():
            await self._call(self._audit_packs, audit)
        if audit.marked != before and tools.on_losses_changed:
            await tools.on_losses_changed(self.tenant)
        await self._update_ledger()

    def _audit_packs(self, audit: Audit) -> None:
        tools = self._tools
        if audit.markers or audit.unlisted(self.catalog):
            try:
                audit.record(
                    self.catalog,
                    lambda key, without: tools.jobs.run(copy_index, key, without),
                    retained_from_ns=tools.policy.retained_from_ns(self.tenant),
                )
            finally:
                tools.on_changed(self.tenant)
        if tools.all_keep_ledgers():
            audit.take_back(self.catalog)

    async def _update_ledger(self) -> None:
        if self.audit and self._tools.all_keep_ledgers():
            with self._despite_failures():
                await self._call(self.audit.keep, self.catalog)

    @contextlib.contextmanager
    def _despite_failures(self) -> Iterator[None]:
        """Leave a failed audit to the next round; a full disk must be freed first."""
        try:
            yield
        except NotReady:
            raise
        except Unavailable as error:
            log.warning("audit not finished", tenant=self.tenant, reason=str(error))

    async def _update_table(self) -> None:
        if (tables := self._tools.tables) is not None:
            is_held = bool(self._tools.policy.holds.reason_of(self.tenant))
            self._outdated = await self._call(
                tables.update, self.tenant, self.catalog, may_remove=not is_held
            )

    async def _evict(self, request: DeleteRequest) -> bool:
        self._check_owned()
        return await self._tools.copies.evict(
            self.tenant,
            start_ns=request.start_ns,
            end_ns=request.end_ns,
            token=request.id,
        )

    def _index_strays(self, report: Report) -> Iterator[None]:
        """Index the packs that have lost their index file, or lack one for a while.

        If their writer is only slow, two index files list them, which is harmless.
        Packs of a day with a damaged index file are skipped, because that file may list
        them once it is restored.
        """
        tools = self._tools
        in_doubt = set(map(folder_of, self.catalog.damaged))
        strays = [
            key
            for key in self.catalog.unindexed()
            if key not in self.bad_packs and folder_of(key) not in in_doubt
        ]
        now_ns = tools.clock.now_ns()
        for key, seen_ns in self._pack_ages.of(dict.fromkeys(strays)).items():
            has_waited = seen_ns and seen_ns >= min(tools.delay_ns, UNINDEXED_NS_MAX)
            # A time far ahead comes from a wrong clock, and is not waited for.
            is_new = abs(now_ns - written_ns_of(key)) < UNINDEXED_NS_MAX
            if is_new and not (
                has_waited or (self.audit and self.audit.is_expected(key))
            ):
                continue
            try:
                self.catalog.add([tools.jobs.run(index_pack, self.tenant, key)])
            except CorruptData as error:
                self.bad_packs[key] = problem_of(key, error)
                report.set_aside(self.bad_packs[key])
            except ObjectNotFound:
                self.catalog.remove(key)
            else:
                tools.on_changed(self.tenant)
                report.reindexed(key)
            yield

    def _check_owned(self) -> None:
        if self._owns(self.tenant) is False:
            raise TenantLost("another compactor owns the tenant now")

    async def _call[**P, T](
        self, step: Callable[P, T], *args: P.args, **options: P.kwargs
    ) -> T:
        """Do a blocking step that needs little memory."""
        async with self._tools.lanes.admitted(self.tenant):
            self._check_owned()
            return await self._tools.lanes.call(step, *args, **options)

    async def _call_steps(self, steps: Iterator[None]) -> None:
        """Run a blocking generator, which yields between its steps."""
        is_done = False
        while not is_done:
            is_done = bool(await self._call(lambda: next(steps, True)))

    async def _merge_all(self, kind: Round, report: Report) -> None:
        failed: list[set[str]] = []
        until_ns = None  # every tenant gets one large merge, however late its turn is
        for _ in range(PASSES_MAX):
            due = await self._call(self.due_merges, kind)
            jobs = [job for job in due if job.keys not in failed]
            for job in sorted(jobs, key=lambda job: not is_small(job.line_bytes)):
                if not is_small(job.line_bytes):
                    if until_ns and self._tools.clock.monotonic_ns() >= until_ns:
                        self.has_backlog = True
                        report.postponed(job.day)
                        return
                    until_ns = kind.until_ns
                try:
                    if not await self._try_merge(job, report):
                        failed.append(job.keys)
                except Overtaken:
                    await self._call(self.refresh)
                    break  # the remaining jobs were planned from the old listing
                if len(failed) >= FAILURES_MAX:
                    return
            if not jobs:
                return

    async def _try_merge(self, job: MergeJob, report: Report) -> bool:
        """Do a merge when it is its turn; report a failure, and return False then."""
        lanes = self._tools.lanes
        try:
            async with lanes.admitted(self.tenant, job.line_bytes):
                self._check_owned()
                replaced = await lanes.call(self._merge, job, report)
        except NotReady, Overtaken, TenantLost:
            raise
        except Exception as error:  # noqa: BLE001  # continue with other days
            report.failed(job.day, error)
            return False
        if replaced:  # even if the tenant has moved, as its new owner will not do it
            await self._tools.copies.drop_replaced(self.tenant, replaced)
        return True

    def _merge(self, job: MergeJob, report: Report) -> Sequence[str]:
        """Do one merge; return the packs that it replaced."""
        tools, is_clean = self._tools, True
        started_ns = tools.clock.monotonic_ns()
        try:
            outcome = tools.jobs.run(merge_files, self._begun(job))
        except PackDamaged as error:
            self.bad_packs[error.key] = str(error)
            report.set_aside(str(error))
            outcome, is_clean = None, False
        if outcome is None:
            [file, *others] = job.files
            if not others and (own := file.due_of(job.due)):
                self._tried[file.key] = own, is_clean
            return ()
        self._add_merge(outcome.files)
        for file in outcome.files:
            if own := file.due_of(job.due):
                self._tried[file.key] = own, True
        tools.on_changed(self.tenant)
        report.merged(
            job.day, outcome, (tools.clock.monotonic_ns() - started_ns) / NS_PER_S
        )
        return outcome.record.packs

    def _begun(self, job: MergeJob) -> MergeJob:
        began_ns = self._tools.policy.holds.latest_now_ns()
        return replace(job, known=self.catalog.keys(), began_ns=began_ns)

    def _add_merge(self, files: Sequence[FileSummary]) -> None:
        """Add the index files of a merge that is just done, and begin its delay."""
        self.catalog.add(files)
        self._merge_ages.note_new(files[-1].key)

    def _drop_days(self, cutoff: Cutoff, report: Report) -> Iterator[None]:
        tools = self._tools
        for day, files in days_over(self.catalog.live(), cutoff).items():
            job = self._begun(MergeJob(self.tenant, Group(tuple(files)), Due()))
            self._add_merge([tools.jobs.run(drop_files, job, cutoff.limit)])
            tools.on_changed(self.tenant)
            packs, size = len(pack_keys_of(files)), sum(f.size_bytes for f in files)
            report.dropped(day, cutoff.limit, packs=packs, size_bytes=size)
            yield

    async def _clean(self, kind: Round, cutoff: Cutoff, report: Report) -> None:
        # Merging may have taken hours, so requests and limits are read again.
        await self._call(self.update_due)
        if self._tools.policy.holds.reason_of(self.tenant):
            return
        try:
            await self._call_steps(self._end_merges(kind, cutoff, report))
        finally:
            self._tools.on_changed(self.tenant)

    def _end_merges(
        self, kind: Round, cutoff: Cutoff, report: Report
    ) -> Iterator[None]:
        ripe = {key for key, left_ns in self.delays_left_ns().items() if not left_ns}
        cleaner = self.cleaner(cutoff, report)
        dropped = [
            merge.day
            for merge in self.catalog.open_merges()
            if merge.key in ripe and merge.size_limit
            if not cleaner.undo_reason(merge)
        ]
        if dropped:
            end_ns = end_ns_of(max(dropped))
            self._tools.patterns.scrub(self.tenant, Tombstones(), before_ns=end_ns)
        yield from cleaner.clean(ripe, checks_all=kind.is_manual)

    def _mark_processed(self, kind: Round) -> None:
        """Scrub the patterns, then mark requests whose entries are in no live file."""
        tools, due = self._tools, self._due
        if tools.policy.holds.reason_of(self.tenant):
            return
        done = [
            request
            for request in self._evicted
            if request in due.unprocessed and self._is_in_no_pack(request)
        ]
        tombstones = self.pattern_tombstones(kind)
        state = tombstones, tools.clock.now_ns() // DAY_NS
        if done or kind.is_manual or state != self._scrubbed:
            tools.patterns.scrub(self.tenant, tombstones)
            self._scrubbed = state
        for request in done:
            tools.policy.mark_processed(self.tenant, request.id)
        ids = {request.id for request in done}
        self._due = replace(
            due, processed=due.processed | ids, erasing=due.erasing | ids
        )

    def _is_in_no_pack(self, request: DeleteRequest) -> bool:
        def is_clean(file: FileSummary) -> bool:
            due, had_no_match = self._tried.get(file.key, (Due(), False))
            is_checked = had_no_match and request in due.requests
            return is_checked or file.due_of(Due((request,))) is None

        is_indexed = self._evicted[request].isdisjoint(self.catalog.unindexed())
        return is_indexed and all(map(is_clean, self.catalog.live()))
