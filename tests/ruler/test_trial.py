"""A trial run of a group over past data reproduces what the ruler would have done."""

import numpy as np
import pytest

from loki_py.errors import LimitExceeded, ValidationFailed
from loki_py.model.results import Matrix
from loki_py.ruler import trial
from loki_py.ruler.groups import Rule, RuleGroup
from loki_py.ruler.templates import TemplateContext
from loki_py.ruler.trial import RuleTrials, RunCost

M = 60_000_000_000
START = 1_000_000 * M
LABELS = (("app", "shop"),)


class Store:
    """Answers every query with one series, which has values at some minutes.

    Attributes:
        values: maps minutes since START to the sample's value.
        bad: minutes at which queries fail.
        queries_count: the number of queries received.
    """

    def __init__(self, values=(), bad=()):
        self.values = dict(values)
        self.bad = set(bad)
        self.queries_count = 0

    async def over(self, tenant, query, *, start_ns, end_ns, step_ns):
        self.queries_count += 1
        minutes = [(t - START) // M for t in range(start_ns, end_ns + 1, step_ns)]
        if self.bad.intersection(minutes):
            raise LimitExceeded("too much")
        times = np.array(minutes) * M + START
        values = np.array([[self.values.get(m, 0.0) for m in minutes]])
        present = np.array([[m in self.values for m in minutes]])
        if not present.any():
            return Matrix.of_grid([], times, values[:0], present[:0])
        return Matrix.of_grid([LABELS], times, values, present)

    async def cost(self, tenant, query, *, at_ns):
        return RunCost(1, 2, (at_ns - START) // M)


async def tried(store, *, minutes=60, **rule):
    rule = Rule(**{"expr": "vector(1)", **rule})
    trials = RuleTrials(store, M, TemplateContext())
    [found] = await trials.run(
        "t", RuleGroup("g", rules=(rule,)), start_ns=START, end_ns=START + minutes * M
    )
    return found


async def test_alerts_fire_and_are_resolved_as_they_would_have_been():
    """Alerts that end before `for` has elapsed are counted, but not listed."""
    store = Store({**dict.fromkeys(range(10, 20), 7.0), 30: 1.0, 59: 1.0, 60: 2.0})
    found = await tried(
        store,
        alert="A",
        for_ns=M,
        labels={"severity": "page"},
        annotations={"text": "{{ $labels.app }} {{ $value }}"},
    )

    assert [
        ((a.active_ns - START) // M, (a.fired_ns - START) // M, a.resolved_ns)
        for a in found.firings
    ] == [(10, 11, START + 20 * M), (59, 60, 0)]
    assert found.firings[0].labels == (
        ("alertname", "A"),
        *LABELS,
        ("severity", "page"),
    )
    assert found.firings[0].annotations == (("text", "shop 7"),)
    assert (found.evaluations_count, found.pending_count, store.queries_count) == (
        61,
        1,
        1,
    )
    assert found.cost.lines_count == 10, "the evaluation that found most"


async def test_only_the_evaluations_whose_queries_fail_are_counted_as_failed():
    """The failing evaluations are found by bisecting the time range."""
    store = Store({0: 1.0, 60: 1.0}, bad={7, 41})
    found = await tried(store, record="a")

    assert (found.failed_count, found.series_count) == (2, 1)
    assert found.error == "rule evaluation failed: too much"
    assert store.queries_count < 30


async def test_trial_gives_up_on_a_query_that_always_fails():
    store = Store(bad=range(61))
    found = await tried(store, record="a")

    assert found.failed_count == 61
    assert store.queries_count <= trial.FAILURES_MAX * 2


async def test_rule_with_a_log_query_fails_without_running_the_query():
    store = Store()
    found = await tried(store, alert="A", expr='{app="a"}')

    assert (found.error, found.failed_count) == (trial.NOT_A_VECTOR, 61)
    assert store.queries_count == 0


@pytest.mark.parametrize(
    ("minutes", "text"),
    [(-1, "no evaluation falls in"), (11_001, "11002 times; limit is 11000")],
)
async def test_empty_or_too_long_time_range_is_refused(minutes, text):
    with pytest.raises(ValidationFailed, match=text):
        await tried(Store(), minutes=minutes, record="a")


async def test_rule_that_returns_too_many_values_is_refused(monkeypatch):
    monkeypatch.setattr(trial, "VALUES_MAX", 10)

    with pytest.raises(ValidationFailed, match="11 or more values; limit is 10"):
        await tried(Store(dict.fromkeys(range(11), 1.0)), record="a")
