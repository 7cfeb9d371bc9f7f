"""Packs of several replicas: each entry counts once, and copies are rarely read."""

import random
from collections import Counter
from itertools import pairwise

import pytest
from fakes.entry_batches import rows_of
from fakes.flushes import flush
from fakes.memory_store import MemoryStore
from fakes.scans import Batches, batches_of, run_leaf
from fakes.sums import points_of

from loki_py.base.runtime.clock import ManualClock
from loki_py.chunks.pack import order as pack_order
from loki_py.errors import DataUnreadable
from loki_py.logql.parser import parse
from loki_py.logql.plan import LogPlan, plan_of
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.tombstones import Tombstone, Tombstones
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.plan import planner, sizes
from loki_py.querier.plan.pack_fragments import PackFragment
from loki_py.querier.plan.tasks import LeafScan, TenantFragments
from loki_py.querier.sources.packs import StoreReader
from loki_py.scan.spec import ReadStats, Scan

S = 10**9
HOUR = 3600 * S
START = 472_220 * HOUR
DAY = Scan((), START, START + 7 * HOUR)
ROWS = [
    (
        {"app": f"a{n % 5}"},
        START + n // 10 * 60 * S + S,
        f"n={n} m={n % 7}",
        {"u": f"{n % 3}"},
    )
    for n in range(3_600)
]
"""Six hours of five streams; two entries of a stream share each timestamp."""

QUERIES = [
    'sum by (app) (count_over_time({app=~".+"}[1h]))',
    'sum by (u) (count_over_time({app=~".+"} | logfmt | m="3" [1h]))',
    '{app=~".+"} |= "m=3"',
    '{app=~"a[12]"}',
]


def store_of(*replicas, seed=0):
    """Each replica flushes its rows in four packs, split at random positions."""
    store, rng = MemoryStore(), random.Random(seed)
    for number, rows in enumerate(replicas):
        cuts = [0, *sorted(rng.sample(range(1, len(rows)), 3)), len(rows)]
        for start, end in pairwise(cuts):
            flush(store, rows[start:end], now_ns=START, writer=f"i-{number}")
    return store


async def packs_of(store, scan=DAY):
    reader = StoreReader(store, ManualClock(START))
    return (await reader.select("t", scan)).fragments


async def result_of(store, query):
    span = {"start_ns": START, "end_ns": START + 6 * HOUR}
    plan = plan_of(parse(query), **span, step_ns=HOUR, limit=200)
    [leaf], is_log = plan.leaves, isinstance(plan, LogPlan)
    packs = await packs_of(store, leaf.scan)
    run = run_leaf(packs, leaf.scan, leaf.evaluator, stops_early=is_log)
    data = plan.finish().data
    return (sorted(data.line.to_pylist()) if is_log else points_of(data)), run.stats


@pytest.mark.parametrize("query", QUERIES)
async def test_one_of_equal_replicas_is_read_even_if_their_packs_are_split_differently(
    query,
):
    expected, one = await result_of(store_of(ROWS), query)

    found, three = await result_of(store_of(ROWS, ROWS, ROWS), query)

    assert found == expected
    assert (three.block_rows, three.rows_summed) == (one.block_rows, one.rows_summed)
    assert three.units_repeated == 8


@pytest.mark.parametrize("query", QUERIES)
async def test_replicas_that_missed_different_entries_give_their_union(query):
    """The two missed entries have the same stream, timestamp and length."""
    replicas = [[row for row in ROWS if row is not ROWS[n]] for n in (3_531, 3_536)]
    expected, _ = await result_of(store_of(ROWS), query)

    found, stats = await result_of(store_of(*replicas), query)

    assert found == expected
    assert stats.chunks_repeated >= 2 * 3


@pytest.mark.parametrize("seed", range(6))
async def test_each_entry_is_returned_once_if_replicas_missed_random_ranges(seed):
    rng = random.Random(seed)
    replicas = []
    for _ in range(3):
        start = rng.randrange(len(ROWS))
        lost = range(start, start + rng.choice([0, 1, 500]))
        replicas.append([row for n, row in enumerate(ROWS) if n not in lost])
    start_ns = START + rng.randrange(3 * HOUR)
    scan = Scan((), start_ns, start_ns + rng.randrange(4 * HOUR))
    store, stats = store_of(*replicas, seed=seed), ReadStats()

    batches = batches_of(await packs_of(store, scan), scan, stats)

    stored = [
        r for rows in replicas for r in rows if scan.start_ns <= r[1] < scan.end_ns
    ]
    found = Counter(row[2] for batch in batches for row in rows_of(batch))
    assert found == Counter({row[2] for row in stored})
    assert stats.block_rows <= len(stored)


async def test_only_packs_without_overlap_or_tombstone_may_go_to_other_queriers():
    store = MemoryStore()
    for start, end in ((0, 500), (490, 1_000), (1_000, 2_000), (2_000, 3_000)):
        flush(store, ROWS[start:end], now_ns=START)
    packs: list[PackFragment] = sorted(await packs_of(store), key=lambda p: p.min_ns)
    one = (Matcher("app", MatchType.EQUAL, "a1"),)
    tombstones = Tombstones((Tombstone(one, ROWS[2_500][1], ROWS[2_600][1]),))

    found = TenantFragments(packs=packs, tombstones=tombstones)
    plan = planner.plan_of(LeafScan(DAY, Batches()), found, ReadStats())

    assert [task.fragment for task in plan.packs if plan.can_share(task)] == [packs[2]]


async def test_damaged_replica_pack_fails_only_the_queries_that_read_it():
    store = store_of(ROWS, ROWS)
    oldest = min(store.list("t/packs/"))
    store.put(oldest, store.get(oldest)[:-1])

    assert len((await result_of(store, QUERIES[3]))[0]) == 200
    with pytest.raises(DataUnreadable, match=oldest):
        await result_of(store, QUERIES[0])


@pytest.mark.parametrize("seed", range(4))
async def test_limit_is_exact_over_differing_replicas_on_real_threads(
    seed, monkeypatch
):
    """No entry is lost or repeated, although tasks drop duplicates in any order.

    The query stops at its limit, so the results of some tasks are never used.
    """
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 40)
    monkeypatch.setattr(sizes, "TASK_LINE_BYTES", 2_000)
    rng = random.Random(seed)
    rows = [
        (labels, START + n * S, *rest)
        for n, (labels, _, *rest) in enumerate(ROWS[:900])
    ]
    store = store_of(
        *([r for r in rows if r[1] // S % 5 != n] for n in range(3)), seed=seed
    )
    limit, forward, word = (
        rng.choice([7, 90, 400]),
        seed % 2 == 0,
        ["n=", "m=3"][seed // 2],
    )
    query = parse(f'{{app=~".+"}} |= "{word}"' if seed // 2 else '{app=~".+"}')
    plan = plan_of(
        query, start_ns=START, end_ns=START + HOUR, limit=limit, forward=forward
    )
    [leaf] = plan.leaves
    executor = QueryExecutor(threads_count=4, concurrent_max=1, outstanding_max=1)

    packs, threads = await packs_of(store, leaf.scan), executor.threads_of("t")
    run_leaf(packs, leaf.scan, leaf.evaluator, threads=threads, stops_early=True)
    found = sorted(plan.finish().data.line.to_pylist())
    executor.close()

    matching = [row[2] for row in rows if word in row[2]]
    assert found == sorted(matching[:limit] if forward else matching[-limit:])
