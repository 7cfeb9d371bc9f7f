"""Run one leaf of a plan on worker threads: read, evaluate, merge, stop early.

A run has no threads of its own. It works in slices on a shared pool: after SLICE_NS a
slice queues again behind those of other queries, so a long query does not delay short
ones. At most one unit per thread is in memory, and at most `ahead_max` partial results
wait for earlier ones. The caller's thread reads at most one unit, see `LeafRun.start`.
"""

import heapq
import threading
import time
from collections.abc import Sequence
from concurrent.futures import Executor, Future
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeGuard

from loki_py.errors import DataUnreadable
from loki_py.logql.question import LeafQuestion
from loki_py.model.batch import EntryBatch
from loki_py.model.checkpoints import checkpoint
from loki_py.model.runs import TimeRuns
from loki_py.model.scan import ReadStats, Scan
from loki_py.model.units import ScanUnit
from loki_py.querier.merge import MergedUnits
from loki_py.querier.result_cache import LeafResults

SLICE_NS = 10_000_000
"""How long one query may hold a worker thread before others get their turn."""

NEAR_NS = 5_000_000
"""A unit that is read in less time was at hand: nothing is gained by reading others
meanwhile that may not be needed."""

MAP_NS = 25_000_000
"""How long evaluating some rows should take at most: a cancelled query runs until the
current rows are done."""

MAP_ROWS_FIRST = 65_536
"""Rows that are evaluated together at first, before their speed is known."""

MAP_ROWS_FIRST_BY_LINE = 4_096
"""The same if lines may be processed one by one."""

MAP_ROWS_MIN = 512
"""The smallest number of rows evaluated together, however slow they are."""

QUEUED_MAX = 16
"""Units in the order of the scan that wait at once, where making all would cost much;
more than there are threads."""

PIECE_ROWS_MAX = 100_000
"""A large unit of more rows is cut before it is read, whatever the query."""

LOCAL_ROWS_MAX = 200_000
"""The same for local units, whose lines are not copied."""

UNCUT_ROWS_MAX = 8_192
"""To read so many local rows costs less than to cut them."""

SMALL_PIECES_MAX = 4
"""How many pieces are cut small for a query that may need only a few rows."""


class Evaluator(Protocol):
    """What a run asks of the evaluation of a leaf."""

    def map(self, batch: EntryBatch) -> Any:
        """Return the batch's partial result; called on threads, several at once."""
        ...

    def add(self, partial: Any) -> None:
        """Take a partial result in; one call at a time, in the units' order."""
        ...

    def enough(self, bound_ns: int, /) -> bool:
        """Return whether rows no newer (older) than this cannot change the result."""
        ...


class TimesEvaluator(Protocol):
    """An evaluator with a true `counts_times`: it needs only the times of a unit."""

    def map_times(self, pieces: Sequence[TimeRuns]) -> Any:
        """Return the same partial result as `map`."""
        ...


class ReadWatch(Protocol):
    """Gets the cost of each unit after it was read; raises to end the query."""

    def note(self, stats: ReadStats) -> None: ...


@dataclass(frozen=True, slots=True)
class RunPolicy:
    """How a leaf is run.

    Attributes:
        workers: slices that may be at work at once.
        ahead_max: units begun but not added; small where the leaf stops early.
        alone_max: units that one thread reads before others join it; the second number
            counts once a unit was read in less than NEAR_NS.
        map_rows_first: rows that are evaluated at once at first.
        cut_small: whether large units are cut as small as they can be, for
            leaves that want the newest few rows.
        partial_allowed: whether the answer may miss data that cannot be read.
    """

    workers: int
    ahead_max: int
    alone_max: tuple[int, int] = (0, 0)
    map_rows_first: int = MAP_ROWS_FIRST
    cut_small: bool = False
    partial_allowed: bool = False


@dataclass(frozen=True, slots=True)
class _Task:
    unit: ScanUnit
    index: int | None
    """Position among the units read; None where the unit is to be cut."""


@dataclass(slots=True, eq=False)
class LeafRun:
    """One leaf at work. `start` once; then `done` tells the end.

    Attributes:
        question: what the evaluator answers, for units that are evaluated where
            they lie.
        results: of earlier queries, and for later ones.
        done: completes when no thread works for the run any more, with the
            error that ended it, if any.
        stats: what was read so far.
        warnings: what is missing from the answer.
    """

    scan: Scan
    evaluator: Evaluator
    pool: Executor
    policy: RunPolicy
    watch: ReadWatch
    question: LeafQuestion | None = None
    results: LeafResults | None = None
    done: "Future[None]" = field(default_factory=Future)
    stats: ReadStats = field(default_factory=ReadStats)
    warnings: list[str] = field(default_factory=list)
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _heap: list[tuple[int, int, ScanUnit, bool]] = field(default_factory=list)
    _units: Sequence[ScanUnit] = ()
    _queued: int = 0
    _pushed: int = 0
    _begun: int = 0
    _added: int = 0
    _bounds_ns: dict[int, int] = field(default_factory=dict)
    _ready: dict[int, Sequence[Any]] = field(default_factory=dict)
    _cutting: int = 0
    _running: int = 0
    _map_rows: int = 0
    _timed: TimesEvaluator | None = None
    _adding: bool = False
    _stopped: bool = False
    _is_near: bool = False
    _error: BaseException | None = None

    def start(self, units: Sequence[ScanUnit]) -> None:
        """Begin. The first lines of a unit that is at hand are read at once.

        They are often all that is needed, and a thread would take as long to start.
        """
        self.done.set_running_or_notify_cancel()
        self._map_rows = self.policy.map_rows_first
        if counts_times(self.evaluator):
            self._timed = self.evaluator
        with self._lock:
            self._units = units
            at_once = QUEUED_MAX if isinstance(units, MergedUnits) else len(units)
            for _ in range(at_once):
                self._queue_next()
        if self.scan.rows_wanted and self._heap and self._heap[0][2].is_at_hand:
            self._running += 1
            self._slice(length_ns=0)
            return
        with self._lock:
            self._wake()
            self._end_if_idle()

    def stop(self) -> None:
        """Begin nothing more; results of running work are not used."""
        with self._lock:
            self._stopped = True
            self._heap.clear()

    def _queue_next(self) -> None:
        if self._queued < len(self._units):
            self._push(self._units[self._queued], whole=False)
            self._queued += 1

    def _push(self, unit: ScanUnit, *, whole: bool) -> None:
        bound_ns = -unit.max_ns if self.scan.newest_first else unit.min_ns
        self._pushed += 1
        heapq.heappush(self._heap, (bound_ns, self._pushed, unit, whole))

    def _may_begin(self) -> bool:
        """Return whether a unit can be begun now; the lock is held."""
        if self._stopped or not self._heap:
            return False
        return not self._cutting and self._begun - self._added < self.policy.ahead_max

    def _wake(self) -> None:
        """Queue as many slices as there may be work for; the lock is held."""
        if not self._may_begin():
            return
        alone_max = self.policy.alone_max[self._is_near]
        workers = 1 if self._begun < alone_max else self.policy.workers
        while self._running < min(workers, len(self._heap) + self._pending):
            self.pool.submit(self._slice)
            self._running += 1

    @property
    def _pending(self) -> int:
        return len(self._bounds_ns) - len(self._ready)

    def _end_if_idle(self) -> None:
        """Complete the run if no slice is left; the lock is held."""
        if self._running == 0 and not self.done.done():
            if self._error is None:
                self.done.set_result(None)
            else:
                self.done.set_exception(self._error)

    def _slice(self, length_ns: int = SLICE_NS) -> None:
        until_ns = time.monotonic_ns() + length_ns
        while (task := self._take()) is not None:
            try:
                self._do(task)
                if time.monotonic_ns() >= until_ns and not self._stopped:
                    self.pool.submit(self._slice)
                    return
            except BaseException as error:  # noqa: BLE001  the waiter gets it
                self._fail(error)

    def _take(self) -> _Task | None:
        """Return what to do next; None ends the slice."""
        with self._lock:
            if not self._may_begin():
                self._running -= 1
                self._end_if_idle()
                return None
            bound_ns, _, unit, whole = heapq.heappop(self._heap)
            self._queue_next()
            if not whole and self._must_cut(unit):
                self._cutting += 1
                return _Task(unit, None)
            index = self._begun
            self._begun += 1
            self._bounds_ns[index] = _time_of(bound_ns, self.scan)
            return _Task(unit, index)

    def _must_cut(self, unit: ScanUnit) -> bool:
        # A query that needs more pieces than this will need many more.
        small = self.policy.cut_small and self._begun < SMALL_PIECES_MAX
        rows_max = 0 if small else PIECE_ROWS_MAX
        if unit.is_local:
            small = small and not self.scan.rows_wanted  # see `read_first`
            rows_max = UNCUT_ROWS_MAX if small else LOCAL_ROWS_MAX
        return unit.can_cut and unit.rows_max > rows_max

    def _do(self, task: _Task) -> None:
        if task.index is None:
            self._cut(task.unit)
            return
        stats = ReadStats()
        began_ns = time.monotonic_ns()
        partials = self._mapped_where_readable(task.unit, stats)
        with self._lock:
            self._is_near |= time.monotonic_ns() - began_ns < NEAR_NS
            self.stats.add(stats)
            self.watch.note(stats)
            self._ready[task.index] = partials
        self._add_ready()

    def _mapped_where_readable(self, unit: ScanUnit, stats: ReadStats) -> Sequence[Any]:
        """Return the results of the unit, or of those of its pieces that can be read.

        Raises: DataUnreadable where a part that is missing is an error.
        """
        own = ReadStats()
        pieces: Sequence[ScanUnit] = ()
        try:
            partials = self._mapped(unit, own)
        except DataUnreadable as error:
            if self.policy.partial_allowed:
                pieces = self._pieces_of(unit)
            if len(pieces) < 2:
                self._note_missing(error)
                return ()
        else:
            stats.add(own)
            return partials
        return [
            partial
            for piece in pieces
            for partial in self._mapped_where_readable(piece, stats)
        ]

    def _mapped(self, unit: ScanUnit, stats: ReadStats) -> Sequence[Any]:
        """Return what the evaluator makes of a unit's rows, or has made of them."""
        if self.results is None:
            return self._made(unit, stats)
        partials = self.results.found(unit, stats)
        if partials is None:
            partials = self._made(unit, stats)
            if not self._stopped:  # or some rows may be missing
                self.results.keep(unit, partials, stats)
        return partials

    def _made(self, unit: ScanUnit, stats: ReadStats) -> Sequence[Any]:
        """Return what the evaluator makes of a unit's rows, here or where they lie."""
        if self.question is not None and unit.maps:
            return unit.mapped(self.question, stats)
        if self._timed is not None:
            runs = unit.read_times(self.scan.columns, stats)
            if runs is not None:
                stats.units_timed += 1
                return [self._timed.map_times(runs)]
        if self.scan.rows_wanted:
            batch = unit.read_first(self.scan, stats)
        elif self.scan.fields is None:
            batch = unit.read(self.scan.columns, stats)
        else:
            batch = unit.read_parsed(self.scan.fields, self.scan.columns, stats)
        if not stats.units_repeated:
            stats.units_read += 1
        return self._mapped_in_parts(batch)

    def _mapped_in_parts(self, batch: EntryBatch) -> Sequence[Any]:
        """Return what the evaluator makes of rows; they are few where that is slow."""
        partials = []
        start = 0
        while start < len(batch) and not self._stopped:
            end = start + self._map_rows
            if len(batch) - end < self._map_rows // 2:
                end = len(batch)
            checkpoint()
            began_ns = time.monotonic_ns()
            part = batch if end - start == len(batch) else batch.slice(start, end)
            partials.append(self.evaluator.map(part))
            took_ns = max(time.monotonic_ns() - began_ns, 1)
            rows = (end - start) * MAP_NS // took_ns
            # On a busy machine it may be the thread that waited, not the rows that are
            # slow; and each part has a fixed cost.
            least = max(MAP_ROWS_MIN, self._map_rows // 2)
            self._map_rows = max(least, min(rows, PIECE_ROWS_MAX))
            start = end
        # Of rows of equal time the last comes first, as of units the newest does.
        is_last_first = self.policy.cut_small and self.scan.newest_first
        return partials[::-1] if is_last_first else partials

    def _cut(self, unit: ScanUnit) -> None:
        pieces = self._halves_of(unit) or self._pieces_of(unit)
        with self._lock:
            self._cutting -= 1
            if not self._stopped:
                for piece in pieces:
                    self._push(piece, whole=True)
            self._wake()

    def _halves_of(self, unit: ScanUnit) -> Sequence[ScanUnit]:
        """Return both halves in time of a local unit; nothing for other units.

        Its `pieces` all cover about the same time, so each would have to be read.
        """
        low_ns, end_ns = unit.min_ns, unit.max_ns + 1
        middle_ns = (low_ns + end_ns + 1) // 2
        if unit.rows_max > LOCAL_ROWS_MAX or not low_ns < middle_ns < end_ns:
            return ()
        if not unit.is_local:
            return ()
        spans = (low_ns, middle_ns), (middle_ns, end_ns)
        return [unit.narrowed(start_ns=low, end_ns=high) for low, high in spans]

    def _pieces_of(self, unit: ScanUnit) -> Sequence[ScanUnit]:
        try:
            return unit.pieces()
        except DataUnreadable as error:
            self._note_missing(error)
            return ()

    def _note_missing(self, error: DataUnreadable) -> None:
        if not self.policy.partial_allowed:
            raise error
        with self._lock:
            if str(error) not in self.warnings:
                self.warnings.append(str(error))

    def _add_ready(self) -> None:
        """Add the finished results that are next in order; one slice at a time."""
        with self._lock:
            if self._adding:
                return
            self._adding = True
        while True:
            with self._lock:
                if self._stopped or self._added not in self._ready:
                    self._adding = False
                    return
                partials = self._ready.pop(self._added)
                del self._bounds_ns[self._added]
            for partial in partials:
                checkpoint()
                self.evaluator.add(partial)
            with self._lock:
                self._added += 1
                self._stop_if_enough()
                self._wake()

    def _stop_if_enough(self) -> None:
        """Stop if no remaining unit can change the result; the lock is held."""
        if self._cutting:
            return
        bound_ns = self._bounds_ns.get(self._added)
        if bound_ns is None and self._heap:
            bound_ns = _time_of(self._heap[0][0], self.scan)
        if bound_ns is not None and self.evaluator.enough(bound_ns):
            later = len(self._units) - self._queued
            self.stats.units_unneeded += len(self._heap) + later
            self._stopped = True
            self._heap.clear()

    def _fail(self, error: BaseException) -> None:
        with self._lock:
            if not self._stopped:
                self._error = error
            self._stopped = True
            self._heap.clear()


def counts_times(evaluator: Evaluator) -> TypeGuard[TimesEvaluator]:
    """Return whether times are all that the evaluator needs."""
    return getattr(evaluator, "counts_times", False)


def _time_of(key_ns: int, scan: Scan) -> int:
    """Return the time for a position in the queue."""
    return -key_ns if scan.newest_first else key_ns
