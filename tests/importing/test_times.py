"""Timestamps are parsed from the lines, or the file is rejected with a hint."""

import json
import re
from zoneinfo import ZoneInfo

import pytest
from fakes.imports import MODIFIED_NS, messages, ns, seconds, timed

from loki_py.importing import unpacking
from loki_py.importing.formats import context
from loki_py.importing.options import Contradiction, DateOrder, Unreadable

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
        ("Tue Nov 14 10:13:20 PM UTC 2023 x", 0),
        ("Di 14. Nov 23:13:20 CET 2023 x", 0),
        ("2023 Nov 14 22:13:20 x", 0),
        ("14 de noviembre de 2023 22:13:20 x", 0),
        ("14 ноября 2023 22:13:20 x", 0),
        ("2023年11月14日 下午10:13:20 x", 0),
        ("十一月 14, 2023 10:13:20 下午 org.Main run", 0),
        ("14-Nov-23 22:13:20 x", 0),
        ("22:13:20 14/11/2023 x", 0),
        ("[2023-11-14][22:13:20] x", 0),
        ("2023-11-14 19:13:20 -03 [71] LOG: x", 0),
        ("2023-11-15 06:13:20 GMT+8 x", 0),
        ("2023-11-14 14:13:20 PST x", 0),
        ("2023-11-14-23.13.20.000001+060 x", 1_000),
        ("[14-Nov-2023 23:13:20 Europe/Berlin] x", 0),
        ("Tue Nov 14 2023 23:13:20 GMT+0100 (Central European Time) x", 0),
        ("2023-11-14 22:13:20-1234-x", 0),
        ("Nov 14 22:13:20 2001:db8::1 x", 0),
        ("[1:2:1114/221320.5:ERROR:a.cc(1)] x", 500_000_000),
        ("type=LOGIN msg=audit(1700000000.5:7): pid=1", 500_000_000),
        ("1500000123 2023-11-14 22:13:20 shipped", 0),
        ("- 1700000000 node Nov 14 14:13:20 x", 0),
        ('{"date":"2023-11-14","time":"22:13:20"}', 0),
        ('{"time":{"seconds":1700000000,"nanos":5}}', 5),
        ('{"TimeCreated":"\\/Date(1700000000001)\\/"}', 1_000_000),
        ('{"update_id":1500000000,"seen":"2023-11-14 22:13:20"}', 0),
        ("[14/Nov/2023:18:13:20 --0400] x", 0),
        ("2023-11-15 07:13:20 (JST) x", 0),
        ("2023年 11月 15日 水曜日 07:13:20 JST x", 0),
        ("=ERROR REPORT==== 14-Nov-2023::22:13:20 ===", 0),
        ("2023-11-14 14:13:20 (UTC-8:00) x", 0),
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


@pytest.mark.parametrize("number", ["NaN", "-Infinity", "[1, NaN]"])
def test_json_record_keeps_its_time_after_a_number_that_json_lacks(number):
    lines = [f'{{"a": 1, "time": "{T}Z"}}', f'{{"a": {number}, "time": "{T}.5Z"}}']

    found = timed("\n".join(lines))

    assert found == [(ns(T), lines[0]), (ns(T) + 500_000_000, lines[1])]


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


@pytest.mark.parametrize("direction", [1, -1], ids=["oldest first", "newest first"])
@pytest.mark.parametrize("chunk_bytes", [30, 1 << 20])
def test_repeated_hour_at_the_end_of_dst_is_resolved_by_line_order(
    monkeypatch, chunk_bytes, direction
):
    monkeypatch.setattr(unpacking, "CHUNK_BYTES", chunk_bytes)
    clocks = ["01:59", "02:10", "02:50", "02:05", "02:55", "03:00"]
    text = "".join(f"2023-10-29 {clock}:00 x\n" for clock in clocks[::direction])

    utc = ["28T23:59", "29T00:10", "29T00:50", "29T01:05", "29T01:55", "29T02:00"]
    assert seconds(text, zone=BERLIN) == [f"2023-10-{u}:00" for u in utc[::direction]]
    assert messages(text, zone=BERLIN) == ""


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
    with pytest.raises(
        Unreadable, match=r"no (time was found|date that).*--time-regex"
    ):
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


def test_host_named_like_the_afternoon_does_not_change_the_hour():
    assert seconds("Mar  9 09:05:07 pm-1 sshd: x") == ["2024-03-09T09:05:07"]


def test_abbreviation_is_resolved_by_the_zone_option_if_several_zones_use_it():
    line = "2023-11-15 06:13:20 CST x"

    with pytest.raises(Contradiction, match=r"line 1: .*CST.*--timezone"):
        timed(line)
    assert seconds(line, zone=ZoneInfo("Asia/Shanghai")) == [T]


def test_ambiguous_zone_in_a_message_does_not_stop_the_file():
    assert seconds(f"{T} a\nit ended at 2020-01-01 00:00:00 CST\n{T} b") == [T, T]


def test_messages_that_begin_like_zones_are_not_zones():
    assert seconds(f"{T} +1200 credits\n{T} PST file\n{T} -10 a\n{T} b") == [T] * 4


@pytest.mark.parametrize(
    ("dates", "modified", "last"),
    [
        (["03/02/2024 23:59", "04/02/2024 00:01"], "2025-01-01", "2024-02-04T00:01"),
        (["02/03/2024 23:59", "02/04/2024 00:01"], "2025-01-01", "2024-02-04T00:01"),
        (["04/02/2024 10:00"], "2024-03-01", "2024-02-04T10:00"),
        (["04/02/2024 10:00"], "2024-04-02T08:00:01", "2024-04-02T10:00"),
    ],
    ids=["midnight", "midnight, month first", "future", "last change"],
)
def test_date_order_is_confirmed_by_midnight_or_by_the_last_change(
    dates, modified, last
):
    text = "".join(f"{date}:00 x\n" for date in dates)

    assert seconds(text, modified_ns=ns(modified))[-1] == f"{last}:00"


@pytest.mark.parametrize(
    "row", ["{} 10:00:00 x", '{{"time":"{} 10:00:00"}}', "{} 10:00:00,x"]
)
def test_date_order_is_read_ahead_for_up_to_a_limit(monkeypatch, row):
    monkeypatch.setattr(unpacking, "CHUNK_BYTES", 20_000)
    dates = ["03/03/2023"] * 2_000 + ["04/03/2023"] * 2_000 + ["14/03/2023"]
    header = ["time,message"] * ("," in row)
    text = "\n".join([*header, *map(row.format, dates)])

    assert seconds(text)[-2:] == ["2023-03-04T10:00:00", "2023-03-14T10:00:00"]
    monkeypatch.setattr(context, "LOOKAHEAD_BYTES_MAX", 1)
    with pytest.raises(
        Contradiction,
        match=rf"line {2_001 + len(header)}: .*--date-order.*Only its first",
    ):
        timed(text)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("13/01/2024 10:00:00 a\n01/14/2024 10:00:00 b", "line 2: .*--date-order"),
        ("13 Feb 2024 10:00:00 a\n13 Xyz 2024 10:00:00 b", "line 2: .*month"),
        ("Mar 10 10:00:00 a\nMar 12 10:00:00 b", "line 2: .*--year"),
        (f"{T} a\n" * 999 + "day 7 10:00:00 b\n" * 1_001, "line 2000: no time"),
        (f'{{"time":"{T}"}}\n' * 999 + '{"a":1}\n' * 1_001, "line 2000: no time"),
    ],
    ids=["date order", "month", "year", "unread times", "records without times"],
)
def test_line_that_contradicts_the_guess_stops_the_file_and_is_named(text, error):
    with pytest.raises(Contradiction, match=error):
        timed(text)


@pytest.mark.parametrize(
    ("text", "zone", "warning"),
    [
        ("Jan  5 10:00:00 a", BERLIN, "no year.*2024-01-05; --year"),
        (
            "".join(
                f"{day} 10:00:00 a\n" for day in ("Feb 1", "Feb 9", "Jan 1", "Mar 9")
            ),
            BERLIN,
            "line 3: .*back by days",
        ),
        ("231114 221320 x", BERLIN, "order ymd.*--date-order"),
        ("2023-10-29 02:30:00 a", BERLIN, "line 1: the hour repeats"),
        ("2023-03-26 02:30:00 a", BERLIN, "line 1: .*does not exist.*--timezone"),
        (f"{T} XYZT a", None, "line 1: the zone XYZT is not known"),
        (f"{T} -12 degrees", None, "line 1: '-12' after the time"),
        (f"{T}+5 a", BERLIN, "line 1: .*may be an offset"),
        (f"{T}+13:45 a\n{T} b", None, "another zone"),
        (
            "\n".join(f"2023-11-14 {h}:00:00 a" for h in (11, 12, 1, 2)),
            BERLIN,
            "line 3: .*12-hour",
        ),
        (f"{T} a\n2023-02-30 10:00:00 b", BERLIN, "line 2: .*cannot be read"),
        (f"INFO:job scheduled for {T}", BERLIN, "in a sentence"),
        (f"<e>\n<at>{T}</at>\n</e>\n" * 2, BERLIN, "not in their first line"),
        (f'{{"msg":"at {T}"}}', BERLIN, "may not be that of the entries"),
        (f"14.11.2023 09:13:20 a\n Time({T}Z)", None, "another zone"),
        (
            "".join(f"{day}/2023 10:00:00 a\n" for day in ("29/10", "30/10", "11/01")),
            BERLIN,
            "line 3: .*order of day and month",
        ),
        (
            f"{T} a\n" * 100 + "2023-11-15T00:00:00 a\n2020-01-01T00:00:00 b",
            BERLIN,
            "line 102: .*were in order",
        ),
        (f"{T} a\n{T} a\n2023-11-14 09:00:00 PM notified", BERLIN, "line 3: AM or PM"),
        ("order 1500000123 shipped", BERLIN, "plain number"),
        ('{"date":"2023-11-14"}', BERLIN, "midnight"),
        ('{"time":"2023-11-14 10:13:20 μμ"}', BERLIN, "line 1: only the start of time"),
        (f'{{"time":"{T}","user_tz":"-0500"}}', None, "user_tz is ignored"),
        (f'{{"time":"{T}","gmtoff":-18000}}', None, "gmtoff is ignored"),
        (f"[{T}] [EST] a", None, "line 1: the field after the time may be its zone"),
        (f'{{"time":"{T}","utc_offset":-5}}', None, "utc_offset is ignored"),
        (
            f'{{"time":"{T}","due":"2023-11-14T23:13:20Z"}}',
            None,
            "due may hold the same",
        ),
        (f'{{"time":"{T}"}}\n{{"a":1}}', BERLIN, "line 2: no time was found in it"),
    ],
)
def test_guess_that_the_file_does_not_confirm_gives_a_warning(text, zone, warning):
    assert re.search(warning, messages(text, zone=zone))


def records(count=6, **fields):
    """Return JSON lines; each field is a function of the record's number."""
    rows = ({name: value(n) for name, value in fields.items()} for n in range(count))
    return "\n".join(json.dumps({k: v for k, v in row.items() if v}) for row in rows)


def own(n):
    return f"2023-11-14T22:1{n}:00"


def scattered(n):
    return f"20{(11, 19, 12, 18, 13, 17)[n]}-01-01T03:07:00"


@pytest.mark.parametrize(
    "fields",
    [
        {"ts": own, "timestamp": lambda n: n == 3 and scattered(n)},
        {"timestamp": scattered, "ts": own},
        {"timestamp": lambda _: scattered(0), "ts": own},
        {"created_at": scattered, "ts": own},
        {"time": lambda n: 1_100_000_000 + 7**n * 99**3 % 10**8, "logged": own},
        {"ts": lambda n: n % 2 and own(n), "time": lambda n: not n % 2 and own(n)},
    ],
    ids=[
        "rare",
        "unordered",
        "constant",
        "less usual name",
        "durations",
        "two programs",
    ],
)
def test_field_with_other_times_does_not_replace_the_time_of_the_record(fields):
    assert seconds(records(**fields)) == [own(n) for n in range(6)]
    assert messages(records(**fields)) == ""


def test_first_of_two_equally_good_time_fields_is_used_with_a_warning():
    text = records(ts=own, timestamp=lambda n: f"2023-11-10T01:0{n}:00")

    assert seconds(text) == [own(n) for n in range(6)]
    assert "timestamp holds other times; --time-field" in messages(text)


@pytest.mark.parametrize(
    ("name", "hour"),
    [
        ("time_utc", 22),
        ("Time (UTC)", 22),
        ("Time (PST)", 14),
        ("Time (UTC-08:00)", 14),
    ],
)
def test_zone_in_the_name_of_a_column_overrides_the_zone_option(name, hour):
    assert seconds(f"{name},message\n2023-11-14 {hour}:13:20,x", zone=BERLIN) == [T]


@pytest.mark.parametrize(
    ("layout", "error"),
    [
        ("%H:%M", "has no date"),
        ("%d.%m. %H:%M", "'10:15' does not match --time-format"),
    ],
)
def test_time_format_that_cannot_work_is_named_in_the_error(layout, error):
    with pytest.raises(Unreadable, match=error):
        timed("10:15 x", time_regex="^[0-9:]+", time_format=layout)


@pytest.mark.parametrize(
    "text",
    [
        'date=2023-11-14 time=17:13:20 dev="a" tz="-0500"',
        '{"time":"2023-11-14 23:13:20","timezone":"Europe/Berlin"}',
        '{"time":"2023-11-14 17:13:20","offset":"-05:00"}',
        f'{{"time":"{T}","zone":"eu-west-1a","offset":1500}}',
        f'{{"time":"{T}Z","tz":"+09:00"}}',
        "time,timezone,msg\n2023-11-15 07:13:20,JST,a",
        '"Time","Line","tsNs"\n2023-11-14 17:13:20,a,1700000000250000000',
        f'{{"time":"2023-11-15 03:43:20","timestamp_utc":"{T}"}}',
    ],
)
def test_another_field_gives_the_zone_or_the_exact_time(text):
    assert (seconds(text), messages(text)) == ([T], "")
