"""Parsing a column of numbers with units equals parsing them one by one."""

import polars as pl
from hypothesis import given, settings
from hypothesis import strategies as st

from loki_py.logql.literals import TextInvalid, parse_go_duration
from loki_py.logql.stages.conversions import durations_ns_of, scaled_numbers

NS_PER = {"ns": 1.0, "us": 1e3, "µs": 1e3, "ms": 1e6, "s": 1e9, "m": 6e10, "h": 3.6e12}
TOKENS = st.sampled_from(
    [*"0123456789.", "12", "0.5", "-", "+", " ", "s", "ms", "µs", "h", "m", "x", "é"]
)


@settings(max_examples=300, deadline=None)
@given(st.lists(st.none() | st.lists(TOKENS, max_size=8).map("".join), min_size=1))
def test_durations_read_by_the_kernel_equal_the_exact_parser(strings):
    """For every value that the kernel accepts, both give the same nanoseconds."""
    column = pl.Series(strings, dtype=pl.String)
    found = scaled_numbers(column, NS_PER)
    assert found is not None
    read = durations_ns_of(column)

    rows = zip(strings, read.values, read.bad, found[1], strict=True)
    for text, value, too_large, plain in rows:
        if plain and not too_large:
            assert value == parse_go_duration(text)


def test_long_durations_with_fractional_nanoseconds_are_exact():
    """A float lacks the precision for them, so the exact parser reads them."""
    strings = [
        "9.98771840948665911h", "72096384.665684964ms", "287058.574856606791s",
        "2.44h", "2.5h", "8796.0930222s",
    ]  # fmt: skip

    read = durations_ns_of(pl.Series(strings))

    assert read.values.tolist() == [parse_go_duration(text) for text in strings]


def test_common_durations_are_read_by_the_kernel():
    """No common spelling falls back to the slow parser."""
    strings = ["0.123s", "1.5ms", "250µs", "17ns", "2h", "1m"]

    values, plain = scaled_numbers(pl.Series(strings), NS_PER)

    assert plain.all()
    assert values.tolist() == [1.23e8, 1.5e6, 2.5e5, 17.0, 7.2e12, 6e10]


def test_unknown_unit_is_not_read_by_the_kernel():
    """An invalid duration falls back to the exact parser, which reports the error."""
    _, plain = scaled_numbers(pl.Series(["5x", "5", "5.s", ".5s", "1e3s"]), NS_PER)

    assert not plain.any()
    for text in ("5x", "5"):
        try:
            parse_go_duration(text)
        except TextInvalid:
            continue
        raise AssertionError(text)
