"""YAML as people write it: nothing of a file is lost without a word."""

import pytest

from loki_py.config.limits import Limits, parse_overrides
from loki_py.config.loader import parse_config
from loki_py.config.security_schema import parse_tokens
from loki_py.config.yaml_text import parse_yaml
from loki_py.errors import ConfigInvalid

TWICE = "line 3, column 1: duplicate key, first in line 1"


@pytest.mark.parametrize(
    "parse", [parse_config, parse_tokens, lambda text: parse_overrides(text, Limits())]
)
def test_key_that_stands_twice_is_refused_with_both_lines(parse):
    text = "limits_config:\n  max_line_size: 1MB\nlimits_config:\n  max_query_series: 1"

    with pytest.raises((ConfigInvalid, ValueError), match=TWICE):
        parse(text)


def test_numbers_and_texts_are_one_key():
    """Tenant 29 is tenant "29"."""
    with pytest.raises(ValueError, match=r"line 2, column 1: .* first in line 1"):
        parse_yaml("29: a\n'29': b")


def test_merged_keys_may_be_overridden():
    """In a mapping that is merged itself, too."""
    text = "x: &x {a: 1, b: 1}\ny: &y {<<: *x, a: 2}\nz: {<<: *y, b: 3}"

    assert parse_yaml(text)["z"] == {"a": "2", "b": "3"}


def test_key_that_is_no_text_is_refused():
    with pytest.raises(ValueError, match="a key is not a string"):
        parse_yaml("? [a]\n: 1")


def test_marks_of_users_stay_text():
    """Characters without a meaning stand for values while these are expanded."""
    marks = "\ue0000\ue000\ue0010\ue001"

    assert parse_yaml(f"a: {marks}") == {"a": marks}
    assert parse_yaml(f"a: {marks}\nb: ${{B}}", {"B": "x"}) == {"a": marks, "b": "x"}
