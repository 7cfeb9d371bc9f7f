"""Running a leaf's tasks: order, early stop, concurrency, budgets, cancellation."""

import asyncio
import gc
import threading
import weakref
from dataclasses import dataclass, field, replace

import numpy as np
import pyarrow as pa
import pytest
from fakes.fragments import OfPeer, Recorded
from fakes.scans import Batches, run_leaf

from loki_py.config.limits import Limits
from loki_py.errors import ClientGone, DataUnreadable, LimitExceeded
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.evaluation import SLICE_ROWS_FIRST_BY_LINE
from loki_py.querier.exec.executor import CALLS_MIN, QueryExecutor
from loki_py.querier.exec.leaf_run import (
    PEER_ROW_BYTES,
)
from loki_py.querier.limits import QueryLimitExceeded
from loki_py.querier.memory import QueryMemory, Reservation
from loki_py.querier.plan.sizes import BATCH_ROWS, TASK_LINE_BYTES
from loki_py.scan.evaluators import Shortcuts
from loki_py.scan.spec import TIMES_ONLY, ReadStats, Scan

STREAMS = [LabelSet.of({"app": "api"})]
NEWEST = Scan((), 0, 10**7, TIMES_ONLY)
OLDEST = replace(NEWEST, newest_first=False)
LINES = Scan((), 0, 10**7)
LARGE = BATCH_ROWS


def at(start_ns, rows=10, kind=Recorded):
    times = np.arange(start_ns, start_ns + rows)
    lines = pa.repeat(pa.scalar("line", pa.large_string()), rows)
    return kind(EntryBatch(STREAMS, np.zeros(rows, np.uint32), times, lines))


class Newest(Batches):
    """An evaluator that collects the newest `limit` timestamps."""

    by_line = True

    def __init__(self, limit=10**9):
        super().__init__()
        self.limit, self.mapped = limit, 0

    def map(self, batch):
        self.mapped += 1
        return sorted(batch.timestamp_ns.tolist(), reverse=True)

    def add(self, partial):
        self.added.extend(partial)

    def enough(self, bound_ns):
        return len(self.added) >= self.limit and bound_ns <= self.added[self.limit - 1]


@pytest.fixture
def executor():
    executor = QueryExecutor(threads_count=2, concurrent_max=2, outstanding_max=2)
    yield executor
    executor.close()


@pytest.fixture
def run(executor):
    def on_threads(fragments, evaluator, scan=NEWEST, **options):
        threads = executor.threads_of("t")
        return run_leaf(fragments, scan, evaluator, threads=threads, **options)

    return on_threads


@pytest.mark.parametrize("kind", [Recorded, OfPeer])
@pytest.mark.parametrize(("scan", "order"), [(NEWEST, "9741"), (OLDEST, "1479")])
def test_partial_results_are_added_in_the_order_of_the_scan(run, kind, scan, order):
    evaluator = Batches()

    done = run([at(n * LARGE, LARGE, kind) for n in (4, 9, 1, 7)], evaluator, scan)

    assert [b.timestamp_ns[0] // LARGE for b in evaluator.added] == [*map(int, order)]
    assert done.stats.head_rows == 4 * LARGE


def test_a_leaf_without_fragments_ends_at_once(run):
    assert run([], Newest()).stats == ReadStats()


def test_query_with_a_limit_reads_only_fragments_that_can_change_its_result(run):
    evaluator, fragments = Newest(limit=15), [at(n * 10) for n in range(500)]

    done = run(fragments, evaluator, stops_early=True)

    assert evaluator.added[0] == 4_999
    assert sum(len(each.reads) for each in fragments) == 2
    assert (done.stats.units_read, done.stats.units_unneeded) == (2, 498)


def test_count_reads_only_timestamps_from_fragments_that_support_it(run):
    class Timed(Recorded):
        def read_timestamps(self, columns, stats):
            return [self.min_ns]

    evaluator = Newest()
    evaluator.shortcuts = Shortcuts(from_times=list)
    fragments = [at(0, kind=Timed), at(20), at(40, kind=Timed)]

    done = run(fragments, evaluator)

    assert (done.stats.units_timed, done.stats.units_read) == (2, 1)
    assert [len(each.reads) for each in fragments] == [0, 1, 0]


def test_small_local_fragments_are_evaluated_together(run):
    evaluator = Newest()
    evaluator.by_line = False

    run([at(n * 1_024, 1_024) for n in range(BATCH_ROWS // 512)], evaluator, LINES)

    assert evaluator.mapped == 2
    assert sorted(evaluator.added) == list(range(2 * BATCH_ROWS))


@pytest.mark.parametrize(("line_bytes", "batches"), [(1, 2), (TASK_LINE_BYTES // 2, 4)])
def test_small_tasks_share_a_batch_but_have_separate_results(run, line_bytes, batches):
    class Sized(Recorded):
        line_bytes_max = line_bytes
        is_local = False

    class Joining(Newest):
        def map(self, batch):
            return super().map(batch)[::-1]

        @property
        def shortcuts(self):
            return Shortcuts(of_parts=self.map_parts)

        def map_parts(self, batch, ends):
            self.mapped += 1
            return np.split(batch.timestamp_ns, ends[:-1])

    evaluator, rows = Joining(), BATCH_ROWS // 4
    evaluator.by_line = False
    scan = replace(LINES, newest_first=False)

    done = run([at(n * rows, rows, Sized) for n in range(8)], evaluator, scan)

    assert (done.tasks_count, evaluator.mapped) == (8, batches)
    assert evaluator.added == list(range(8 * rows))


def read_in_pairs():
    """Return a fragment class whose `read` blocks until a second read has begun."""
    together = threading.Barrier(2, timeout=60)

    class Synchronized(Recorded):
        def read(self, columns, stats):
            together.wait()
            return super().read(columns, stats)

    return Synchronized


def test_large_fragments_are_evaluated_on_all_runners(run):
    synchronized = read_in_pairs()

    done = run([at(n * LARGE, LARGE, synchronized) for n in range(2)], Newest())

    assert done.stats.head_rows == 2 * LARGE


def test_tasks_that_are_certainly_needed_for_the_limit_run_concurrently(run):
    synchronized = read_in_pairs()

    fragments = [
        at(n * LARGE, LARGE, synchronized if n > 7 else Recorded) for n in range(10)
    ]

    done = run(fragments, Newest(limit=LARGE + 1), stops_early=True)

    assert done.stats.units_read == 2


@dataclass
class InFlight:
    """Makes fragments whose fetches wait until `together` of them have started."""

    together: int
    started: int = 0
    most_ahead: int = 0
    evaluator: Newest = field(default_factory=Newest)

    def fragments(self, count):
        barrier, lock, counts = (
            threading.Barrier(self.together, timeout=60),
            threading.Lock(),
            self,
        )

        class Remote(OfPeer):
            def read(self, columns, stats):
                with lock:
                    counts.started += 1
                    ahead = counts.started - counts.evaluator.mapped
                    counts.most_ahead = max(counts.most_ahead, ahead)
                    is_early = counts.started <= counts.together
                if is_early:
                    barrier.wait()
                return super().read(columns, stats)

        return [at(n * 10, kind=Remote) for n in range(count)]


def test_concurrent_peer_calls_are_not_limited_by_the_worker_count(run):
    flight = InFlight(together=CALLS_MIN)

    run(flight.fragments(100), flight.evaluator)

    assert len(flight.evaluator.added) == 1_000


def test_prefetching_stays_within_the_memory_budget(run):
    flight, memory = InFlight(together=3), QueryMemory(40 * 10 * PEER_ROW_BYTES)
    context = QueryContext("t", memory=Reservation(memory, "t"))
    evaluating_max = 2 * 3

    run(flight.fragments(100), flight.evaluator, context=context)

    assert flight.most_ahead <= 3 + evaluating_max
    assert memory.taken == 0


def test_peers_evaluate_their_fragments_in_one_call(run):
    class Evaluating(OfPeer):
        call_key = "session"

        def evaluate(self, fragments, query, stats):
            stats.block_rows += 3
            return [[query, len(fragments)]]

    evaluator = Newest()

    done = run([at(n, kind=Evaluating) for n in (0, 10)], evaluator, spec="query")

    assert (evaluator.added, done.stats.block_rows) == (["query", 2], 3)


@pytest.mark.parametrize("base", [Recorded, OfPeer])
def test_damaged_data_fails_the_query_unless_it_is_not_needed(run, base):
    class Damaged(base):
        def read(self, *_):
            raise DataUnreadable("pack 't/packs/1' is damaged")

    fragments = [at(0), at(50, kind=Damaged), at(70)]

    with pytest.raises(DataUnreadable, match="t/packs/1"):
        run(fragments, Newest())
    assert run(fragments, Newest(5), stops_early=True).stats.units_read == 1


def test_an_error_in_an_evaluator_ends_the_query(run):
    class Faulty(Newest):
        def map(self, _):
            raise LimitExceeded("too much")

    with pytest.raises(LimitExceeded):
        run([at(n * LARGE, LARGE) for n in range(20)], Faulty())


def test_query_fails_once_it_exceeds_max_query_bytes_read(run):
    fragments = [at(n * 10) for n in range(500)]
    context = QueryContext("t", Limits.from_mapping({"max_query_bytes_read": "400B"}))

    with pytest.raises(QueryLimitExceeded, match="too many bytes"):
        run(fragments, Newest(), LINES, context=context, stops_early=True)

    assert sum(len(each.reads) for each in fragments) < 20


async def test_a_cancelled_query_returns_at_once_and_starts_no_further_batch(
    executor, run
):
    began, may_continue = threading.Event(), threading.Event()

    class Blocking(Newest):
        def map(self, batch):
            began.set()
            assert may_continue.wait(60)
            return super().map(batch)

    evaluator = Blocking()
    fragments = [at(n * 10**5, 10 * SLICE_ROWS_FIRST_BY_LINE) for n in range(9)]
    with QueryContext("t") as context:
        running = asyncio.ensure_future(
            executor.coordinate("t", lambda: run(fragments, evaluator, context=context))
        )
        await asyncio.to_thread(began.wait, 60)

    with pytest.raises(ClientGone):
        await running
    may_continue.set()
    executor.close()
    assert evaluator.mapped <= 2
    assert evaluator.added == []


async def test_a_query_that_waits_for_the_store_does_not_delay_another(executor, run):
    release = threading.Event()

    class Stuck(OfPeer):
        def read(self, columns, stats):
            release.wait(60)
            return super().read(columns, stats)

    stuck = [at(n * 10, kind=Stuck) for n in range(8)]
    long = asyncio.ensure_future(executor.coordinate("t", lambda: run(stuck, Newest())))
    short = [at(n * LARGE, LARGE) for n in range(4)]

    await executor.coordinate("t", lambda: run(short, Newest()))

    assert not long.done()
    release.set()
    await long


@pytest.mark.parametrize("scan", [NEWEST, OLDEST])
@pytest.mark.parametrize("stops_early", [True, False])
def test_large_fragment_is_evaluated_in_batches_that_preserve_row_order(
    run, scan, stops_early
):
    """A backward scan that can stop early starts with the last batch; others do not."""
    evaluator, rows = Batches(), 4 * SLICE_ROWS_FIRST_BY_LINE + 1
    evaluator.by_line = True

    evaluator.limit = 10**9
    run([at(0, rows)], evaluator, scan, stops_early=stops_early)

    batches = evaluator.added[:: -1 if scan.newest_first and stops_early else 1]
    assert len(batches) > 1
    assert np.concatenate([b.timestamp_ns for b in batches]).tolist() == [*range(rows)]


def test_a_finished_run_is_freed_without_the_garbage_collector():
    """The server rarely runs the collector, and an evaluator may hold gigabytes."""
    evaluator = Newest()
    is_alive = weakref.ref(evaluator)
    gc.disable()
    try:
        run_leaf([at(0, kind=OfPeer), at(50)], NEWEST, evaluator)
        del evaluator
        assert is_alive() is None
    finally:
        gc.enable()
