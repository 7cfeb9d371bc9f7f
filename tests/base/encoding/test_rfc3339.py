"""Times in RFC 3339 keep their nanoseconds and their zone."""

from datetime import UTC
from zoneinfo import ZoneInfo

import pytest

from loki_py.base.encoding.rfc3339 import parse_rfc3339, print_time

NOON_NS = 1_704_110_400 * 10**9
INDIA = ZoneInfo("Asia/Kolkata")


@pytest.mark.parametrize(
    ("text", "time_ns"),
    [
        ("2024-01-01T12:00:00Z", NOON_NS),
        ("2024-01-01 12:00", NOON_NS),
        ("2024-01-01T13:00+0100", NOON_NS),
        ("2024-01-01T12:00:00,1234567899Z", NOON_NS + 123_456_789),
        ("2024-01-01", NOON_NS - 12 * 3_600 * 10**9),
        ("1969-12-31T23:59:59.25Z", -750_000_000),
    ],
)
def test_time_is_parsed(text, time_ns):
    assert parse_rfc3339(text) == time_ns


@pytest.mark.parametrize(
    "text", ["", "2024-01-01+01:00", "2024-01-01T12:00.5", "2024-02-30", "20240101"]
)
def test_other_text_is_refused(text):
    with pytest.raises(ValueError, match=r"RFC 3339|day"):
        parse_rfc3339(text)


@pytest.mark.parametrize(
    ("zone", "text"),
    [(UTC, "2024-01-01T12:00:00.05Z"), (INDIA, "2024-01-01T17:30:00.05+05:30")],
)
def test_time_is_printed_in_its_zone(zone, text):
    assert print_time(NOON_NS + 50_000_000, zone, fraction=True) == text
    assert parse_rfc3339(text) == NOON_NS + 50_000_000
