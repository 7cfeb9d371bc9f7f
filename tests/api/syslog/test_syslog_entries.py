"""What syslog messages become: labels, times, lines and metadata."""

import random
from datetime import UTC, datetime

import pytest
from wire.push_bodies import rows_of

from loki_py.api.syslog.entries import SyslogDecoder
from loki_py.api.syslog.streams import IDLE_NS
from loki_py.base.time_units import HOUR_NS
from loki_py.config.limits import Limits
from loki_py.config.syslog_schema import SyslogConfig
from loki_py.wire.syslog.frames import FURTHER_LINES_NS_MAX, Segment, StreamState

TIME, SENDER = "2024-03-01T10:00:00Z", "192.0.2.1"


def ns_of(text):
    return int(datetime.fromisoformat(text).timestamp()) * 10**9


TEN_NS, NOW_NS = ns_of(TIME), ns_of("2024-03-01T10:00:30Z")
MESSAGES = [
    (
        f"<14>1 {TIME} web-1 shop 42 ID7 - \ufeffpaid ü",
        "web-1",
        "shop",
        TEN_NS,
        "paid ü",
    ),
    (
        "<14>1 2024-03-01T05:30:00.000123-04:30 h p - - - a\nb",
        "h",
        "p",
        TEN_NS + 123_000,
        "a\nb",
    ),
    ("<14>1 - - - - - -", SENDER, "syslog", NOW_NS, ""),
    (f"<14>1 {TIME} h p - - [main] no data", "h", "p", TEN_NS, "[main] no data"),
    (f'<14>1 {TIME} h p - - [a b="open] x', "h", "p", TEN_NS, '[a b="open] x'),
    (
        "<14>1 of the five disks has failed",
        SENDER,
        "syslog",
        NOW_NS,
        "1 of the five disks has failed",
    ),
    ("<14>Mar  1 10:00:00 gate sshd[7]: accepted", "gate", "sshd", TEN_NS, "accepted"),
    (
        "<14>Mar 01 10:00:00 postfix/smtp[7]: sent",
        SENDER,
        "postfix/smtp",
        TEN_NS,
        "sent",
    ),
    (
        "<14>Mar 1 10:00:00 fe80::1 kernel: [1.5] up",
        "fe80::1",
        "kernel",
        TEN_NS,
        "[1.5] up",
    ),
    (
        "<14>Mar  1 10:00:00 2024 gate link is up",
        "gate",
        "syslog",
        TEN_NS,
        "link is up",
    ),
    ("<14>Mar  1 10:00:00 fw CEF:0|a|b", "fw", "syslog", TEN_NS, "CEF:0|a|b"),
    (f"<14>{TIME} gate cron: ran", "gate", "cron", TEN_NS, "ran"),
    (
        "<14>53: *Mar  1 10:00:00.250 UTC: %LINK-3: up",
        SENDER,
        "syslog",
        TEN_NS + 250_000_000,
        "%LINK-3: up",
    ),
    (
        "<14>53: sw1: Mar  1 10:00:00 WET: %LINK-3: up",
        "sw1",
        "syslog",
        TEN_NS,
        "%LINK-3: up",
    ),
    (
        "<14>Mar 01 2024 10:00:00: %ASA-6-1: built",
        SENDER,
        "syslog",
        TEN_NS,
        "%ASA-6-1: built",
    ),
    ("<14>Feb 30 10:00:00 h p: no such day", "h", "p", NOW_NS, "no such day"),
    ("<14>5: sw1: 0007: Mar  1 05:00:00 EST: %A: b", "sw1", "syslog", TEN_NS, "%A: b"),
    ("<14>5: Mar  1 10:00:00 OWN: %A: b", SENDER, "syslog", TEN_NS, "%A: b"),
    ("<14>Mar 01 2024 10:00:00 asa1 : %A: b", "asa1", "syslog", TEN_NS, "%A: b"),
    ("<14>Mar  1 10:00:00  mx1 mib2d[14]: down", "mx1", "mib2d", TEN_NS, "down"),
    (
        "<14>Mar  1 10:00:00 last message repeated",
        SENDER,
        "syslog",
        TEN_NS,
        "last message repeated",
    ),
    (f'<14>1 {TIME} h p - - [only data="1"]', "h", "p", TEN_NS, '[only data="1"]'),
    ("<14>backup: done", SENDER, "backup", NOW_NS, "done"),
    ('<14>{"a": 1}', SENDER, "syslog", NOW_NS, '{"a": 1}'),
    ("<14>date=2024-03-01 a=b", SENDER, "syslog", NOW_NS, "date=2024-03-01 a=b"),
    ("<192>too high", SENDER, "syslog", NOW_NS, "<192>too high"),
    ("no: priority", SENDER, "syslog", NOW_NS, "no: priority"),
    ("Mar  1 10:00:00 nvr CEF:0|a", "nvr", "syslog", TEN_NS, "CEF:0|a"),
    (f"Mar  1 07:00:00 {TIME} nvr CEF:0|a", "nvr", "syslog", TEN_NS, "CEF:0|a"),
    (f"{TIME} gate cron[1]: ran", "gate", "cron", TEN_NS, "ran"),
    (f"1 {TIME} h p - - - m", "h", "p", TEN_NS, "m"),
    (f"{TIME} worker started", SENDER, "syslog", NOW_NS, f"{TIME} worker started"),
    ("\ufeff<14>Mar  1 10:00:00 h p: \ufeffm", "h", "p", TEN_NS, "m"),
    ("<14>Mar  1 10:00:00 gw gw sshd[5]: m", "gw", "sshd", TEN_NS, "m"),
    ("<14>Mar  1 10:00:00 2001:db8:: p: m", "2001:db8::", "p", TEN_NS, "m"),
    ("<14>Mar  1 10:00:00 h a.io/web:1.2/c[7]: m", "h", "a.io/web:1.2/c", TEN_NS, "m"),
    ("<14>Mar  1 10:00:00 gw gw: m", "gw", "gw", TEN_NS, "m"),
    ("<14>Mar  1 10:00:00 lb info tmm[5]: m", "lb", "tmm", TEN_NS, "info tmm[5]: m"),
    ("<14>Mar  1 10:00:00 h kern.err ab: m", "h", "ab", TEN_NS, "kern.err ab: m"),
    ("<14>Mar  1 10:00:00 ap 7a,U6: wifi: m", "ap", "wifi", TEN_NS, "7a,U6: wifi: m"),
    ("<14>Mar  1 10:00:00 h login failed: m", "h", "syslog", TEN_NS, "login failed: m"),
    ("<14>Mar  1 10:00:00 301877120456[6]: m", SENDER, "301877120456", TEN_NS, "m"),
    ("<14>2024:03:01-10:00:00 utm ulogd[4]: m", "utm", "ulogd", TEN_NS, "m"),
    ("<14>2024-03-01 10:00:00 nas backup: m", "nas", "backup", TEN_NS, "m"),
    (
        "<14>2024-03-01 10:00:00 a b",
        SENDER,
        "syslog",
        NOW_NS,
        "2024-03-01 10:00:00 a b",
    ),
    (f"<14>{TIME} INFO app: m", SENDER, "syslog", TEN_NS, "INFO app: m"),
    ("<14>: 2024 Mar  1 10:00:00 UTC: %A: b", SENDER, "syslog", TEN_NS, "%A: b"),
    ("<14>sw1: 2024 Mar  1 05:00:00 EST: %A: b", "sw1", "syslog", TEN_NS, "%A: b"),
    ("<14>job: Mar  1 09:00:00 m", SENDER, "job", NOW_NS, "Mar  1 09:00:00 m"),
    (
        "<14>1 1709287200.5 mx flows a=b",
        "mx",
        "syslog",
        TEN_NS + 5 * 10**8,
        "flows a=b",
    ),
    (f"<14>1 {TIME} h p: one two three", "h", "p", TEN_NS, "one two three"),
]
STRUCTURED = (
    f"<163>1 {TIME} h p 42 ID7 "
    r'[my-id@32473 a.b="\"\]\\ \n" x="ü"][origin ip="1" ip="2"][detected level="x"] m'
)


def decoder_of(**settings):
    return SyslogDecoder(SyslogConfig(**{"timezone": "UTC", **settings}), HOUR_NS)


def rows(*messages, decoder=None, now_ns=NOW_NS, **limits):
    sent = (each.encode() if isinstance(each, str) else each for each in messages)
    entries = (decoder or decoder_of()).decode(
        [Segment(each, SENDER) for each in sent], Limits.from_mapping(limits), now_ns
    )
    return rows_of(entries.batch)


@pytest.mark.parametrize(("message", "host", "program", "time_ns", "line"), MESSAGES)
def test_header_gives_the_stream_and_the_time(message, host, program, time_ns, line):
    labels = f'{{host="{host}", service_name="{program}"}}'

    assert rows(message)[0][:3] == (labels, time_ns, line)


@pytest.mark.parametrize(
    ("header", "host", "program", "time_ns"),
    [
        ("7: sw1: 000012: 2y10w:", "sw1", "syslog", NOW_NS),
        ("7: sw1: 3w4d:", "sw1", "syslog", NOW_NS),
        ("7: 10.0.0.9: 1d02h:", "10.0.0.9", "syslog", NOW_NS),
        ("sw1: 00:01:02.250:", "sw1", "syslog", NOW_NS),
        ("7: sw1: 000012:", "sw1", "syslog", NOW_NS),
        ("7: sw1:", "sw1", "syslog", NOW_NS),
        ("7: 000012: 2y10w:", SENDER, "syslog", NOW_NS),
        ("7: 00:01:02:", SENDER, "syslog", NOW_NS),
        ("3w4d:", SENDER, "syslog", NOW_NS),
        ("7:", SENDER, "syslog", NOW_NS),
        ("fw1:", "fw1", "syslog", NOW_NS),
        ("fw1 :", "fw1", "syslog", NOW_NS),
        ("fw1", "fw1", "syslog", NOW_NS),
        ("Mar 01 2024 10:00:00 fw1:", "fw1", "syslog", TEN_NS),
        ("Mar 01 2024 10:00:00 10.0.0.9:", "10.0.0.9", "syslog", TEN_NS),
        (f"{TIME} fw1:", "fw1", "syslog", TEN_NS),
        ("7: r1 RP/0/RP0/CPU0:Mar  1 10:00:00 UTC: ifmgr[3]:", "r1", "ifmgr", TEN_NS),
        ("7: LC/0/1/CPU0:Mar  1 10:00:00 UTC: ifmgr[3]:", SENDER, "ifmgr", TEN_NS),
        ("Mar  1 10:00:00 sw1 Ebra:", "sw1", "Ebra", TEN_NS),
        ("Mar  1 10:00:00 agent[3]:", SENDER, "agent", TEN_NS),
        ("7: sw1: Mar  1 10:00:00: agent:", "sw1", "agent", TEN_NS),
    ],
)
@pytest.mark.parametrize("line", ["%LINK-3-UPDOWN: up", "%ASA-session-6-302013: up"])
def test_header_before_ciscos_code_gives_the_host(header, host, program, time_ns, line):
    labels = f'{{host="{host}", service_name="{program}"}}'

    assert rows(f"<189>{header} {line}")[0][:3] == (labels, time_ns, line)


@pytest.mark.parametrize("line", ["%CPU is 90", "%s-%d: lost", "%used-10-20", "%a-1"])
@pytest.mark.parametrize("stamp", ["", "Mar  1 10:00:00 "])
def test_program_before_another_percent_sign_is_no_host(stamp, line):
    [(labels, _, found, _)] = rows(f"<14>{stamp}top: {line}")

    assert (labels, found) == (f'{{host="{SENDER}", service_name="top"}}', line)


@pytest.mark.parametrize(
    "stamp",
    [
        "2024-03-01T05:00:00 -0500",
        "2024-03-01T15:30:00.000 +05:30",
        "2024-03-01 07:00:00 -03",
        "2024-03-01T05:00:00 EST",
        "Mar  1 2024 07:00:00-03:00",
        "Mar  1 2024 12:00:00+02:00 DST",
        "Mar  1 07:00:00 GMT-3",
        "Mar  1 18:00:00 2024 UTC+08:00",
        "Mar  1 10:00:00 UTC",
        "Mar  1 05:00:00 EST 2024",
        "Mar  1 19:00:00 CST",  # ambiguous, so the configured zone applies
    ],
)
@pytest.mark.parametrize("host", ["EAST ", ""])
def test_zone_after_the_time_belongs_to_it(stamp, host):
    [row] = rows(f"<14>{stamp} {host}p: m", decoder=decoder_of(timezone="Asia/Tokyo"))

    labels = f'{{host="{host.strip() or SENDER}", service_name="p"}}'
    assert row[:3] == (labels, TEN_NS, "m")


@pytest.mark.parametrize(
    ("data", "metadata"),
    [
        ("[audit@32473] \ufeff", {"audit": "true"}),
        ("[audit@32473] ", {"audit": "true"}),
        ("[origin] \ufeff", {"origin": "true"}),
        ('[a][b c="1"] ', {"a": "true", "b_c": "1"}),
    ],
)
def test_element_without_parameters_is_structured_data(data, metadata):
    [(_, _, line, found)] = rows(f"<14>1 - - - - - {data}m")

    assert (line, len(found)) == ("m", 3 + len(metadata))
    assert found.items() >= metadata.items()


@pytest.mark.parametrize(
    ("priority", "line", "level"),
    [
        (30, '{"level":"error","msg":"gone"}', "error"),
        (27, "time=10:00 level=info msg=up", "info"),
        (27, "2024-03-01 10:00:00,120 - shop - INFO - up", "info"),
        (30, "E0301 10:00:00.120000 1 a.go:5] gone", "error"),
        (30, '{"level":"own"}', "info"),
        (30, "no error was found", "info"),
        (3, "INFO: task blocked", "error"),
        (27, "INFO:root:up", "info"),
        (27, "[INFO] up", "info"),
        (27, "info about the failure", "error"),
        (27, "2024-03-01T10:00:00Z\tinfo\tup", "info"),
        (27, "[2024-03-01 10:00:00,123: INFO/MainProcess] up", "info"),
    ],
)
def test_level_that_a_line_states_beats_the_priority(priority, line, level):
    message = f"<{priority}>Mar  1 10:00:00 3fa81c02be77[640]: {line}"

    assert rows(message)[0][3]["detected_level"] == level


def rows_of_stream(parts, pause_ns=0, **limits):
    decoder, state, found = decoder_of(), StreamState(), []
    for at, part in enumerate(parts):
        segment = Segment(part.encode(), SENDER, state)
        if entries := decoder.decode(
            [segment], Limits(**limits), NOW_NS + at * pause_ns
        ):
            found += rows_of(entries.batch)
    return found


TRACE = [
    "failed",
    "java.io.IOException: no",
    "",
    "\tat A.b(A.java:1)",
    f"{TIME} x: y",
    "3 <b>",
]


@pytest.mark.parametrize("size", [1, 7, 40, 1_000])
@pytest.mark.parametrize("limit", [45, 1_000])
def test_further_lines_on_tcp_keep_the_header_of_their_message(size, limit):
    text = "<11>Mar  1 10:00:00 h p[5]: " + "\n".join(TRACE) + "\n<14>q: next\n"
    parts = [text[at : at + size] for at in range(0, len(text), size)]

    *own, last = rows_of_stream(parts, max_line_size=limit)

    assert "\n".join(row[2] for row in own).split() == " ".join(TRACE).split()
    assert len(own) == 1 or min(size, limit) < len(text)
    assert {(row[0], row[1] // 1_000, row[3]["severity"]) for row in own} == {
        ('{host="h", service_name="p"}', TEN_NS // 1_000, "err")
    }
    assert last[2] == "next"


@pytest.mark.parametrize(
    ("parts", "pause_ns"),
    [
        (["<11>p: a\0b\n"], 0),
        (["8 <11>p: ab\n"], 0),
        (["<11>p: a\nMar  1 10:00:30 b\n"], 0),
        (["<11>p: a\n", "x\n", "b\n"], FURTHER_LINES_NS_MAX),
    ],
)
def test_line_after_the_end_of_a_message_is_a_message_of_its_own(parts, pause_ns):
    labels, _, line, _ = rows_of_stream(parts, pause_ns)[-1]

    assert (labels, line) == (f'{{host="{SENDER}", service_name="syslog"}}', "b")


def test_priority_ids_and_structured_data_become_metadata():
    assert rows(STRUCTURED, "plain")[0][2:] == (
        "m",
        {
            "facility": "local4",
            "severity": "err",
            "detected_level": "error",
            "procid": "42",
            "msgid": "ID7",
            "my_id_a_b": r'"]\ \n',
            "my_id_x": "ü",
            "origin_ip": "1",
            "origin_ip_2": "2",
            "sd_detected_level": "x",
        },
    )
    assert rows(STRUCTURED, allow_structured_metadata=False)[0][3] == {}


@pytest.mark.parametrize(("count", "is_parsed"), [(99, True), (100, False)])
def test_structured_data_with_too_many_parameters_stays_in_the_line(count, is_parsed):
    data = "[" + "e" * 64 + ' a="1"' * count + "]"

    [(_, _, line, metadata)] = rows(f"<14>1 - - - - - {data} m")

    assert (line, len(metadata)) == (
        ("m", 3 + count) if is_parsed else (f"{data} m", 3)
    )


def test_every_cut_and_changed_message_is_one_entry():
    rng, sent = random.Random(0), []
    for message in (STRUCTURED.encode(), *(each[0].encode() for each in MESSAGES)):
        for at in range(1, len(message)):
            changed = message[:at] + rng.randbytes(1) + message[at + 1 :]
            sent += message[:at], changed

    assert len(rows(*sent)) == len(sent)


def test_dates_agree_with_the_calendar():
    seconds = range(86_400, 4_200_000_000, 86_400 * 11 + 3_671)
    sent = (f"<14>{datetime.fromtimestamp(s, UTC).isoformat()} h p: m" for s in seconds)

    found = rows(*sent, now_ns=seconds[-1] * 10**9, reject_old_samples=False)

    assert [row[1] for row in found] == [each * 10**9 for each in seconds]


def test_equal_messages_of_one_second_stay_separate_across_batches():
    decoder, message = decoder_of(), "<14>Mar  1 10:00:00 h p: again"

    found = rows(message, message, decoder=decoder) + rows(message, decoder=decoder)

    assert [row[1] for row in found] == [TEN_NS, TEN_NS + 1, TEN_NS + 2]


@pytest.mark.parametrize(
    ("stamp", "now", "expected"),
    [
        ("Jan  1 00:30:00", "2023-12-31T23:31:00Z", "2023-12-31T23:30:00Z"),
        ("Dec 31 23:00:00", "2024-01-01T00:01:00Z", "2023-12-31T22:00:00Z"),
        ("Oct 27 02:30:00", "2024-10-27T00:31:00Z", "2024-10-27T00:30:00Z"),
        ("Oct 27 02:30:00", "2024-10-27T01:31:00Z", "2024-10-27T01:30:00Z"),
    ],
)
def test_local_time_is_right_at_new_year_and_in_the_repeated_hour(stamp, now, expected):
    decoder = decoder_of(timezone="Europe/Berlin")

    [row] = rows(f"<14>{stamp} h p: m", decoder=decoder, now_ns=ns_of(now))

    assert row[1] == ns_of(expected)


@pytest.mark.parametrize(
    ("stamp", "program"),
    [
        ("1970-01-01T00:00:09Z", "new"),
        ("9999-01-01T00:00:00Z", "new"),
        ("2024-03-01T12:00:00Z", "new"),
        ("2024-02-27T10:00:00Z", "new"),
        ("2024-03-01T08:00:00Z", "known"),
    ],
)
def test_time_that_would_lose_the_message_moves_to_its_metadata(stamp, program):
    decoder = decoder_of()
    rows(f"<14>{TIME} h known: m", decoder=decoder)

    [row] = rows(f"<14>{stamp} h {program}: m", decoder=decoder, retention_period="48h")

    assert (row[1], row[3]["syslog_timestamp"]) == (NOW_NS, stamp)


def test_incoming_times_can_be_ignored():
    decoder = decoder_of(use_incoming_timestamp=False)

    assert rows(f"<14>{TIME} h p: m", decoder=decoder)[0][1] == NOW_NS


def test_streams_beyond_the_limit_share_one_until_another_is_idle():
    decoder = decoder_of(max_streams=1, labels={"job": "net"})

    first, second, third = rows("<14>a: 1", "<14>b: 2", "<14>a: 3", decoder=decoder)
    [later] = rows("<14>b: 4", decoder=decoder, now_ns=NOW_NS + IDLE_NS)

    assert first[0] == third[0] == f'{{host="{SENDER}", job="net", service_name="a"}}'
    assert second[0] == '{job="net", service_name="syslog_overflow"}'
    assert (second[3]["host"], second[3]["program"]) == (SENDER, "b")
    assert 'service_name="b"' in later[0]
