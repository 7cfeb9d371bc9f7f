"""Parsing of parameter values: accepted formats and error messages."""

import pytest

from loki_py.api.http.parameters import (
    INT64_MAX,
    INT64_MIN,
    parse_duration,
    parse_limit,
    parse_seconds_or_duration,
    parse_time,
)
from loki_py.errors import ValidationFailed
from loki_py.querier.blocking import parse_tags

S = 1_000_000_000


@pytest.mark.parametrize(
    ("text", "expected_ns"),
    [
        ("", 7),
        ("1767225600", 1_767_225_600 * S),
        ("1767225600123456789", 1_767_225_600_123_456_789),
        ("17672256000", 17_672_256_000),
        ("1767225600.5", 1_767_225_600 * S + S // 2),
        ("1767225600.1234", 1_767_225_600 * S + 123_000_000),
        ("1.5e9", 1_500_000_000 * S),
        ("-5", -5 * S),
        ("2026-01-01T00:00:00Z", 1_767_225_600 * S),
        ("2026-01-01T00:10:00.5+00:00", 1_767_226_200 * S + S // 2),
        ("2026-01-01T02:00:00.000000001+02:00", 1_767_225_600 * S + 1),
        ("2500-01-01T00:00:00Z", INT64_MAX),
        ("9999999999", INT64_MAX),
        ("1.e999", INT64_MAX),
        ("-1.e999", INT64_MIN),
    ],
)
def test_time_is_parsed_from_unix_or_rfc3339_format(text, expected_ns):
    assert parse_time(text, default_ns=7) == expected_ns


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("abc", 'strconv.ParseInt: parsing "abc": invalid syntax'),
        ("1_000", 'strconv.ParseInt: parsing "1_000": invalid syntax'),
        ("1.2.3", 'strconv.ParseInt: parsing "1.2.3": invalid syntax'),
        (
            "2026-13-01T00:00:00Z",
            'strconv.ParseInt: parsing "2026-13-01T00:00:00Z": invalid syntax',
        ),
        (
            "99999999999999999999",
            'strconv.ParseInt: parsing "99999999999999999999": value out of range',
        ),
    ],
)
def test_wrong_time_is_refused(text, message):
    with pytest.raises(ValidationFailed) as caught:
        parse_time(text, default_ns=0)

    assert str(caught.value) == message


def test_time_with_too_many_digits_is_refused():
    with pytest.raises(ValidationFailed, match="value out of range"):
        parse_time("9" * 10_000, default_ns=0)


@pytest.mark.parametrize(
    ("text", "expected_ns"),
    [
        ("0", 0),
        ("5m", 300 * S),
        ("1h30m", 5_400 * S),
        ("1w2d", 9 * 86_400 * S),
        ("250ms", S // 4),
        ("1y", 365 * 86_400 * S),
    ],
)
def test_duration_is_parsed_to_nanoseconds(text, expected_ns):
    assert parse_duration(text) == expected_ns


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "empty duration string"),
        ("5", 'not a valid duration string: "5"'),
        ("1m1h", 'not a valid duration string: "1m1h"'),
        ("1.5h", 'unknown unit "." in duration "1.5h"'),
        ("-1h", 'not a valid duration string: "-1h"'),
        ("9999999999999y", "duration out of range"),
    ],
)
def test_wrong_duration_is_refused(text, message):
    with pytest.raises(ValidationFailed) as caught:
        parse_duration(text)

    assert str(caught.value) == message


@pytest.mark.parametrize(
    ("text", "expected_ns"),
    [("60", 60 * S), ("7.5", 15 * S // 2), ("1m30s", 90 * S), ("-5", -5 * S)],
)
def test_step_is_seconds_or_a_duration(text, expected_ns):
    assert parse_seconds_or_duration(text) == expected_ns


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("zz", 'cannot parse "zz" to a valid duration'),
        (
            "1e300",
            'cannot parse "1e300" to a valid duration. It overflows int64',
        ),
        ("inf", 'cannot parse "inf" to a valid duration. It overflows int64'),
    ],
)
def test_wrong_step_is_refused(text, message):
    with pytest.raises(ValidationFailed) as caught:
        parse_seconds_or_duration(text)

    assert str(caught.value) == message


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("abc", 'strconv.Atoi: parsing "abc": invalid syntax'),
        ("1.5", 'strconv.Atoi: parsing "1.5": invalid syntax'),
        ("0", "limit must be a positive value"),
        ("-3", "limit must be a positive value"),
        (
            "99999999999999999999",
            'strconv.Atoi: parsing "99999999999999999999": value out of range',
        ),
    ],
)
def test_wrong_limit_is_refused(text, message):
    with pytest.raises(ValidationFailed) as caught:
        parse_limit(text)

    assert str(caught.value) == message


def test_query_tags_are_parsed_with_lowercased_names():
    assert parse_tags("Source=grafana, b = c,odd,=x") == {
        "source": "grafana",
        "b": "c",
    }
