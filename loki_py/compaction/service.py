"""Run the compactor's rounds over all tenants that belong to this process.

All work is derived from the object store, so a crash loses nothing. If two compactors
both think they own a tenant, they waste work but lose no data. One tenant's failure is
counted, and the other tenants are still processed.

Owns five tasks, and during a round one more for each tenant that is due; the work is
done on threads and in the merge process.
"""

import asyncio
import contextlib
import re
import shutil
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice
from pathlib import Path
from typing import Any, Protocol

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import end_task, for_each, stepwise, supervise
from loki_py.base.time_units import DAY_NS, MINUTE_NS, NS_PER_S
from loki_py.compaction.audit import needs_audit
from loki_py.compaction.catalog import folder_of
from loki_py.compaction.disk_share import DiskShare
from loki_py.compaction.installations import RENEWAL_NS
from loki_py.compaction.policy import disk_cutoff_of
from loki_py.compaction.preview import PlannedAction, preview_of
from loki_py.compaction.reports import CompactorMetrics, DayReport, Report
from loki_py.compaction.size_limits import Cutoff
from loki_py.compaction.tenant import (
    CompactorContext,
    Round,
    TenantCompactor,
    TenantLost,
)
from loki_py.compaction.workspace import Overtaken
from loki_py.errors import LokiError, NotReady
from loki_py.model.losses import Loss
from loki_py.storage.inventory import tenants_in

IDLE_ROUNDS = 6
"""An idle tenant is listed only once in this many rounds, as listings cost money."""

ROUND_NS = 5 * MINUTE_NS
"""After this long, a scheduled round leaves the remaining large merges to the next one,
which begins at once. So a backlog does not keep other tenants from their rounds."""

REASONS_MAX = 20
"""Maximum number of tenants whose reason for suspended deletion is logged and shown."""

LINGER_S = 10
"""How long an idle merge process is kept alive, since starting it takes a second."""

SCRATCH_AGE_NS_MAX = DAY_NS
"""The scratch files of another instance id are removed at this age. They were ours
under a former host name, or their compactor is gone. Files that are this far in the
future are removed too, because they would outlast any delete request."""

# Only these are removed, because Loki keeps its own files in the same parent folder.
_SCRATCH_FILE = re.compile(r"-?\d+\.(parquet|arrows)")

log = logger_of("compactor")


class HotCopies(Protocol):
    """The hot tier of this process's ingester."""

    def hot_tier_bytes(self) -> int: ...

    async def shrink_hot_tier(self, bytes_max: int) -> int: ...


@dataclass(slots=True)
class CompactorProgress:
    """What the status page shows.

    Attributes:
        unfinished: the tenants that are waiting or being processed in this round.
        done: the reports of the most recent round that did any work.
        failure: the first error of the most recent round; empty if it had none.
        began_ns, finished_ns: when the running work began, and when a round last
            reached all tenants; on the monotonic clock.
    """

    unfinished: set[str] = field(default_factory=set)
    done: Sequence[DayReport] = ()
    failure: str = ""
    began_ns: int | None = None
    finished_ns: int | None = None


@dataclass(slots=True, eq=False)
class Compactor:
    """Runs compaction rounds; `CompactorContext.lanes` bounds what runs at once.

    Attributes:
        identify: returns the id of this installation, which all its compactors share.
        interval_ns: time between rounds; with 0, rounds run only on request.
        owns: returns whether this compactor is responsible for a tenant, or None if the
            ring does not say. Then a running round goes on, but no new one begins for
            the tenant. Called only on the event loop.
        disk: in single-process mode, the disk limit and the hot tier. The hot tier is
            shrunk before any day is dropped.
        scratch: the `Workspace.folder` of its jobs.
        on_confirmed: notifies the processes that hide expired entries.
        rules_changed: set it when the overrides have changed.
    """

    tools: CompactorContext
    metrics: CompactorMetrics
    identify: Callable[[], Awaitable[str]]
    interval_ns: int
    owns: Callable[[str], bool | None] = lambda _: True
    disk: tuple[DiskShare, HotCopies] | None = None
    scratch: Path | None = None
    on_confirmed: Callable[[], Awaitable[None]] | None = None
    rules_changed: asyncio.Event = field(default_factory=asyncio.Event)
    progress: CompactorProgress = field(default_factory=CompactorProgress)
    _tenants: dict[str, TenantCompactor] = field(default_factory=dict)
    _rounds_to_skip: dict[str, int] = field(default_factory=dict)
    _one_at_a_time: asyncio.Lock = field(default_factory=asyncio.Lock)
    _has_worked: asyncio.Event = field(default_factory=asyncio.Event)
    _suspects: set[str] = field(default_factory=set)
    _has_suspects: asyncio.Event = field(default_factory=asyncio.Event)
    _tasks: list[asyncio.Task[None]] = field(default_factory=list)
    _work: asyncio.Task[Any] | None = None

    async def start(self) -> None:
        for run in (
            self._run,
            self._renew,
            self._follow_rules,
            self._follow_suspects,
            self._release_when_idle,
        ):
            self._tasks.append(supervise(run, "compactor", is_essential=False))

    async def stop(self) -> None:
        """Abort the running round; the next compactor begins it again."""
        for task in self._tasks:
            await end_task(task)
        with contextlib.suppress(LokiError, OSError):  # raised to its caller too
            await end_task(self._work)
        await asyncio.to_thread(self.tools.jobs.close)

    def held(self) -> list[str]:
        """Return why deletion is suspended, or why retention ignores the wall clock."""
        notice = self.tools.policy.holds.notice()
        return list(dict.fromkeys(filter(None, [notice, *self.hold_reasons()])))

    def hold_reasons(self) -> list[str]:
        """Return why deletion is suspended globally, else for the first few tenants."""
        holds = self.tools.policy.holds
        if holds.reason():
            return [holds.reason()]
        reasons = islice(filter(None, map(holds.reason_of, self._tenants)), REASONS_MAX)
        waiting = holds.installations.waiting_changes()
        return list(dict.fromkeys((*reasons, *waiting)))[:REASONS_MAX]

    def shortenings(self) -> list[str]:
        """Describe the changes of retention that can still be undone."""
        installations = self.tools.policy.holds.installations
        return installations.shortenings(now_ns=self.tools.clock.now_ns())

    def set_aside(self) -> list[tuple[str, str, str]]:
        """Return tenant, day and problem of each object that cannot be read."""
        return [
            (tenant, folder_of(key), problem)
            for tenant, own in self._tenants.copy().items()
            for key, problem in own.set_aside().items()
        ]

    def losses(self) -> Iterator[Loss]:
        """Yield the known losses of our tenants' objects."""
        return chain.from_iterable(
            own.losses() for own in self._tenants.copy().values()
        )

    def suspect(self, tenant: str) -> None:
        """Audit a tenant without waiting for its round, if it is ours."""
        if self.owns(tenant):
            self._suspects.add(tenant)
            self._has_suspects.set()

    def reread_holds(self) -> None:
        """Follow a confirmation without waiting for a round."""
        self._has_suspects.set()

    async def run(
        self, *, closed: bool = False, upgrades: bool = False
    ) -> Sequence[DayReport]:
        """Run a manual round now; return reports of what was done.

        Raises: Unavailable if the object store cannot be listed.
        """
        kind = Round(True, closed, upgrades=upgrades)
        return await self._run_exclusively(lambda: self._round(kind))

    async def run_scheduled(self) -> Sequence[DayReport]:
        """Run one scheduled (not manual) round."""

        def kind() -> Round:
            return Round(until_ns=self.tools.clock.monotonic_ns() + ROUND_NS)

        return await self._run_exclusively(lambda: self._round(kind()))

    async def preview(
        self, *, closed: bool = False, upgrades: bool = False
    ) -> tuple[list[PlannedAction], list[DayReport]]:
        """Return what `run` would remove, and reports of tenants whose preview failed.

        Raises: Unavailable.
        """
        kind = Round(True, closed, upgrades=upgrades)
        await self._identify()

        async def work() -> tuple[list[PlannedAction], list[DayReport]]:
            await asyncio.to_thread(self.tools.policy.holds.update, write=False)
            await self._find_tenants()
            return await asyncio.to_thread(self._preview, kind)

        return await self._run_exclusively(work)

    async def confirm(self) -> None:
        """Accept the current clock and retention settings.

        Raises: Unavailable.
        """
        await self._identify()
        log.warning(
            "an operator confirms clock and retention", held="; ".join(self.held())
        )
        await self._run_exclusively(
            lambda: asyncio.to_thread(self.tools.policy.holds.confirm)
        )
        self.metrics.held.set(0)
        if self.on_confirmed is not None:
            await self.on_confirmed()

    async def _run(self) -> None:
        await self._logged(self._run_exclusively(self._record_start))
        await self._logged(self._find_suspects())
        while self.interval_ns:
            has_backlog = any(own.has_backlog for own in self._tenants.values())
            is_hurried = has_backlog and not self.progress.failure
            await asyncio.sleep(0 if is_hurried else self.interval_ns / NS_PER_S)
            if failure := await self._logged(self.run_scheduled()):
                self.progress.failure = failure

    async def _renew(self) -> None:
        """Renew our installation record regularly, even if rounds are rare."""
        while not 0 < self.interval_ns <= RENEWAL_NS:
            await asyncio.sleep(RENEWAL_NS / NS_PER_S)
            await self._logged(self._run_exclusively(self._update_installations))

    async def _follow_rules(self) -> None:
        """Record and report changed overrides at once, also during a long round."""
        while await self.rules_changed.wait():
            self.rules_changed.clear()
            await self._logged(self._update_installations())
            self._report_holds()

    async def _find_suspects(self) -> None:
        """Look for losses in a directory, where listing all tenants costs nothing."""
        ledger, requests = self.tools.ledger, self.tools.policy.requests
        if ledger is None or not await asyncio.to_thread(lambda: ledger.is_local):
            return
        for tenant in await asyncio.to_thread(self._stored_tenants):
            if await asyncio.to_thread(needs_audit, ledger, requests, tenant):
                self.suspect(tenant)

    async def _follow_suspects(self) -> None:
        while await self._has_suspects.wait():
            self._has_suspects.clear()
            await self._logged(self._run_exclusively(self._check_suspects))

    async def _check_suspects(self) -> None:
        suspects, self._suspects = self._suspects, set()
        await self._update_holds()
        await self._find_tenants()
        self.metrics.held.set(bool(self.hold_reasons()))
        reports = {n: Report(n, self.metrics) for n in suspects & self._tenants.keys()}
        await self._for_each(sorted(reports), reports, TenantCompactor.check)

    async def _logged(self, work: Coroutine[Any, Any, object]) -> str:
        """Await work; log its error and return the message, or "" if it succeeds."""
        report = Report("", self.metrics)
        try:
            await work
        except Exception as error:  # noqa: BLE001  # the next round may work
            report.failed("", error)
            return report.days[""].problem
        return ""

    async def _run_exclusively[T](
        self, work: Callable[[], Coroutine[Any, Any, T]]
    ) -> T:
        """Run `work` exclusively, after any other work has ended.

        If the caller is cancelled, the work continues: its threads cannot be stopped.
        """
        await self._one_at_a_time.acquire()
        self.progress.began_ns = self.tools.clock.monotonic_ns()
        self._work = task = asyncio.create_task(work(), name="compaction")
        task.add_done_callback(self._after_work)
        await asyncio.wait({task})
        if task.cancelled():
            raise NotReady("the compactor is stopping")
        return task.result()

    def _after_work(self, _: object) -> None:
        self._work = self.progress.began_ns = None
        self._one_at_a_time.release()
        self._has_worked.set()

    async def _release_when_idle(self) -> None:
        while await self._has_worked.wait():
            self._has_worked.clear()
            await asyncio.sleep(LINGER_S)
            async with self._one_at_a_time:
                if not self._has_worked.is_set():
                    await asyncio.to_thread(self.tools.jobs.stop)

    async def _record_start(self) -> None:
        """Record the startup time in the store, unless that needs a full listing."""
        await asyncio.to_thread(self._empty_scratch)
        if await asyncio.to_thread(self.tools.policy.holds.needs_all_listings):
            await self._update_installations()
        else:
            await self._update_holds()
            if self.tools.policy.holds.installations.may_hold:
                await self._find_tenants()
        self._report_holds()

    async def _identify(self) -> None:
        installations = self.tools.policy.holds.installations
        installations.own_id = installations.own_id or await self.identify()

    async def _update_installations(self) -> None:
        await self._identify()
        await asyncio.to_thread(self.tools.policy.holds.update_installations)

    async def _update_holds(self) -> None:
        await self._identify()
        await asyncio.to_thread(self.tools.policy.holds.update)

    def _report_holds(self) -> None:
        reasons = self.hold_reasons()
        self.metrics.held.set(bool(reasons))
        for reason in reasons:
            log.warning("nothing is removed", reason=reason)
        if notice := self.tools.policy.holds.waiting_expiry():
            log.warning("expiry waits", reason=notice)

    async def _round(self, kind: Round) -> list[DayReport]:
        with self.metrics.running.track_inprogress():
            await asyncio.to_thread(self._empty_scratch)
            await self._update_holds()
            await self._find_tenants()
            self._report_holds()
            reports = {name: Report(name, self.metrics) for name in self._tenants}
            due = [name for name in self._tenants if self._is_due(name, kind)]
            await self._for_each(
                due, reports, lambda own, report: own.merge(kind, report)
            )
            if any(report.days for report in reports.values()):
                await self._update_installations()  # merging may have taken hours
            disk = await self._make_room()
            chosen = self._tenants if disk.limit else due
            known = [name for name in chosen if reports[name].is_on_course]
            await self._for_each(
                known, reports, lambda own, report: own.finish(kind, disk, report)
            )
        async for name in stepwise(due):
            is_busy = self._tenants[name].is_busy or reports[name].days
            self._rounds_to_skip[name] = 0 if is_busy else IDLE_ROUNDS - 1
        async for name in stepwise(known):
            if reports[name].is_on_course:
                sizes = (file.size_bytes for file in self._tenants[name].catalog.live())
                self.metrics.stored_bytes.labels(name).set(sum(sizes))
        done = [work for report in reports.values() for work in report.days.values()]
        self._note_finished(done)
        return done

    def _note_finished(self, done: Sequence[DayReport]) -> None:
        progress, clock = self.progress, self.tools.clock
        failures = (f"{each.tenant}: {each.problem}" for each in done if each.problem)
        progress.done, progress.failure = done or progress.done, next(failures, "")
        progress.finished_ns = clock.monotonic_ns()
        self.metrics.set_aside.set(len(self.set_aside()))
        self.metrics.last_success.set(clock.now_ns() / NS_PER_S)

    def _empty_scratch(self) -> None:
        """Remove the files of interrupted merges, which may contain deleted lines."""
        if self.scratch is None:
            return
        shutil.rmtree(self.scratch, ignore_errors=True)  # the next round retries
        now_ns = self.tools.clock.now_ns()
        for path in chain(*map(self.scratch.parent.glob, ("*/*", "*/*/*"))):
            with contextlib.suppress(OSError):
                is_stale = abs(now_ns - path.stat().st_mtime_ns) > SCRATCH_AGE_NS_MAX
                if is_stale and _SCRATCH_FILE.fullmatch(path.name):
                    path.unlink()

    async def _find_tenants(self) -> None:
        """Keep a `TenantCompactor` for each tenant that we now own."""
        stored = await asyncio.to_thread(self._stored_tenants)
        before = self._tenants
        self._tenants = {
            name: before.get(name) or TenantCompactor(name, self.tools, self.owns)
            for name in filter(self.owns, stored)
        }
        for name, own in self._tenants.items():
            if own.audit is not None:
                own.audit.pages = stored[name]
        for name in before.keys() - self._tenants.keys():
            with contextlib.suppress(KeyError):
                self.metrics.stored_bytes.remove(name)
        self._rounds_to_skip = {
            name: self._rounds_to_skip.get(name, 0) for name in self._tenants
        }

    def _stored_tenants(self) -> dict[str, frozenset[str]]:
        """Return each tenant's ledger pages, which may be all that is left of it."""
        found = dict.fromkeys(tenants_in(self.tools.store), frozenset[str]())
        return found | (
            self.tools.ledger.pages_by_tenant() if self.tools.ledger else {}
        )

    def _is_due(self, tenant: str, kind: Round) -> bool:
        """Count down the tenant's skipped rounds; return whether to process it now."""
        self._rounds_to_skip[tenant] -= 1
        return kind.is_manual or self._rounds_to_skip[tenant] < 0

    async def _for_each(
        self,
        tenants: Sequence[str],
        reports: Mapping[str, Report],
        work: Callable[[TenantCompactor, Report], Awaitable[None]],
    ) -> None:
        """Do a part of the round for these tenants concurrently; report failures."""

        async def of_one(name: str) -> None:
            own, report = self._tenants[name], reports[name]
            with self._working_on(report):
                try:
                    await work(own, report)
                except (TenantLost, Overtaken) as why:
                    report.interrupted(str(why))
                    own.has_backlog = True  # the next round forgets or resumes it

        await for_each(of_one, tenants)

    @contextlib.contextmanager
    def _working_on(self, report: Report) -> Iterator[None]:
        self.progress.unfinished.add(report.tenant)
        try:
            yield
        except Exception as error:  # noqa: BLE001  # continue with other tenants
            report.failed("", error)
        finally:
            self.progress.unfinished.discard(report.tenant)

    async def _make_room(self) -> Cutoff:
        """Shrink the hot tier to fit the disk share; return the cutoff for old days."""
        if self.disk is None:
            return Cutoff()
        share, hot_tier = self.disk
        if await asyncio.to_thread(share.has_hot_tier):
            room_bytes = await asyncio.to_thread(self._room_bytes)
            object_bytes = await asyncio.to_thread(share.object_bytes)
            await hot_tier.shrink_hot_tier(max(room_bytes - object_bytes, 0))
        return await asyncio.to_thread(self._disk_cutoff)

    def _room_bytes(self) -> int:
        """Return the bytes that the object store and the hot tier may use. Blocking."""
        assert self.disk is not None
        share, hot_tier = self.disk
        hot_bytes = hot_tier.hot_tier_bytes() if share.has_hot_tier() else 0
        return share.bytes_max() - max(share.local_bytes() - hot_bytes, 0)

    def _disk_cutoff(self) -> Cutoff:
        if self.disk is None:
            return Cutoff()
        catalogs = (own.catalog for own in self._tenants.values())
        return disk_cutoff_of(catalogs, self._room_bytes())

    def _preview(self, kind: Round) -> tuple[list[PlannedAction], list[DayReport]]:
        reports = {name: Report(name, self.metrics) for name in self._tenants}
        for name, own in self._tenants.items():
            with self._working_on(reports[name]):
                own.update_due()
                own.refresh()
        rows, disk = [], self._disk_cutoff()
        for name, own in self._tenants.items():
            if not reports[name].days:
                with self._working_on(reports[name]):
                    rows += preview_of(own, self.tools, kind, disk, reports[name])
        return rows, [work for each in reports.values() for work in each.days.values()]
