"""The history of queries is bounded, groups by text, and logs what is unusual."""

import pytest
from structlog.testing import capture_logs

from loki_py.base.runtime.clock import ManualClock
from loki_py.base.time_units import HOUR_NS, NS_PER_S
from loki_py.model.query_records import QueryRecord, QueryScope
from loki_py.querier.history import GROUPS_MAX, LOGGED_PER_S_MAX, QueryHistory


def record(query="q", ran_s=1, outcome="ok", tenant="a", route="r", **more):
    times = {"ran_ns": ran_s * NS_PER_S, "read_bytes": 10}
    named = {"tenant": tenant, "route": route, "query": query, "outcome": outcome}
    return QueryRecord(**named, **times, **more)


def logged(slow_s, *records):
    history = QueryHistory(ManualClock(HOUR_NS), slow_s * NS_PER_S)
    with capture_logs() as lines:
        for each in records:
            history.note(each)
    return [each["query"] for each in lines]


@pytest.mark.parametrize(
    ("slow_s", "wanted"),
    [
        (5, ["slow", "queued", "failed"]),
        (0, ["failed"]),
        (-1, ["quick", "slow", "queued", "failed"]),
    ],
)
def test_threshold_chooses_the_successful_queries_that_are_logged(slow_s, wanted):
    records = (
        record("quick"),
        record("slow", 6),
        record("queued", waited_ns=5 * NS_PER_S),
        record("tail", 600, route="loki_api_v1_tail"),
        record("failed", outcome="failed"),
    )

    assert logged(slow_s, *records) == wanted


def test_flood_of_failures_does_not_flood_the_log():
    assert len(logged(5, *[record(outcome="refused")] * 1_000)) == LOGGED_PER_S_MAX


def test_costliest_texts_survive_many_cheap_ones_for_an_hour():
    history = QueryHistory(clock := ManualClock(HOUR_NS), 0)
    for each in (record("x", 3), record("x", 4, "timeout"), record("x", 5, tenant="b")):
        history.note(each)
    for number in range(10 * GROUPS_MAX):
        history.note(record(str(number)))

    groups = history.costliest(QueryScope(), 10 * GROUPS_MAX)

    figures = [(g.last.tenant, g.count, g.failures_count, g.read_bytes) for g in groups]
    assert figures[:2] == [("a", 2, 1, 20), ("b", 1, 0, 10)]
    assert len(groups) <= 2 * GROUPS_MAX
    assert len(history.costliest(QueryScope("b"), 10)) == 1
    clock.advance(2 * HOUR_NS)
    assert history.costliest(QueryScope(), 10) == []


def test_query_of_several_tenants_counts_for_each_without_its_bytes():
    history = QueryHistory(clock := ManualClock(HOUR_NS), 0)

    history.note(record(tenant="a|b"))

    totals = history.costs.totals(start_ns=0, end_ns=clock.now_ns() + 1)
    assert totals == dict.fromkeys("ab", (1, NS_PER_S, 0))


@pytest.mark.parametrize(
    ("scope", "is_seen"),
    [
        (QueryScope("a"), True),
        (QueryScope("c"), False),
        (QueryScope("b", "ann"), True),
        (QueryScope("b", "bob", is_admin=True), False),
    ],
)
def test_query_of_several_tenants_is_seen_by_its_owner_and_operators(scope, is_seen):
    assert scope.has(record(tenant="a|b", owner="ann")) == is_seen
