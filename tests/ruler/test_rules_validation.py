"""Invalid rule groups are rejected with Loki's error messages."""

import pytest

from loki_py.errors import ValidationFailed
from loki_py.ruler.groups import Rule, RuleGroup
from loki_py.ruler.validation import check_groups

GOOD = Rule(alert="A", expr="vector(1)", annotations={"a": "{{ $externalURL }}"})


def refusal_of(*rules, name="g"):
    with pytest.raises(ValidationFailed) as caught:
        check_groups([RuleGroup(name, rules=rules)])
    return str(caught.value)


@pytest.mark.parametrize(
    ("rule", "text"),
    [
        ({"record": "a", "alert": "b"}, "only one of 'record' and 'alert' must be set"),
        ({"expr": "1"}, "one of 'record' or 'alert' must be set"),
        ({"alert": "a"}, "field 'expr' must be set in rule"),
        (
            {"record": "a", "expr": "vector(1)", "annotations": {"a": "b"}},
            "invalid field 'annotations' in recording rule",
        ),
        (
            {"record": "a", "expr": "vector(1)", "for_ns": 1},
            "invalid field 'for' in recording rule",
        ),
        ({"record": "a b", "expr": "1"}, "invalid recording rule name: a b"),
        ({"alert": "a", "expr": "1", "labels": {"a-b": ""}}, "invalid label name: a-b"),
        (
            {"alert": "a", "expr": "1", "labels": {"__name__": ""}},
            "invalid label name: __name__",
        ),
        (
            {"alert": "a", "expr": "1", "annotations": {"a-b": ""}},
            "invalid annotation name: a-b",
        ),
        (
            {"alert": "A", "expr": "1", "labels": {"a": "{{ $value"}},
            'label "a": template: __alert_A:1: unclosed action',
        ),
        (
            {"alert": "x", "expr": "sum("},
            "could not parse expression for alert 'x' in group 'g': parse error",
        ),
    ],
)
def test_invalid_rules_get_lokis_error_messages(rule, text):
    assert refusal_of(Rule(**rule)).startswith(text)


def test_group_name_error_comes_first_then_one_error_per_rule():
    bad = Rule(alert="a", expr="1", labels={"a-b": "", "c-d": ""})

    assert refusal_of(GOOD, bad, bad, name="") == (
        "group 0: Groupname must not be empty, invalid label name: a-b, "
        "invalid label name: a-b"
    )


def test_duplicate_group_names_in_a_file_are_refused():
    with pytest.raises(ValidationFailed, match='"g" is repeated in the same file'):
        check_groups([RuleGroup("g"), RuleGroup("g")])
