"""Stored alert state of a group: what survives a restart or an outage."""

import re
from dataclasses import replace

import pytest
from fakes.format_pages import FORMATS
from fakes.memory_store import MemoryStore

from loki_py.errors import CorruptData
from loki_py.ruler.alert_store import (
    AlertStore,
    alerts_prefix,
    decode_alerts,
    encode_alerts,
    stored_rules,
)
from loki_py.ruler.alerts import RESTART_NS, Alert, AlertPolicy, after_outage
from loki_py.ruler.groups import rule_id

S = 1_000_000_000
START_NS = 1_700_000_000 * S
FOR_20_M = AlertPolicy(for_ns=1200 * S)
PAGE = rule_id("ManyErrors", {"severity": "page"})


def alerts_of(stored, ids):
    return [{a.labels: a for a in rule.alerts} for rule in stored_rules(stored, ids)]


def alert(number=0, **times):
    labels = ("alertname", "ManyErrors"), ("severity", "page")
    more = (("z", str(number)),) if number else ()
    return Alert((*labels, *more), (), 3.0, START_NS, **times)


FIRING = alert(fired_ns=START_NS + 60 * S, sent_ns=START_NS + 60 * S)


def by_labels(*alerts):
    return {each.labels: each for each in alerts}


def test_example_in_the_docs_matches_the_writer():
    page = (FORMATS / "alerts.md").read_text()
    [example] = re.findall(r"```json\n(.+)\n```", page)

    written = encode_alerts(START_NS + 60 * S, [(PAGE, by_labels(FIRING), "")])

    assert written.decode() == example
    [found] = alerts_of(decode_alerts(example.encode()), [PAGE])
    assert found == by_labels(FIRING)


def test_stored_alerts_are_matched_to_rules_by_name_and_labels():
    other = rule_id("ManyErrors", {})
    second = by_labels(alert(1))
    rules = [(PAGE, by_labels(FIRING), ""), (other, {}, ""), (PAGE, second, "")]
    data = encode_alerts(0, rules)

    found = alerts_of(decode_alerts(data), [other, PAGE, PAGE, PAGE])

    assert found == [{}, by_labels(FIRING), second, {}]


@pytest.mark.parametrize("value", [float("nan"), float("inf"), float("-inf")])
def test_stored_alert_with_a_nan_or_infinite_value_can_be_read(value):
    alerts = by_labels(replace(FIRING, value=value))
    data = encode_alerts(START_NS, [(PAGE, alerts, "")])

    [found] = alerts_of(decode_alerts(data), [PAGE])
    assert found[FIRING.labels].fired_ns == FIRING.fired_ns


def test_truncated_object_or_unknown_version_is_refused():
    data = encode_alerts(START_NS, [(PAGE, by_labels(FIRING), "")])
    for size in range(len(data)):
        with pytest.raises(CorruptData):
            decode_alerts(data[:size])
    with pytest.raises(CorruptData, match="version 2"):
        decode_alerts(b'{"at_ns":1,"version":2}')


def after_down(alerts, seconds, policy=FOR_20_M):
    outage = range(START_NS + 60 * S, START_NS + (60 + seconds) * S)
    return after_outage(alerts, policy, outage, grace_ns=600 * S, tolerated_ns=3600 * S)


def test_restart_changes_no_alert():
    alerts = by_labels(FIRING, alert(1))

    assert after_down(alerts, RESTART_NS // S) == alerts


def test_outage_longer_than_a_restart_does_not_count_as_pending_time():
    pending = alert(1)
    [changed] = after_down(by_labels(pending), 1800).values()
    assert changed.active_ns == pending.active_ns + 1800 * S

    firing = by_labels(FIRING)
    assert after_down(firing, 1800) == firing


def test_alert_stays_pending_for_the_grace_period_after_an_outage():
    nearly = replace(alert(1), active_ns=START_NS - 1100 * S)
    until_ns = START_NS + 1860 * S

    [changed] = after_down(by_labels(nearly), 1800).values()
    assert changed.active_ns + FOR_20_M.for_ns == until_ns + 600 * S

    # If `for` is shorter than the grace period, the pending time starts over.
    short = AlertPolicy(for_ns=60 * S)
    [changed] = after_down(by_labels(nearly), 1800, short).values()
    assert changed.active_ns == until_ns


def test_alerts_are_dropped_after_an_outage_beyond_the_tolerance():
    assert after_down(by_labels(FIRING, alert(1)), 3601) == {}


def test_last_write_wins_and_older_objects_are_deleted():
    objects = MemoryStore()
    prefix = alerts_prefix("t", "ns", "g")
    store = AlertStore(objects, prefix)
    assert store.read() is None

    for number in range(3):
        data = encode_alerts(number, [])
        # The clock goes backwards.
        store.write(data, now_ns=START_NS - number * 60 * S)

    assert AlertStore(objects, prefix).read().at_ns == 2
    assert len(list(objects.list(prefix))) == 1


def test_previous_alert_state_is_read_if_the_newest_object_is_damaged():
    objects = MemoryStore()
    store = AlertStore(objects, "t/alerts/a/b/")
    store.write(encode_alerts(7, []), now_ns=START_NS)
    objects.put("t/alerts/a/b/7ZZZ.json", b"{")

    assert AlertStore(objects, "t/alerts/a/b/").read().at_ns == 7
