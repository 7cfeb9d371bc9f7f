"""Printing rows: alignment, changing columns and JSON lines."""

import json

from loki_py.cli.admin.inspect_commands import ROWS_MEASURED, aligned_lines, json_lines


def test_numbers_are_right_aligned_and_strings_left_aligned():
    rows = [{"name": "a", "count": 1_234}, {"name": "long", "count": None}]

    assert list(aligned_lines(rows)) == [
        "name  count",
        "a      1234",
        "long",
    ]


def test_nanoseconds_are_shown_as_times():
    (_, line) = aligned_lines([{"min_ns": 1_767_225_600_000_000_001}])

    assert line == "2026-01-01T00:00:00.000000001Z"


def test_row_with_different_columns_starts_a_new_table():
    rows = [{"a": 1}, {"a": 2}, {"b": "x"}]

    assert list(aligned_lines(rows)) == ["a", "1", "2", "b", "x"]


def test_table_output_starts_before_all_rows_are_read():
    taken = 0

    def rows():
        nonlocal taken
        while True:
            taken += 1
            yield {"n": taken}

    lines = aligned_lines(rows())

    assert [next(lines).strip() for _ in range(3)] == ["n", "1", "2"]
    assert taken == ROWS_MEASURED


def test_empty_table_prints_nothing():
    assert list(aligned_lines([])) == []


def test_each_row_is_printed_as_one_json_object():
    (line,) = json_lines([{"a": 1, "b": None}])

    assert json.loads(line) == {"a": 1, "b": None}
