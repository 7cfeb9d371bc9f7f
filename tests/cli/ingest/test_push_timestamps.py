"""`loki-py push`: a distinct timestamp for each line, and batch size limits."""

import re
import shutil
from pathlib import Path

import pytest

from loki_py.cli.ingest.push import BatchSize, LineClock, cut, lines_of_input
from loki_py.importing.options import Unreadable

NOW_NS = 1_767_225_600_000_000_000


def test_lines_without_times_get_timestamps_increasing_by_one_nanosecond():
    clock = LineClock()

    first = clock.stamp(["a", "b"], now_ns=NOW_NS)
    second = clock.stamp(["c"], now_ns=NOW_NS)

    assert first == [NOW_NS, NOW_NS + 1]
    assert second == [NOW_NS + 2]


def test_timestamp_is_read_from_the_first_capture_group():
    clock = LineClock(re.compile(r"ts=(\S+)"))

    stamps = clock.stamp(["x ts=2026-01-01T00:00:00Z y"], now_ns=0)

    assert stamps == [NOW_NS]


def test_lines_with_equal_times_get_distinct_increasing_timestamps():
    clock = LineClock(re.compile(r"^\S+"))
    lines = ["1767225600 a", "1767225601 b", "1767225600 c", "1767225600 a"]

    stamps = clock.stamp(lines, now_ns=0)

    assert stamps == [NOW_NS, NOW_NS + 10**9, NOW_NS + 1, NOW_NS + 2]


def test_line_without_a_time_gets_the_previous_timestamp_plus_1_ns():
    clock = LineClock(re.compile(r"^\d{10}"))

    stamps = clock.stamp(["1767225600 a", "  at b", "  at c"], now_ns=5)

    assert stamps == [NOW_NS, NOW_NS + 1, NOW_NS + 2]


def test_first_line_without_a_time_gets_the_current_time():
    assert LineClock(re.compile("x")).stamp(["y"], now_ns=NOW_NS) == [NOW_NS]


def test_format_without_a_year_means_this_year():
    clock = LineClock(re.compile(r"^\w+ +\d+ [\d:]+"), "%b %d %H:%M:%S")

    stamps = clock.stamp(["Jan  1 00:00:01 host x"], now_ns=NOW_NS)

    assert stamps == [NOW_NS + 10**9]


def test_unparsable_time_is_quoted_in_the_error():
    with pytest.raises(ValueError, match="soon"):
        LineClock(re.compile("soon")).stamp(["soon"], now_ns=0)


@pytest.mark.parametrize(
    ("size", "expected"),
    [
        (BatchSize(100, 2), [[b"aa", b"bb"], [b"cc"]]),
        (BatchSize(4, 100), [[b"aa", b"bb"], [b"cc"]]),
        (BatchSize(1, 100), [[b"aa"], [b"bb"], [b"cc"]]),
        (BatchSize(100, 100), [[b"aa", b"bb", b"cc"]]),
    ],
)
def test_batches_stay_within_their_size_limits(size, expected):
    assert list(cut([b"aa", b"bb", b"cc"], size)) == expected


def test_format_without_a_year_reads_february_29_in_a_leap_year():
    leap_day_ns = 1_835_395_200 * 10**9
    clock = LineClock(re.compile(r"^\w+ \d+"), "%b %d")

    assert clock.stamp(["Feb 29 x"], now_ns=leap_day_ns + 5) == [leap_day_ns]


def test_line_gets_the_current_time_if_the_capture_group_is_unmatched():
    assert LineClock(re.compile(r"^(\d+)?")).stamp(["x"], now_ns=NOW_NS) == [NOW_NS]


@pytest.mark.parametrize("kind", ["zip", "tar", "gztar"])
def test_archive_is_refused_with_the_command_that_reads_it(tmp_path, kind):
    (tmp_path / "logs").mkdir()
    (tmp_path / "logs/app.log").write_text("a line\n")
    archive = shutil.make_archive(tmp_path / "saved", kind, tmp_path / "logs")

    with pytest.raises(Unreadable, match="an archive; `loki-py import files`"):
        next(lines_of_input(Path(archive)))
