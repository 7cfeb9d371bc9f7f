"""Run queries on worker threads, fairly among tenants.

Owns a pool of threads, of which each tenant uses at most as many as there are cores. A
query first waits for its turn; then it shares the tenant's threads with the tenant's
other running queries. No tenant waits for the queries of another. If the task that
awaits a query is cancelled, no further unit is begun. The constructor starts the
threads; `close` waits for running units.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import Executor
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TypeVar

from loki_py.logql.question import LeafQuestion
from loki_py.model.scan import ReadStats, Scan
from loki_py.model.stream_list import LISTED_MIN
from loki_py.model.units import ScanUnit
from loki_py.querier.leaf_run import (
    MAP_ROWS_FIRST,
    MAP_ROWS_FIRST_BY_LINE,
    Evaluator,
    LeafRun,
    ReadWatch,
    RunPolicy,
    counts_times,
)
from loki_py.querier.merge import MergedUnits
from loki_py.querier.result_cache import UNITS_LOOKED_UP_MAX, LeafResults
from loki_py.querier.small_units import small_joined
from loki_py.replicas.remote_units import grouped
from loki_py.runtime.scheduler import (
    TENANTS_AT_ONCE,
    WORKER_NICENESS,
    FairSemaphore,
    FairThreadPool,
    Job,
    LoopExecutor,
)

T = TypeVar("T")

AHEAD_PER_WORKER = 8
"""Partial results per worker that may wait for earlier ones."""

AHEAD_PER_WORKER_EARLY = 2
"""The same if a few rows may be enough: reading far ahead would be wasted."""


UNITS_ALONE = 4
"""Units that one thread reads alone if a few rows may be enough: what other threads
read meanwhile is mostly not needed."""

UNITS_ALONE_FAR = 1
"""The same if units have to be fetched: waiting for several in turn would take long."""

UNITS_ALONE_NEAR = 16
"""The same if the first turns out to be at hand, as row groups are that were read
lately. Those that may have the newest lines of an application are mostly fewer."""

ROWS_ALONE_MAX = 131_072
"""Up to this many rows in total, one thread is faster than several."""


@dataclass(frozen=True, slots=True)
class LeafOutcome:
    """What running a leaf cost, and what is missing; the evaluator has the result.

    Attributes:
        stats: what reading cost.
        warnings: what is missing from the result.
    """

    stats: ReadStats
    warnings: Sequence[str]


class QueryExecutor:
    """Runs the queries of one process.

    Args:
        threads_count: threads that read and evaluate for one tenant; 0 means one
            per core.
        concurrent_max: queries of one tenant at work at once; others wait for
            their turn.
        outstanding_max: queries of one tenant that may wait.
    """

    def __init__(
        self, *, threads_count: int, concurrent_max: int, outstanding_max: int
    ) -> None:
        self._workers = threads_count or os.cpu_count() or 1
        self._threads = FairThreadPool(
            self._workers * TENANTS_AT_ONCE,
            each_max=self._workers,
            name="querier",
            niceness=WORKER_NICENESS,
        )
        self._turns = FairSemaphore(
            concurrent_max * TENANTS_AT_ONCE,
            each_max=concurrent_max,
            outstanding_max=outstanding_max,
        )

    @property
    def waiting_count(self) -> int:
        """Queries that wait for their turn."""
        return self._turns.waiting_count

    @property
    def running_count(self) -> int:
        """Queries at work."""
        return self._turns.running_count

    @asynccontextmanager
    async def turn(self, tenant: str) -> AsyncIterator[None]:
        """Wait for the tenant's turn, and hold it.

        Raises: LimitExceeded where too many queries of the tenant wait.
        """
        async with self._turns.slot(tenant):
            with Job(tenant):
                yield

    async def run_leaf(
        self,
        units: Sequence[ScanUnit],
        scan: Scan,
        evaluator: Evaluator,
        *,
        watch: ReadWatch,
        stops_early: bool,
        partial_allowed: bool = False,
        question: LeafQuestion | None = None,
        by_line: bool = True,
        results: LeafResults | None = None,
    ) -> LeafOutcome:
        """Read and evaluate the units; the evaluator holds the result.

        Args:
            units: free of duplicates, see `merge`; selected for `scan`.
            evaluator: takes the batches.
            watch: told what each unit cost; may end the query.
            stops_early: whether the newest (oldest) few suffice; reads little ahead.
            partial_allowed: whether data that cannot be read becomes a warning.
            question: what the evaluator answers; units elsewhere that know the
                plan of it are evaluated there.
            by_line: whether lines may be looked at one by one, so that few are
                evaluated at once at first.
            results: of earlier queries, and for later ones.

        Raises: DataUnreadable, Unavailable, what `watch` and the evaluator raise.
        """
        units = grouped(units) if question and type(units) is not MergedUnits else units
        ahead = AHEAD_PER_WORKER_EARLY if stops_early else AHEAD_PER_WORKER
        policy = RunPolicy(
            workers=self._workers,
            ahead_max=self._workers * ahead,
            alone_max=_alone_max(units, evaluator, results, stops_early=stops_early),
            map_rows_first=MAP_ROWS_FIRST_BY_LINE if by_line else MAP_ROWS_FIRST,
            cut_small=stops_early,
            partial_allowed=partial_allowed,
        )
        if not stops_early and results is None:
            least = self._workers if policy.alone_max[0] < len(units) else 1
            units = small_joined(units, groups_min=least, columns=scan.columns)
        run = LeafRun(scan, evaluator, self._own(), policy, watch, question, results)
        run.start(units)
        return await _outcome_of(run)

    async def call(self, function: Callable[[], T], *, tenant: str = "") -> T:
        """Return what the function returns, called on a thread of the tenant.

        Args:
            tenant: needed if the caller is not a running query.
        """
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._own(tenant), function)

    def serve_loop(self) -> None:
        """Take over what the running event loop sends to threads for a request."""
        threads = LoopExecutor(self._threads)
        asyncio.get_running_loop().set_default_executor(threads)

    def close(self) -> None:
        """Wait for running units; queries that need more units then fail."""
        self._threads.close()

    def _own(self, tenant: str = "") -> Executor:
        """Return the threads of the tenant."""
        return self._threads.of(tenant)


async def _outcome_of(run: LeafRun) -> LeafOutcome:
    """Wait for the end of a run; stop it if the caller is cancelled."""
    if not run.done.done():
        try:
            await asyncio.wrap_future(run.done)
        except asyncio.CancelledError:
            run.stop()
            raise
    run.done.result()
    return LeafOutcome(run.stats, tuple(run.warnings))


def _alone_max(
    units: Sequence[ScanUnit],
    evaluator: Evaluator,
    results: LeafResults | None,
    *,
    stops_early: bool,
) -> tuple[int, int]:
    """Return how many units one thread should read alone; see `RunPolicy`.

    Counting the timestamps of few streams is mostly Python between short calls, for
    which threads take turns; and a little work is done before a second thread starts.
    """
    every = len(units)
    if results is not None and every <= UNITS_LOOKED_UP_MAX:
        units = results.missing(units)
    if not all(unit.is_local for unit in units):
        return (UNITS_ALONE_FAR, UNITS_ALONE_NEAR) if stops_early else (0, 0)
    rows = sum(unit.rows_max for unit in units)
    has_few_runs = all(len(unit.streams) < LISTED_MIN for unit in units)
    if (counts_times(evaluator) and has_few_runs) or rows <= ROWS_ALONE_MAX:
        return every, every
    return (UNITS_ALONE, UNITS_ALONE) if stops_early else (0, 0)
