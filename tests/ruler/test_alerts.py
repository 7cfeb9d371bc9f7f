"""Alert states of a rule: pending, firing, keep-firing, resolved, expired; limits."""

from dataclasses import replace

import pytest

from loki_py.ruler.alerts import (
    RESOLVED_NS,
    AlertPolicy,
    AlertSeries,
    AlertState,
    RuleFailed,
    after,
    alert_labels,
    due_for_sending,
    under_policy,
)

S = 1_000_000_000
START_NS = 1_700_000_000 * S
SHOP = (("alertname", "A"), ("app", "shop"))
PAY = (("alertname", "A"), ("app", "pay"))
FOR_10_S = AlertPolicy(for_ns=10 * S)


def found(*labels, value=1.0):
    return [AlertSeries(each, (("value", str(value)),), value) for each in labels]


def run(policy, steps, before=None):
    """Evaluate the rule at each (time in seconds, series) step; return the alerts."""
    alerts = before or {}
    for seconds, present in steps:
        alerts = after(alerts, present, policy, at_ns=START_NS + seconds * S)
    return alerts


def test_alert_without_a_for_duration_fires_immediately():
    [alert] = run(AlertPolicy(), [(0, found(SHOP))]).values()

    assert alert.state is AlertState.FIRING
    assert alert.active_ns == alert.fired_ns == START_NS


def test_alert_fires_once_it_was_active_long_enough():
    steps = [(0, found(SHOP)), (9, found(SHOP))]
    assert run(FOR_10_S, steps)[SHOP].state is AlertState.PENDING

    alert = run(FOR_10_S, [*steps, (10, found(SHOP, value=7.0))])[SHOP]
    assert alert.state is AlertState.FIRING
    assert (alert.active_ns, alert.fired_ns) == (START_NS, START_NS + 10 * S)
    assert (alert.value, alert.annotations) == (7.0, (("value", "7.0"),))


def test_pending_alert_is_dropped_when_its_series_disappears():
    assert run(FOR_10_S, [(0, found(SHOP)), (5, [])]) == {}


def test_pending_alert_starts_anew_after_a_gap():
    steps = [(0, found(SHOP)), (5, []), (9, found(SHOP)), (12, found(SHOP))]

    assert run(FOR_10_S, steps)[SHOP].active_ns == START_NS + 9 * S


def test_firing_alert_resolves_when_its_series_disappears_and_expires_later():
    steps = [(0, found(SHOP)), (5, [])]
    resolved = run(AlertPolicy(), steps)[SHOP]
    retained_s = 5 + RESOLVED_NS // S

    assert resolved.state is AlertState.RESOLVED
    assert resolved.resolved_ns == START_NS + 5 * S
    assert run(AlertPolicy(), [*steps, (retained_s, [])])[SHOP] == resolved
    assert run(AlertPolicy(), [*steps, (retained_s + 1, [])]) == {}


def test_resolved_alert_whose_series_returns_is_a_new_alert():
    steps = [(0, found(SHOP)), (5, []), (9, found(SHOP))]
    alert = run(AlertPolicy(), steps)[SHOP]

    assert (alert.active_ns, alert.resolved_ns) == (START_NS + 9 * S, 0)


def test_keep_firing_for_delays_resolution():
    policy = AlertPolicy(keep_firing_ns=10 * S)
    steps = [(0, found(SHOP)), (5, []), (14, [])]

    assert run(policy, steps)[SHOP].state is AlertState.FIRING
    assert run(policy, [*steps, (15, [])])[SHOP].state is AlertState.RESOLVED
    # If the series returns in between, the keep-firing period starts over.
    back = [*steps, (15, found(SHOP)), (20, []), (29, [])]
    assert run(policy, back)[SHOP].active_ns == START_NS
    assert run(policy, back)[SHOP].state is AlertState.FIRING


def test_more_alerts_than_the_limit_are_refused():
    with pytest.raises(RuleFailed, match="exceeded limit of 1 with 2 alerts"):
        run(AlertPolicy(limit=1), [(0, found(SHOP, PAY))])

    assert len(run(AlertPolicy(limit=2), [(0, found(SHOP, PAY))])) == 2
    assert len(run(AlertPolicy(limit=-1), [(0, found(SHOP, PAY))])) == 2


def test_resolved_alerts_do_not_count_for_the_limit():
    steps = [(0, found(SHOP)), (1, found(PAY))]

    assert len(run(AlertPolicy(limit=1), steps)) == 2


def test_alerts_with_equal_labels_are_refused():
    text = "vector contains metrics with the same labelset after applying alert labels"
    with pytest.raises(RuleFailed, match=text):
        run(AlertPolicy(), [(0, found(SHOP, SHOP))])


def test_raising_the_for_duration_makes_a_firing_alert_pending_again():
    before = run(AlertPolicy(), [(0, found(SHOP)), (20, found(SHOP))])
    longer = AlertPolicy(for_ns=60 * S)

    changed = under_policy(before, longer, as_of_ns=START_NS + 20 * S)
    assert changed[SHOP].state is AlertState.PENDING
    assert run(longer, [(60, found(SHOP))], changed)[SHOP].fired_ns == START_NS + 60 * S
    # A new `for` duration that has already elapsed changes nothing.
    assert under_policy(before, FOR_10_S, as_of_ns=START_NS + 20 * S) == before


def test_alert_labels_combine_series_labels_rule_labels_and_name():
    series = (("app", "shop"), ("level", "error"), ("pod", "1"))
    added = {"level": "page", "pod": "", "team": "a"}.items()

    assert alert_labels(series, added, "Down") == (
        ("alertname", "Down"),
        ("app", "shop"),
        ("level", "page"),
        ("team", "a"),
    )


def test_alerts_are_sent_when_they_fire_and_again_after_a_while():
    def is_due(alert, seconds):
        at_ns = START_NS + seconds * S
        return due_for_sending(alert, at_ns=at_ns, resend_ns=15 * S)

    pending = run(FOR_10_S, [(0, found(SHOP))])[SHOP]
    firing = run(AlertPolicy(), [(0, found(SHOP))])[SHOP]
    assert not is_due(pending, 0)
    assert is_due(firing, 0)

    sent = replace(firing, sent_ns=START_NS)
    assert not is_due(sent, 15)
    assert is_due(sent, 16)
    [resolved] = run(AlertPolicy(), [(5, [])], {SHOP: sent}).values()
    assert is_due(resolved, 5)
