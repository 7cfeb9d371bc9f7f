"""Keep the closed days of all tenants merged, and delete what no query needs any more.

The work follows from the object store alone, so a crash loses nothing. If two
compactors both think they own a day, they waste work but lose no data.

Owns one task; the work is done on threads, and in the process that merges.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial

from prometheus_client import CollectorRegistry

from loki_py.compaction.day import Outcome, TenantDay
from loki_py.compaction.days import Days, Work
from loki_py.compaction.jobs import Removing, are_without
from loki_py.compaction.process import Merging
from loki_py.config.units import DAY_NS
from loki_py.errors import LokiError, NotReady
from loki_py.model.object_keys import ObjectKind, parts_of_key
from loki_py.model.removals import Removals
from loki_py.runtime.clock import Clock
from loki_py.runtime.logs import logger_of
from loki_py.runtime.metrics import Metrics
from loki_py.runtime.tasks import end_task
from loki_py.storage.abc import ObjectStore

RECENT_NS = 7 * DAY_NS
"""After a start, older days that have a single index file are assumed to be merged."""

log = logger_of("compactor")


OnRemoved = Callable[[str, Removing, int], None]
"""Called with a tenant, delete requests, and a time: no pack written until then has
their entries any more. Only the compactor that owns the tenant's day "" calls it."""

OnReplaced = Callable[[str, Collection[str]], Awaitable[None]]
"""Called with a tenant and packs whose entries are in others now."""


@dataclass(frozen=True, slots=True)
class CompactionSettings:
    """When the compactor works.

    Attributes:
        interval_ns: how often to look for work; 0 works only on request.
        closed_ns: how long after its end a day is closed.
    """

    interval_ns: int
    closed_ns: int


@dataclass(frozen=True, slots=True)
class _Removed:
    """The deletions that a round carries out for a tenant.

    Attributes:
        through_ns: days that were written until then are closed.
        others: the index files of each closed day that another compactor owns.
    """

    removing: Removing
    through_ns: int
    others: list[frozenset[str]]


@dataclass(slots=True)
class Rounds:
    """The compactor's progress, for its status page.

    Attributes:
        due: days that wait.
        running: the day that is worked on.
        done: the work of the last round that had any, by day.
    """

    due: tuple[TenantDay, ...] = ()
    running: TenantDay | None = None
    done: Mapping[TenantDay, Work] = field(default_factory=dict)


class CompactorMetrics:
    """Everything the compactor counts; each attribute is one metric."""

    def __init__(self, registry: CollectorRegistry) -> None:
        new = Metrics(registry, "loki_compactor_")
        counter, gauge = new.counter, new.gauge
        self.running = gauge("running", "1 while days are merged, else 0.")
        self.last_success = gauge(
            "last_successful_run_timestamp_seconds",
            "When all that was due had been looked at.",
        )
        self.failures = counter("failures_total", "Days to be tried again.")
        self.merges = counter("merges_total", "Merges published.")
        self.entries = counter("entries_total", "Entries written by merges.")
        self.line_bytes = counter(
            "line_bytes_total", "Bytes of lines written by merges."
        )
        self.duplicates = counter("duplicates_total", "Duplicates dropped by merges.")
        self.removed = counter(
            "removed_entries_total", "Deleted and expired entries dropped by merges."
        )
        self.deleted_objects = counter(
            "deleted_objects_total", "Objects deleted that no query needed any more."
        )


@dataclass(slots=True, eq=False)
class Compactor:
    """Merges days, one at a time.

    Attributes:
        owns: returns whether this compactor is responsible for a day.
        removing_of: returns what is to be removed of a tenant at a time; blocking.
    """

    store: ObjectStore
    merging: Merging
    days: Days
    settings: CompactionSettings
    clock: Clock
    metrics: CompactorMetrics
    owns: Callable[[TenantDay], bool]
    removing_of: Callable[[str, int], Removing]
    on_removed: OnRemoved
    on_replaced: OnReplaced | None = None
    rounds: Rounds = field(default_factory=Rounds)
    _removed: dict[str, _Removed] = field(default_factory=dict)
    _told: dict[str, frozenset[str]] = field(default_factory=dict)
    _one_at_a_time: asyncio.Lock = field(default_factory=asyncio.Lock)
    _is_stopping: bool = False
    _task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Begin to look for work."""
        if self.settings.interval_ns:
            self._task = asyncio.create_task(self._run(), name="compactor")

    async def stop(self) -> None:
        """Abort the running merge; the next compactor begins it again."""
        self._is_stopping = True
        while self._one_at_a_time.locked():
            await asyncio.to_thread(self.merging.end)
            await asyncio.sleep(0.01)
        await end_task(self._task)

    def aside(self) -> Mapping[TenantDay, list[str]]:
        """Return why some data is not merged, by day."""
        return self.days.aside()

    async def run(self, *, closed: bool = False) -> Mapping[TenantDay, Work]:
        """Do all that is due; return what was done.

        Args:
            closed: treat all days as closed, including today.

        Raises: Unavailable if the object store cannot be listed.
        """
        async with self._one_at_a_time:
            self.days.look_again()
            return await self._round(self.clock.now_ns(), closed=closed)

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(self.settings.interval_ns / 1e9)
            # Expired entries are removed once a day. Otherwise each round would rewrite
            # packs for the few entries that expired since the last one.
            today_ns = self.clock.now_ns() // DAY_NS * DAY_NS
            try:
                async with self._one_at_a_time:
                    await self._round(today_ns, closed=False)
            except (LokiError, OSError) as error:
                log.warning("nothing was compacted", reason=str(error))
            except Exception:
                log.exception("compaction broke")

    async def _round(
        self, expired_ns: int, *, closed: bool
    ) -> Mapping[TenantDay, Work]:
        """Bring all days that are due up to date."""
        done: dict[TenantDay, Work] = {}
        self.metrics.running.set(1)
        try:
            due = await asyncio.to_thread(self._find_due, expired_ns, closed=closed)
            for number, (place, (keys, removing)) in enumerate(due.items()):
                self.rounds.due = tuple(due)[number + 1 :]
                self.rounds.running = place
                work = Work()
                await self._work_on(place, keys, removing, work)
                if work:
                    done[place] = work
                    self.rounds.done = done
            await asyncio.to_thread(self._tell_removed, done)
            await asyncio.to_thread(self._delete_patterns, expired_ns)
        finally:
            self.rounds.running, self.rounds.due = None, ()
            self.metrics.running.set(0)
            await asyncio.to_thread(self.merging.end)
        self.metrics.last_success.set(self.clock.now_ns() / 1e9)
        return done

    def _find_due(
        self, expired_ns: int, *, closed: bool
    ) -> dict[TenantDay, tuple[frozenset[str], Removing]]:
        """Return the days that need work, with their index files. Blocking."""
        now_ns = self.clock.now_ns()
        found: dict[TenantDay, tuple[frozenset[str], Removing]] = {}
        seen: set[TenantDay] = set()
        for tenant, days in self._tenants("index"):
            removing = self.removing_of(tenant, expired_ns)
            through_ns = now_ns
            others = []
            for place, keys in days.items():
                end_ns = _end_ns_of(place.day)
                is_closed = closed or end_ns + self.settings.closed_ns <= now_ns
                if not is_closed:
                    through_ns = min(through_ns, end_ns - DAY_NS)
                    continue
                if not self.owns(place):
                    others.append(keys)
                    continue
                seen.add(place)
                is_old = end_ns + RECENT_NS < now_ns
                if not self.days.is_done(place, keys, removing, is_old=is_old):
                    found[place] = keys, removing
            if self.owns(TenantDay(tenant, "")):
                self._removed[tenant] = _Removed(removing, through_ns, others)
        self.days.keep_only(seen)
        return found

    def _tell_removed(self, done: Mapping[TenantDay, Work]) -> None:
        """Report the finished delete requests of tenants that are done. Blocking."""
        removed, self._removed = self._removed, {}
        unfinished = {place.tenant for place, work in done.items() if work.problem}
        unfinished.update(place.tenant for place in self.days.aside())
        for tenant in removed.keys() - unfinished:
            each = removed[tenant]
            told = self._told.get(tenant, frozenset())
            closed = [
                request
                for request in each.removing.requests
                if request.created_ns <= each.through_ns
            ]
            new = Removing(tuple(each for each in closed if each.id not in told))
            if new and all(self._are_without(keys, new) for keys in each.others):
                self.on_removed(tenant, new, each.through_ns)
                self._told[tenant] = frozenset(request.id for request in closed)

    def _are_without(self, keys: frozenset[str], removing: Removing) -> bool:
        return self.merging.ask(partial(are_without, keys=keys, removing=removing))

    def _delete_patterns(self, expired_ns: int) -> None:
        """Delete the patterns of days of which no line is left. Blocking."""
        for tenant, days in self._tenants("patterns"):
            removals = self.removing_of(tenant, expired_ns).removals()
            for place, keys in days.items():
                if self.owns(place) and _is_gone(place.day, removals):
                    for key in keys:
                        self.store.delete(key)
                    self.metrics.deleted_objects.inc(len(keys))

    def _tenants(
        self, kind: ObjectKind
    ) -> Iterator[tuple[str, dict[TenantDay, frozenset[str]]]]:
        """Yield each tenant that has objects of a kind, with their keys by day."""
        for folder in self.store.folders(""):
            days: dict[TenantDay, set[str]] = {}
            for key in self.store.list(f"{folder}/{kind}/"):
                if (parts := parts_of_key(key)) and _is_day(parts.day):
                    days.setdefault(TenantDay(parts.tenant, parts.day), set()).add(key)
            if days:
                tenant = next(iter(days)).tenant
                yield tenant, {place: frozenset(keys) for place, keys in days.items()}

    async def _work_on(
        self, place: TenantDay, keys: frozenset[str], removing: Removing, work: Work
    ) -> None:
        """Bring a day up to date; a failure is logged, and the next round retries."""
        if self._is_stopping:
            raise NotReady("the compactor is stopping")
        started_ns = self.clock.monotonic_ns()
        day_log = log.bind(tenant=place.tenant, day=place.day)
        try:
            await asyncio.to_thread(self.days.update, place, keys, removing, work)
        except (LokiError, OSError) as error:
            work.problem = str(error)
            self.metrics.failures.inc()
            day_log.warning("day not compacted", reason=str(error))
        seconds = (self.clock.monotonic_ns() - started_ns) / 1e9
        for merged in work.merged:
            self._tell(place, merged, seconds)
            if self.on_replaced is not None:
                await self.on_replaced(place.tenant, merged.replaced_packs)
        self.metrics.deleted_objects.inc(work.deleted)

    def _tell(self, place: TenantDay, merged: Outcome, seconds: float) -> None:
        """Count and log a merge."""
        metrics = self.metrics
        metrics.merges.inc()
        metrics.entries.inc(merged.rows)
        metrics.line_bytes.inc(merged.line_bytes)
        metrics.duplicates.inc(merged.duplicates)
        metrics.removed.inc(merged.removed)
        log.info(
            "day compacted",
            tenant=place.tenant,
            day=place.day,
            entries=merged.rows,
            duplicates=merged.duplicates,
            removed=merged.removed,
            packs=merged.packs_written,
            seconds=round(seconds, 1),
        )


def _is_day(text: str) -> bool:
    """Return whether a folder's name is a day: others may write to the store."""
    try:
        datetime.fromisoformat(text)
    except ValueError:
        return False
    return True


def _end_ns_of(day: str) -> int:
    """Return when a day, yyyy-mm-dd, is over."""
    seconds = int(datetime.fromisoformat(f"{day}T00:00:00+00:00").timestamp())
    return seconds * 1_000_000_000 + DAY_NS


def _is_gone(day: str, removals: Removals) -> bool:
    """Return whether all lines of a day are expired or deleted, of any stream."""
    end_ns = _end_ns_of(day)
    return end_ns <= removals.kept_from_ns or any(
        not (each.matchers or each.filter)
        and each.start_ns <= end_ns - DAY_NS
        and end_ns <= each.end_ns
        for each in removals.requests
    )
