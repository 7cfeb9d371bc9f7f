"""Output: the three modes, labels shown and hidden, colours, samples, stats."""

from datetime import UTC

import pytest

from loki_py.cli.query.printing import (
    EntryStyle,
    Row,
    common_labels,
    lines_of,
    notes_of,
    print_samples,
    stats_lines,
)

T = 1_767_225_600_123_000_000
ROWS = [
    Row(T, (("app", "web"), ("env", "prod")), "  first\n"),
    Row(T + 1_000_000_000, (("app", "web"), ("env", "dev"), ("pod", "x")), "second"),
]


def lines(**options):
    style = EntryStyle(zone=UTC, **options)
    common = common_labels(ROWS)
    return list(lines_of(ROWS, style, common)), list(notes_of(style, common))


def test_default_output_shows_the_time_the_labels_that_differ_and_the_line():
    shown, notes = lines()

    assert shown == [
        '2026-01-01T00:00:00Z {env="prod"}         first',
        '2026-01-01T00:00:01Z {env="dev", pod="x"} second',
    ]
    assert notes == ['Common labels: {app="web"}']


def test_raw_output_contains_only_the_log_line():
    shown, _ = lines(mode="raw")

    assert shown == ["  first", "second"]


def test_jsonl_output_has_timestamps_with_full_precision():
    shown, _ = lines(mode="jsonl")

    assert shown[0] == (
        '{"labels":{"env":"prod"},"line":"  first\\n",'
        '"timestamp":"2026-01-01T00:00:00.123Z"}'
    )


def test_labels_can_be_left_out():
    shown, _ = lines(has_labels=False)

    assert shown == ["2026-01-01T00:00:00Z first", "2026-01-01T00:00:01Z second"]


def test_only_included_labels_are_shown_even_if_common_to_all_streams():
    shown, notes = lines(labels_shown=["app"])

    assert shown[0] == '2026-01-01T00:00:00Z {app="web"} first'
    assert notes == ["Print only labels key: app"]


def test_excluded_labels_are_hidden():
    shown, notes = lines(labels_hidden=["pod"], has_common_labels=True)

    assert shown[1] == '2026-01-01T00:00:01Z {app="web", env="dev"}  second'
    assert "Ignoring labels key: pod" in notes


def test_labels_are_padded_to_the_minimum_width():
    shown, _ = lines(label_width_min=30)

    assert shown[0].endswith(" first")
    assert len(shown[0]) == len("2026-01-01T00:00:00Z ") + 30 + len(" first")


def test_time_and_labels_are_coloured():
    shown, _ = lines(has_colours=True)

    assert shown[0].startswith("\x1b[34m2026-01-01T00:00:00Z\x1b[0m \x1b[31m{env=")


def test_empty_result_has_no_common_labels_and_no_lines():
    assert common_labels([]) == ()
    assert list(lines_of([], EntryStyle(), ())) == []


def test_samples_are_printed_as_indented_json():
    assert print_samples([{"value": [1, "2"]}]).startswith('[\n  {\n    "value": [')


def test_stats_are_printed_with_their_dotted_json_path():
    cost = {"summary": {"execTime": 0.5, "shards": 0, "splits": 2}}

    shown = list(stats_lines(cost, EntryStyle()))

    assert shown == ["Summary.ExecTime\t0.5", "Summary.Splits\t2"]


@pytest.mark.parametrize("mode", ["default", "jsonl", "raw"])
def test_every_output_mode_yields_one_string_per_entry(mode):
    shown, _ = lines(mode=mode)

    assert len(shown) == len(ROWS)
