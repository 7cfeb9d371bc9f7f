"""Regular expressions in templates: long strings, and early size checks."""

import pytest
from fakes.templates import render_template
from hypothesis import given, settings
from hypothesis import strategies as st

from loki_py.logql.template import replacing
from loki_py.logql.template.errors import CallFailed, TemplateError

TEN_GROUPS = "(a)" + "(b?)" * 9 + "(é?)"
PATTERNS = ["", "a*", "^a", "a$", r"\b", "(?m)^", "(a)|(?P<n>b)", "(?s).", TEN_GROUPS]
REPLACEMENTS = ["", "x", r"\1\\", "$0$$", "${n}-$1", "$2x${2}x", "$11$7", "é$"]


@settings(max_examples=150, deadline=None)
@given(
    st.sampled_from(PATTERNS),
    st.text("abé \n", max_size=12),
    st.sampled_from(REPLACEMENTS),
    st.booleans(),
)
def test_long_string_path_agrees_with_short_string_path(pattern, text, new, expands):
    def outcome():
        replaced = replacing.regexp_replaced(pattern, text, new, expands=expands)
        return replaced, replacing.regexp_count(pattern, text)

    short = outcome()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(replacing, "_SHORT_CHARS_MAX", -1)
        assert outcome() == short


@pytest.mark.parametrize("function", ["regexReplaceAll", "regexReplaceAllLiteral"])
@pytest.mark.parametrize("new", ["$1$1", "0123456789", "$0" * 40])
def test_nested_calls_that_multiply_their_input_fail_with_a_size_error(
    function, new, monkeypatch
):
    """Only the innermost calls, whose input is short, use the slow Python path."""
    seen, matches = [], replacing._matches
    monkeypatch.setattr(
        replacing, "_matches", lambda r, text: seen.append(text) or matches(r, text)
    )
    source = "__line__"
    for _ in range(25):
        source = f"({function} `(.)` {source} `{new}`)"

    with pytest.raises(TemplateError, match=r"text of \d+ bytes is longer than"):
        render_template(f"{{{{{source}}}}}", {}, "a short line", 0)

    assert sum(map(len, seen)) < 1000


def test_oversized_replacement_is_rejected_with_its_exact_size():
    with pytest.raises(CallFailed, match="text of 5000001 bytes is longer"):
        replacing.regexp_replaced("(a+)", "a" * 1_000_000 + "b", "$1" * 5)


def test_references_to_empty_groups_count_against_the_limit():
    with pytest.raises(CallFailed, match="matches more than 419 times"):
        replacing.regexp_replaced("()", "a" * 1000, "$1" * 10_000)
