"""Matching patterns on columns agrees with matching line by line."""

import polars as pl
import pyarrow as pa
from hypothesis import given
from hypothesis import strategies as st
from naive.parsers import pattern_covers, pattern_labels

from loki_py.logql.patterns import parse_line_pattern, parse_pattern
from loki_py.logql.stages.fields import pattern_fields

LITERALS = [" ", "a", "ab", "é", '" [', "aab", "a long literal", "b=", "a" * 64 + "b"]
TOKENS = st.sampled_from([*LITERALS, "b", "=", "x" * 9, "a" * 30, "\n"])
LINES = st.lists(st.lists(TOKENS, max_size=12).map("".join), max_size=6)


@st.composite
def patterns(draw, name):
    parts = draw(st.lists(st.sampled_from(LITERALS), min_size=1, max_size=4))
    text = ""
    for i, part in enumerate(parts):
        before = i or draw(st.booleans())
        text += (f"<{name(draw, i)}>" if before else "") + part
    return text + (f"<{name(draw, 9)}>" if draw(st.booleans()) else "")


def columns_of(lines):
    """Return two columns of the lines: one in a single buffer, one in several."""
    one = pl.Series(pl.from_arrow(pa.array(lines, pa.large_string())))
    halves = [
        pl.Series(lines[:3], dtype=pl.String),
        pl.Series(lines[3:], dtype=pl.String),
    ]
    return [one, halves[0].append(halves[1])]


@given(LINES, patterns(lambda draw, i: draw(st.sampled_from(["_", f"n{i}"]))))
def test_captures_agree_with_the_naive_parser(lines, pattern):
    """This holds for all captures or just one, and for one line buffer or several."""
    if "<n" not in pattern:
        return
    parts = parse_pattern(pattern)
    names = {part.name for part in parts if not isinstance(part, str)} - {None}

    for column in columns_of(lines):
        for wanted in (names, {max(names)}):
            fields = pattern_fields(column, parts, sorted(wanted))
            found = {name: fields.column(name) for name in wanted}
            got = [
                {n: values[i] for n, values in found.items() if values[i] is not None}
                for i in range(len(lines))
            ]
            every = [dict(pattern_labels(line, pattern)) for line in lines]
            assert got == [{n: v for n, v in e.items() if n in wanted} for e in every]


@given(LINES, patterns(lambda _draw, _i: "_"))
def test_pattern_filter_agrees_with_the_naive_parser(lines, pattern):
    """Also for empty lines."""
    parts = parse_line_pattern(pattern)

    for column in columns_of(lines):
        want = [pattern_covers(line, pattern) for line in lines]
        assert (~pattern_fields(column, parts, ()).failed).tolist() == want
