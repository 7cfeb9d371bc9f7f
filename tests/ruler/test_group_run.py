"""Group evaluation: samples and notifications, failures, rule changes and restarts."""

from dataclasses import replace

import pytest
from fakes.rigs.rule_groups import PAY, SHOP, World, named

from loki_py.base.runtime.clock import ManualClock
from loki_py.errors import LimitExceeded
from loki_py.ruler.alert_store import decode_alerts, encode_alerts
from loki_py.ruler.alerts import AlertState
from loki_py.ruler.groups import Rule

S = 1_000_000_000
T0 = 1_700_000_000 * S


@pytest.fixture
def world():
    return World()


def states(run):
    return [each.state for rule in run.rules for each in rule.alerts.values()]


RECORD = Rule(record="a:b", expr="vector(1)")
ALERT = Rule(alert="A", expr="vector(2)")


async def test_vanished_series_get_a_stale_marker(world):
    run = world.run(RECORD)
    world.found["vector(1)"] = [SHOP, PAY]
    await run.evaluate(T0)
    world.found["vector(1)"] = [PAY]
    await run.evaluate(T0 + S)
    await run.evaluate(T0 + 2 * S)

    shop, pay = named("a:b", SHOP), named("a:b", PAY)
    assert world.samples == [
        (T0, {shop: 1.0, pay: 1.0}),
        (T0 + S, {pay: 1.0, shop: None}),
        (T0 + 2 * S, {pay: 1.0}),
    ]


async def test_failing_rule_affects_no_other_and_writes_no_stale_markers(world):
    run = world.run(
        Rule(record="x", expr='{app="a"}'), RECORD, replace(RECORD, record="c")
    )
    world.found["vector(1)"] = [SHOP]
    await run.evaluate(T0)
    assert [rule.error for rule in run.rules] == [
        "rule result is not a vector or scalar",
        "",
        "",
    ]

    world.found["vector(1)"] = LimitExceeded("too much")
    await run.evaluate(T0 + S)
    assert run.rules[1].error == "rule evaluation failed: too much"
    assert world.samples[1] == (T0 + S, {})
    assert all(query != '{app="a"}' for _, query, _ in world.queries)


async def test_query_offset_shifts_the_query_but_not_the_sample_time(world):
    await world.run(RECORD, query_offset_ns=30 * S).evaluate(T0)

    assert world.queries == [("t", "vector(1)", T0 - 30 * S)]
    assert world.samples[0][0] == T0


async def test_first_rule_wins_when_two_record_the_same_series(world):
    world.found = {"vector(1)": [SHOP], "vector(2)": [SHOP, PAY]}
    world.values = {"vector(2)": 2.0}
    await world.run(RECORD, Rule(record="a:b", expr="vector(2)")).evaluate(T0)

    assert world.samples[0][1] == {named("a:b", SHOP): 1.0, named("a:b", PAY): 2.0}


async def test_rule_labels_override_group_labels(world):
    world.found["vector(1)"] = [SHOP]
    rule = replace(RECORD, labels={"team": "a"})
    await world.run(rule, labels={"team": "b", "x": "y"}).evaluate(T0)

    assert list(world.samples[0][1]) == [named("a:b", SHOP, team="a", x="y")]


async def test_alert_is_resent_until_it_is_resolved(world):
    world.found["vector(2)"] = [SHOP]
    run = world.run(replace(ALERT, for_ns=60 * S))
    for minute in range(4):
        await run.evaluate(T0 + minute * 60 * S)
    world.found = {}
    await run.evaluate(T0 + 240 * S)

    # An alert is resent only after strictly more than the one-minute resend delay.
    times = [
        ((n.starts_ns - T0) // S, (n.ends_ns - T0) // S) for n in world.notifications
    ]
    assert times == [(60, 300), (60, 420), (60, 240)]


async def test_alert_of_a_rule_that_fails_is_not_resolved(world):
    world.found["vector(2)"] = [SHOP]
    run = world.run(ALERT)
    await run.evaluate(T0)
    world.found["vector(2)"] = LimitExceeded("too much")
    for minute in range(1, 70):
        await run.evaluate(T0 + minute * 60 * S)

    assert states(run) == [AlertState.FIRING]
    # The alert is resent for as long as the outage tolerance (one hour).
    assert (world.notifications[-1].ends_ns - T0) // S == 3600 + 240


def restarted(world, run, *rules, seconds=1):
    """Simulate a restart: return a new `GroupRun` with the stored alerts of `run`."""
    data = encode_alerts(T0, [(key, rule.alerts, "") for key, rule in run.by_id()])
    later = world.run(*rules)
    later.restore(decode_alerts(data), now_ns=T0 + seconds * S)
    return later


async def test_restart_restores_all_alerts(world):
    world.found["vector(2)"] = [SHOP, PAY]
    rule = replace(ALERT, for_ns=60 * S, labels={"severity": "page"})
    run = world.run(rule)
    await run.evaluate(T0)

    later = restarted(world, run, rule)
    assert states(later) == [AlertState.PENDING] * 2
    await later.evaluate(T0 + 60 * S)
    assert states(later) == [AlertState.FIRING] * 2
    assert {each.starts_ns for each in world.notifications} == {T0 + 60 * S}


async def test_alert_that_ended_during_a_restart_is_resolved(world):
    world.found["vector(2)"] = [SHOP]
    run = world.run(ALERT)
    await run.evaluate(T0)
    world.found = {}

    await restarted(world, run, ALERT).evaluate(T0 + 60 * S)
    assert [each.ends_ns for each in world.notifications][-1] == T0 + 60 * S


async def test_changed_rule_keeps_its_alerts(world):
    world.found = {"vector(2)": [SHOP], "vector(3)": [SHOP], "vector(1)": [SHOP]}
    run = world.run(ALERT, RECORD)
    await run.evaluate(T0)

    changed = world.run(replace(ALERT, expr="vector(3)", for_ns=86_400 * S))
    changed.take_over(run)
    await changed.evaluate(T0 + 60 * S)
    [alert] = changed.rules[0].alerts.values()
    assert (alert.state, alert.active_ns) == (AlertState.PENDING, T0)
    # Stale markers are written for the removed rule and the former firing state.
    firing = named("ALERTS", SHOP, alertname="A", alertstate="firing")
    ended = {labels for labels, value in world.samples[-1][1].items() if value is None}
    assert ended == {named("a:b", SHOP), firing}

    other = world.run(replace(ALERT, alert="B"))
    other.take_over(changed)
    assert states(other) == []


async def test_templates_can_run_queries(world):
    world.found = {"vector(2)": [SHOP], "vector(7)": [PAY, SHOP]}
    text = '{{ query "vector(7)" | len }}'
    await world.run(replace(ALERT, annotations={"a": text})).evaluate(T0)

    assert world.notifications[0].annotations == (("a", "2"),)
    assert ("t", "vector(7)", T0) in world.queries


async def test_template_queries_time_out(world):
    clock = ManualClock()
    real_ask = world.run_query

    async def run_query(tenant, query, at_ns):
        clock.advance(50 * S)
        return await real_ask(tenant, query, at_ns)

    world.found["vector(2)"] = [SHOP]
    text = "{{ range $n := 9 }}{{ query (printf `vector(%d)` $n) | len }}{{ end }}"
    run = world.run(replace(ALERT, annotations={"a": text}))
    run._evaluator, run.clock = replace(run._evaluator, run_query=run_query), clock
    await run.evaluate(T0)

    [(_, annotation)] = world.notifications[0].annotations
    assert "templates take longer than 60.0 s" in annotation
    assert len(world.queries) == 3


async def test_stale_markers_survive_two_group_changes_between_evaluations(world):
    first, second, third = world.run(RECORD), world.run(), world.run()
    world.found["vector(1)"] = [SHOP]
    await first.evaluate(T0)
    second.take_over(first)
    third.take_over(second)
    await third.evaluate(T0 + S)

    assert world.samples[-1] == (T0 + S, {named("a:b", SHOP): None})
