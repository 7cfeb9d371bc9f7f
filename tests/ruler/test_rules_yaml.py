"""Rule groups in YAML: parsing, errors, and output byte-identical to Loki's."""

import hypothesis.strategies as st
import pytest
import yaml
from hypothesis import example, given

from loki_py.ruler.groups import NamedGroup, Rule, RuleGroup
from loki_py.ruler.yaml_printing import in_order, print_group, print_namespaces
from loki_py.ruler.yaml_reading import RuleFile, RulesUnreadable, read_file, read_group

M = 60_000_000_000
TEXTS = st.text(
    st.sampled_from(" \n\t:#-01\"'{aü\u2028\r\x85%\x00y.|~<😀\ufeff"), max_size=7
)

MANY_ALIASES = f"{{{', '.join(f'{number}: *a' for number in range(99))}}}"

FULL = """\
name: g
interval: 1m30s
query_offset: 1m
limit: 5
rules:
    - alert: A
      expr: |
        sum(rate({app="x"}[1m]))
          > 1
      for: 9d
      keep_firing_for: 2m
      labels:
        severity: page
      annotations:
        "n": "12"
        text: '{{ $value }} {app="x"}'
labels:
    team: a
"""


def test_a_group_is_printed_as_it_was_read():
    group = read_group(FULL)

    assert print_group(group) == FULL
    assert group.interval_ns == 1.5 * M
    assert group.query_offset_ns == M
    assert group.rules[0].keep_firing_for_ns == 2 * M


@given(text=TEXTS, name=TEXTS)
@example(text="\tcount(\n\tx)", name="\t\n")
def test_any_string_round_trips(text, name):
    """PyYAML reads the output correctly too."""
    rule = Rule(alert=text, expr=text, annotations={name: text})
    group = RuleGroup("g", rules=(rule,), labels={"b": text})
    printed = print_group(group)

    assert read_group(printed) == group
    assert yaml.safe_load(printed)["rules"][0]["expr"] == text


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("- name: g", "line 1: not a mapping"),
        ("name: a\nname: b", "line 2: the key 'name' is repeated"),
        ("rules: {}", "line 1: not a list"),
        ("rules: [{labels: [a]}]", "line 1: not a mapping"),
        ("name: [a]", "line 1: not a string"),
        ("interval: 15", 'line 1: not a valid duration string: "15"'),
        ('limit: "5"', "line 1: not a whole number"),
        ("limit: 1e999", "line 1: not a whole number"),
        ("labels: *a", "line 1: found undefined alias 'a'"),
        ("{a: b}: c", "line 1: a key is not a string"),
        ("labels: &a {<<: *a}", "a YAML alias is recursive"),
        ("- " * 100_000, "line 1: it is nested deeper than 50"),
        pytest.param(
            f"a: &a {'x' * 100_000}\nlabels: {MANY_ALIASES}",
            "line 1: aliases expand to more than 8388608 bytes",
            id="aliases",
        ),
    ],
)
def test_invalid_group_is_reported_with_its_line_number(text, message):
    with pytest.raises(RulesUnreadable) as caught:
        read_group(text)

    assert str(caught.value) == message


def test_deeply_nested_brackets_are_refused():
    """Newer versions of PyYAML refuse them first, with a message of their own."""
    with pytest.raises(RulesUnreadable, match=r"^line 1: .*(nested deeper|nesting)"):
        read_group("a: " + "[" * 100_000)


def test_unknown_keys_are_errors_in_files_but_ignored_in_requests():
    """Rejecting unknown keys catches typos in rule files."""
    text = "groups:\n  - name: g\n    rules:\n      - fro: 5m\n"

    with pytest.raises(RulesUnreadable, match="line 4: unknown key 'fro'"):
        read_file(text)
    assert read_group("name: g\ncolour: red") == RuleGroup("g")


def test_printed_rule_file_parses_back_to_the_same_groups():
    groups = (RuleGroup("a"), read_group(FULL))

    text = print_namespaces(NamedGroup("groups", each) for each in groups)

    assert read_file(text) == RuleFile("", groups)
    assert read_file(f"namespace: b\n{text}") == RuleFile("b", groups)
    assert read_file("") == RuleFile("", ())


def test_keys_are_sorted_like_go_yaml():
    """Digits within keys are compared numerically."""
    names = [
        "9",
        "10",
        "Zoo",
        "a",
        "a-",
        "a1",
        "a1b",
        "a01",
        "a9",
        "a10",
        "a12",
        "a100",
        "b",
    ]

    assert list(in_order(dict.fromkeys(reversed(names)))) == names
