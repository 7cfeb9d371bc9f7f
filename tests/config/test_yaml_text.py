"""YAML parsing never silently loses part of a file."""

import pytest
from fakes.runtime_files import parse_overrides

from loki_py.config.expansion import Variables
from loki_py.config.limits import Limits
from loki_py.config.loader import parse_config
from loki_py.config.security_schema import parse_tokens
from loki_py.config.yaml_text import parse_yaml
from loki_py.errors import ConfigInvalid

TWICE = "line 3, column 1: duplicate key, first in line 1"


@pytest.mark.parametrize(
    "parse", [parse_config, parse_tokens, lambda text: parse_overrides(text, Limits())]
)
def test_duplicate_key_error_names_both_lines(parse):
    text = "limits_config:\n  max_line_size: 1MB\nlimits_config:\n  max_query_series: 1"

    with pytest.raises((ConfigInvalid, ValueError), match=TWICE):
        parse(text)


def test_number_and_equal_string_are_the_same_key():
    """The YAML keys `29` and `"29"` name the same tenant."""
    with pytest.raises(ValueError, match=r"line 2, column 1: .* first in line 1"):
        parse_yaml("29: a\n'29': b")


def test_merged_keys_may_be_overridden():
    """This also holds in a mapping that is itself merged into another."""
    text = "x: &x {a: 1, b: 1}\ny: &y {<<: *x, a: 2}\nz: {<<: *y, b: 3}"

    assert parse_yaml(text)["z"] == {"a": "2", "b": "3"}


def test_non_string_key_is_refused():
    with pytest.raises(ValueError, match="a key is not a string"):
        parse_yaml("? [a]\n: 1")


def test_placeholder_characters_in_the_input_are_preserved():
    """Private-use characters stand in for values while variables are expanded."""
    marks = "\ue0000\ue000\ue0010\ue001"

    assert parse_yaml(f"a: {marks}") == {"a": marks}
    assert parse_yaml(f"a: {marks}\nb: ${{B}}", Variables({"B": "x"})) == {
        "a": marks,
        "b": "x",
    }


@pytest.mark.parametrize(
    "text",
    [
        "a: 1\t# comment\nb: x y",
        "a:\t1\t\nb: x y\t",
        "{a: 1,\tb:\t'x y'}",
        "a: ${A}\t# comment\nb: x y",
    ],
)
def test_a_tab_beside_a_value_is_white_space(text):
    assert parse_yaml(text, Variables({"A": "1"})) == {"a": "1", "b": "x y"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a:\n\tb: 1", "line 2, column 1"),
        ("a: 1\t\na: 2", "duplicate key"),
        ("a: 1\t\nb: " + "[" * 5000, "nest"),
    ],
    ids=["indentation", "duplicate", "deep"],
)
def test_a_text_with_tabs_is_checked_like_any_other(text, message):
    with pytest.raises(ValueError, match=message):
        parse_yaml(text)
