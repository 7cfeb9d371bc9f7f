"""Timestamps are parsed from the lines, or the file is rejected with a hint."""

import json
from zoneinfo import ZoneInfo

import pytest
from fakes.imports import MODIFIED_NS, ns, timed

from loki_py.importing import unpacking
from loki_py.importing.options import DateOrder, Unreadable

BERLIN = ZoneInfo("Europe/Berlin")
T = "2023-11-14T22:13:20"


@pytest.mark.parametrize(
    ("line", "nanos"),
    [
        ("2023-11-14T22:13:20Z x", 0),
        ("2023-11-14T23:13:20.123456789+01:00 x", 123_456_789),
        ("2023-11-14 17:13:20,5 -0500 x", 500_000_000),
        ("2023-11-15T03:43:20+0530 x", 0),
        ("2023-11-15T00:13:20+02 x", 0),
        ("[2023-11-14 22:13:20 UTC] x", 0),
        ("2023-11-14 22:13:20 -12 degrees", 0),
        ("INFO  [main] 2023-11-14 22:13:20,123 x", 123_000_000),
        ("\x1b[32m2023-11-14 22:13:20\x1b[0m x", 0),
        ("2023/11/14 22:13:20 [error] 7#7: x", 0),
        ("<34>1 2023-11-14T22:13:20.003Z host su - - x", 3_000_000),
        ("Nov 14 22:13:20 host sshd[1]: at 2020-01-01 00:00:00", 0),
        ("<13>Nov 14 22:13:20 host x", 0),
        ('1.2.3.4 - - [14/Nov/2023:15:13:20 -0700] "GET /1500000000 HTTP/1.1"', 0),
        ("[Tue Nov 14 22:13:20.000001 2023] [core:error] x", 1_000),
        ("Tue, 14 Nov 2023 22:13:20 GMT x", 0),
        ("Tue Nov 14 22:13:20 UTC 2023 x", 0),
        ("14-Nov-2023 22:13:20.250 SEVERE x", 250_000_000),
        ("1:M 14 Nov 2023 22:13:20.001 * Ready", 1_000_000),
        ("Nov 14, 2023 10:13:20 PM org.Main run", 0),
        ("E1114 22:13:20.000007    1 main.go:1] x", 7_000),
        ("14.11.2023 22:13:20 x", 0),
        ("11/14/2023 10:13:20 PM x", 0),
        ("14/11/2023 22:13:20 x", 0),
        ("20231114-22:13:20:7|x", 7_000_000),
        ("20231114T221320Z x", 0),
        ("231114 221320 148 INFO x", 0),
        ("11-14 22:13:20.811  1702  2395 D x", 811_000_000),
        ("[11.14 22:13:20] x", 0),
        ("1700000000 x", 0),
        ("1700000000.25 x", 250_000_000),
        ("1700000000001 x", 1_000_000),
        ("1700000000000001 x", 1_000),
        ("1700000000000000001 x", 1),
        ("7 node-1 down 1700000000 x", 0),
        ('{"msg":"at 2020-01-01 00:00:00","time":1700000000002}', 2_000_000),
        ('{"@timestamp":"2023-11-14T22:13:20.5Z"}', 500_000_000),
        ('{"ts":1700000000.125,"id":1500000000}', 125_000_000),
        ('{"ts":1.700000000125e+09,"msg":"zap"}', 125_000_000),
        ('{"t":{"$date":"2023-11-14T23:13:20.000+01:00"},"s":"I"}', 0),
        ('{"id":1500000000,"event":{"seen":"2023-11-14 22:13:20"}}', 0),
        ('level=info msg="since 2020-01-01 00:00:00" ts=2023-11-14T22:13:20Z', 0),
        ('time="2023-11-14T22:13:20Z" level=info', 0),
    ],
)
def test_timestamp_is_parsed_from_common_line_formats(line, nanos):
    assert timed(f"{line}\n") == [(ns(T, nanos), line)]


def test_timestamp_format_may_change_within_a_file():
    lines = ["Nov 14 22:13:20 a", "Nov 14 22:13:21 b", "2023-11-14T22:13:22+00:00 c"]

    assert [time for time, _ in timed("\n".join(lines))] == [
        ns(T) + n * 10**9 for n in range(3)
    ]


def test_syslog_year_comes_from_the_modification_time_or_the_year_option():
    """The file was last changed in March 2024."""
    text = "Dec 31 23:59:59 a\nJan  1 00:00:00 b\nFeb 29 00:00:00 c\n"
    days = ["{}-12-31T23:59:59", "{}-01-01T00:00:00", "{}-02-29T00:00:00"]

    for options, year in (({}, 2023), ({"year": 2019}, 2019)):
        wanted = [ns(day.format(year + (n > 0))) for n, day in enumerate(days)]
        assert [time for time, _ in timed(text, **options)] == wanted


@pytest.mark.parametrize("chunk_bytes", [30, 1 << 20])
def test_repeated_hour_at_the_end_of_dst_is_resolved_by_line_order(
    monkeypatch, chunk_bytes
):
    monkeypatch.setattr(unpacking, "CHUNK_BYTES", chunk_bytes)
    clocks = ["01:59", "02:10", "02:50", "02:05", "02:55", "03:00"]
    text = "".join(f"2023-10-29 {clock}:00 x\n" for clock in clocks)

    utc = ["28T23:59", "29T00:10", "29T00:50", "29T01:05", "29T01:55", "29T02:00"]
    assert [t for t, _ in timed(text, zone=BERLIN)] == [ns(f"2023-10-{u}") for u in utc]


def test_utc_offset_in_the_line_overrides_the_zone_option():
    assert timed(f"{T}Z x", zone=BERLIN)[0][0] == ns(T)


@pytest.mark.parametrize(
    ("date", "orders"),
    [
        ("01/02/2024", {"dmy": "2024-02-01", "mdy": "2024-01-02"}),
        ("17/06/09", {"dmy": "2009-06-17", "ymd": "2017-06-09"}),
    ],
)
def test_ambiguous_date_error_names_the_option(date, orders):
    line = f"{date} 10:00:00 x"

    with pytest.raises(Unreadable, match=f"{date}.*--date-order {' or '.join(orders)}"):
        timed(line)
    for order, day in orders.items():
        assert timed(line, date_order=DateOrder(order))[0][0] == ns(f"{day}T10:00")


def test_later_date_resolves_an_ambiguous_date_order():
    found = timed("01/02/2024 10:00:00 a\n13/02/2024 10:00:00 b")

    assert found[0][0] == ns("2024-02-01T10:00")


@pytest.mark.parametrize(
    "text", ["no time\nat all", '{"user":1500000000}', "2023-13-45 25:00:00 x"]
)
def test_error_for_a_file_without_timestamps_names_the_options(text):
    with pytest.raises(Unreadable, match=r"no time was found.*--time-regex"):
        timed(text)


def test_time_options_override_timestamp_detection():
    record = json.dumps({"time": "2020-01-01T00:00:00Z", "a": {"b": f"{T}Z"}})
    odd = "x 2020-01-01 00:00:00 day 318 of 2023, 22h13m20"

    assert timed(record, time_field="a.b")[0][0] == ns(T)
    assert timed(odd, time_regex="day (.*)", time_format="%j of %Y, %Hh%Mm%S") == [
        (ns(T), odd)
    ]
    assert timed(f"2020-01-01 00:00:00 at={T}", time_regex="at=(.*)")[0][0] == ns(T)
    assert timed("a\n b\na", time_format="file") == [
        (MODIFIED_NS, "a\n b"),
        (MODIFIED_NS + 1, "a"),
    ]
    with pytest.raises(Unreadable, match=r"no field 'nope'.*only time, a_b"):
        timed(record, time_field="nope")
