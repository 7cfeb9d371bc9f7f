"""Rule evaluation: the series and alerts produced from a query result."""

import numpy as np
import pytest

from loki_py.model.results import Scalar, Vector
from loki_py.ruler.alerts import AlertPolicy, RuleFailed
from loki_py.ruler.evaluation import AlertRule, recorded, samples_of
from loki_py.ruler.templates import TemplateContext, TemplateExpander

S = 1_000_000_000
AT_NS = 1_700_000_000 * S
ONE, TWO = (("n", "1"),), (("n", "2"),)


def expander(at_ns=AT_NS):
    return TemplateExpander("A", TemplateContext(), at_ns)


def test_vectors_and_scalars_are_converted_to_samples():
    vector = Vector([ONE, TWO], AT_NS, np.array([1.5, 2.0]))

    assert samples_of(vector) == [(ONE, 1.5), (TWO, 2.0)]
    assert samples_of(Scalar(AT_NS, 3.0)) == [((), 3.0)]


def test_recorded_series_have_the_labels_of_their_rule():
    outcome = recorded("a:b", {"n": "", "team": "x"}, [(ONE, 2.0)], limit=0)

    assert outcome.samples == (((("__name__", "a:b"), ("team", "x")), 2.0),)


def test_recorded_series_with_equal_labels_are_refused():
    text = "vector contains metrics with the same labelset after applying rule labels"
    with pytest.raises(RuleFailed, match=text):
        recorded("a", {"n": "same"}, [(ONE, 1.0), (TWO, 1.0)], limit=0)


def test_more_series_than_the_limit_are_refused():
    with pytest.raises(RuleFailed, match="exceeded limit of 1 with 2 series"):
        recorded("a", {}, [(ONE, 1.0), (TWO, 1.0)], limit=1)


def test_alerts_are_recorded_as_series_with_their_state_and_start_time():
    rule = AlertRule("A", {"team": "{{ $labels.n }}"}, {}, AlertPolicy(for_ns=S))
    first = rule.evaluated({}, [(ONE, 7.0)], expander())
    second = rule.evaluated(first.alerts, [(ONE, 7.0)], expander(AT_NS + S))

    def series(name, *more):
        own = (("__name__", name), ("alertname", "A"), *more)
        return (*own, ("n", "1"), ("team", "1"))

    since = (series("ALERTS_FOR_STATE"), AT_NS / S)
    assert first.samples == ((series("ALERTS", ("alertstate", "pending")), 1.0), since)
    assert second.samples == ((series("ALERTS", ("alertstate", "firing")), 1.0), since)


def test_resolved_alerts_are_not_recorded():
    rule = AlertRule("A", {}, {}, AlertPolicy())
    firing = rule.evaluated({}, [(ONE, 7.0)], expander())
    resolved = rule.evaluated(firing.alerts, [], expander(AT_NS + S))

    assert resolved.samples == ()
    assert len(resolved.alerts) == 1


def test_expanded_templates_over_the_total_size_limit_are_refused():
    rule = AlertRule("A", {}, {"a": '{{ printf "%9999d" 1 }}' * 200}, AlertPolicy())
    many = [((("n", str(number)),), 1.0) for number in range(20)]

    with pytest.raises(RuleFailed, match="or more characters; limit is"):
        rule.evaluated({}, many, expander())
