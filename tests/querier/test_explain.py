"""`explain` reports what each planning step pruned, in the API and CLI output."""

import msgspec
import pytest
from fakes.flushes import flush
from fakes.memory_store import MemoryStore

from loki_py.api.query.stats import stats_of
from loki_py.base.runtime.clock import ManualClock
from loki_py.cli.query.explain import plan_lines
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.packs import StoreReader

S = 10**9
START = 472_220 * 3600 * S
ROWS = [
    ({"app": f"a{n % 3}"}, START + (n + 1) * S, f"line {n} odd={n % 2}", {})
    for n in range(300)
]


@pytest.fixture
def stats_for():
    """Yield a function that runs a query and returns its statistics.

    The store has the same entries from two replicas.
    """
    store, clock = MemoryStore(), ManualClock(START + 3600 * S)
    for writer in ("i-0", "i-1"):
        flush(store, ROWS, now_ns=START, writer=writer)
    reader = StoreReader(store, clock)
    executor = QueryExecutor(threads_count=2, concurrent_max=1, outstanding_max=1)
    querier = Querier(Sources([], reader), executor, StaticOverrides(Limits()), clock)

    async def run(query, *, explain=True):
        request = RangeRequest(
            query, START, START + 600 * S, 60 * S, 10, explain=explain
        )
        stats = stats_of((await querier.query_range("t", request)).cost)
        return msgspec.json.decode(msgspec.json.encode(stats))

    yield run
    executor.close()
    reader.close()


def pruned_by(leaf):
    return {step["step"]: step["pruned"] for step in leaf["steps"] if step["pruned"]}


async def test_plan_lists_the_pruning_steps_and_tasks_of_each_scan(stats_for):
    query = (
        'sum(count_over_time({app="a0"}[1m]))'
        ' + sum(count_over_time({app=~"a."} |= "nobody wrote this anywhere" [1m]))'
    )

    counted, searched = (await stats_for(query))["plan"]

    assert counted["selector"] == '{app="a0"}'
    assert pruned_by(counted) == {"index": 4, "replicas": 1, "rollups": 100}
    assert [task.split()[0] for task in counted["tasks"]] == ["rollup"]
    assert (pruned_by(searched), searched["tasks"]) == ({"replicas": 3, "prune": 1}, [])


async def test_plan_shows_replaced_lines_as_a_step_and_on_their_tasks(stats_for):
    [leaf] = (await stats_for('sum by (odd) (rate({app="a0"} | logfmt [1m]))'))["plan"]

    assert pruned_by(leaf)["fields"] == 100
    assert [task.split()[0] for task in leaf["tasks"]] == ["shapes"]


async def test_plan_shows_the_rows_that_shapes_rule_out(stats_for):
    stats = await stats_for('sum(rate({app="a0"} |= "odd=1" [1m]))')

    assert pruned_by(stats["plan"][0])["shapes"] == 50
    assert stats["skipped"]["lines"]["withoutText"] == 50


async def test_plan_of_a_repeated_query_shows_result_cache_hits(stats_for):
    query = 'sum(rate({app="a0"} |~ "l.ne" [1m]))'
    await stats_for(query)

    printed = list(plan_lines((await stats_for(query))["plan"]))

    assert printed[0] == 'scan {app="a0"}: 2 chunks match'
    assert "cache 1 tasks found in the result cache" in [
        " ".join(line.split()) for line in printed
    ]
    assert printed[-1].split()[0] == "cached"


async def test_there_is_no_plan_unless_it_is_requested(stats_for):
    assert "plan" not in await stats_for('{app="a0"}', explain=False)
    assert (await stats_for("1 + 1"))["plan"] == []


async def test_plan_lists_the_steps_that_ran_with_their_rows_and_requests(stats_for):
    [leaf] = (await stats_for('sum(rate({app="a0"} |= "odd=1" [1m]))'))["plan"]

    ran = [
        tuple(map(step.get, ("step", "rowsIn", "rowsOut", "requests")))
        for step in leaf["pipeline"]
    ]
    assert ran == [
        ("replicas", 200, 100, 2),
        ("footers", 100, 100, 0),
        ("time range", 100, 100, 0),
        ("split", 100, 100, 0),
        ("cache", 100, 100, 0),
        ("shapes", 100, 50, 1),
        ("evaluate", 50, 50, 0),
    ]
    assert all(step["seconds"] > 0 for step in leaf["pipeline"])
    assert [*plan_lines([leaf])][7].split()[:4] == ["shapes", "100", "50", "1"]
