"""Files are recognized by their content, and nothing in them is lost."""

import bz2
import gzip
import io
import json
import lzma
import random
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import zstandard
from fakes.imports import decoded, levels, messages, ns, timed
from google.protobuf.json_format import ParseDict
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from loki_py.importing import assembly, unpacking
from loki_py.importing.files import batches_of
from loki_py.importing.formats import lines
from loki_py.importing.notes import Notes
from loki_py.importing.options import FileOptions, Format, NotALog, Unreadable
from loki_py.importing.sources import Source

T = "2023-11-14T22:13:20"
TRACE = f"""{T} ERROR boom
java.lang.IllegalStateException: since 2020-01-01 00:00:00

\tat Pay.charge(Pay.java:42)
  2021-01-01 00:00:00 in a dump
Caused by: é"""
CODECS = {
    "gzip": gzip.compress,
    "bzip2": bz2.compress,
    "xz": lzma.compress,
    "zstd": zstandard.compress,
}


@pytest.fixture(params=[300, 1 << 20], ids=["small chunks", "one chunk"])
def _any_chunks(request, monkeypatch):
    monkeypatch.setattr(unpacking, "CHUNK_BYTES", request.param)


@pytest.mark.usefixtures("_any_chunks")
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_stack_traces_are_joined_and_identical_lines_are_all_kept(end):
    same, later = f"{T} same", "2023-11-14T22:13:21 later"
    entries = ["a title", same, TRACE, same, later, same, TRACE]
    text = "\n".join(entries).replace(f"é\n{same}", f"é\n\n\n{same}") + "\n\n"

    found = timed(text.replace("\n", end))

    nanos = [0, 1, 2, 3, 10**9, 4, 5]
    assert found == [(ns(T, n), line) for n, line in zip(nanos, entries, strict=True)]


def test_each_line_of_a_stack_trace_is_an_entry_if_joining_is_disabled():
    found = timed(TRACE, joins_lines=False)

    assert [line for _, line in found] == [x for x in TRACE.split("\n") if x]


@pytest.mark.usefixtures("_any_chunks")
def test_oversized_stack_trace_is_split_into_several_entries(monkeypatch):
    monkeypatch.setattr(assembly, "ENTRY_BYTES_MAX", 200)
    text = "\n".join([f"{T} boom", *(f"\tat frame {n}" for n in range(100))])

    found = timed(text)

    assert "\n".join(line for _, line in found) == text
    assert max(len(line) for _, line in found) < 220
    assert [time for time, _ in found] == [ns(T, n) for n in range(len(found))]


def test_json_records_may_be_mixed_with_stack_traces_and_text_lines():
    entries = [
        f'{{"time":"{T}Z","level":50}}\npanic: x\n\tmain.go:1',
        '{"msg":"no time"}',
        "2023-11-14 22:13:21 a line of text",
    ]

    found = timed("\n".join([entries[0], *entries]))

    assert found[1:] == list(
        zip([ns(T, 1), ns(T, 2), ns(T, 10**9)], entries, strict=True)
    )


@pytest.mark.usefixtures("_any_chunks")
@pytest.mark.parametrize("runtime", ["docker", "cri"])
def test_container_logs_have_partial_lines_and_stack_traces_joined(runtime):
    records = [
        ("stdout", "one ", True),
        ("stderr", "Traceback (most recent call last):", False),
        ("stdout", "long ", True),
        ("stderr", '  File "a.py", line 1', False),
        ("stdout", "line <é>", False),
        ("stderr", "ValueError: x", False),
        ("stdout", '{"level":50}', False),
    ]
    raw_lines = []
    for n, (stream, text, is_partial) in enumerate(records):
        time = f"{T}.00{n}000000Z"
        record = {"log": text + "\n" * (not is_partial), "stream": stream, "time": time}
        cri = f"{time} {stream} {'FP'[is_partial]} {text}"
        raw_lines.append(cri if runtime == "cri" else json.dumps(record))

    found = decoded("\n".join(raw_lines), name="/var/log/pods/shop/cart/0.log")

    assert sorted(
        (time, labels["stream"], line) for labels, time, line, _ in found
    ) == [
        (ns(T), "stdout", "one long line <é>"),
        (ns(T, 10**6), "stderr", "\n".join(r[1] for r in records if r[0] == "stderr")),
        (ns(T, 6 * 10**6), "stdout", '{"level":50}'),
    ]
    assert {labels["service_name"] for labels, *_ in found} == {"cart"}


def container_records(*fields):
    return [
        json.dumps({**own, "stream": "stdout", "time": f"{T}.00{n}Z"})
        for n, own in enumerate(fields)
    ]


@pytest.mark.parametrize("plain_count", [0, 5])
def test_records_that_only_resemble_dockers_are_stored_whole(plain_count):
    records = container_records(
        *[{"log": "plain\n"}] * plain_count,
        {"log": "a\n", "kubernetes": {"pod": "p"}},
        {"log": "b", "tags": ["x"]},
        {"msg": "c"},
    )

    lines = ["plain"] * plain_count + records[plain_count:]
    assert timed("\n".join(records)) == [
        (ns(T, n * 10**6), line) for n, line in enumerate(lines)
    ]


def test_without_line_ends_only_records_of_dockers_part_size_are_joined():
    part = "x" * 16_384
    records = container_records(*({"log": text} for text in ("a", part, "b", "c")))

    assert [line for _, line in timed("\n".join(records))] == ["a", f"{part}b", "c"]


def test_shippers_record_is_not_joined_to_a_partial_line():
    fields = *[{"log": "a\n"}] * 4, {"log": "b"}, {"log": "c", "pod": "p"}
    records = container_records(*fields)

    assert [line for _, line in timed("\n".join(records))][-2:] == ["b", records[-1]]


JOURNALED = {"__REALTIME_TIMESTAMP": "1700000000000001", "MESSAGE": [97]}


@pytest.mark.parametrize(
    ("fields", "more", "kind"),
    [
        ({"log": "a\n"}, {"attrs": {"tag": "}"}}, Format.AUTO),
        ({"log": "a\n"}, {"pod": "p"}, Format.DOCKER),
        (JOURNALED, {"TAG": ["x", "y"]}, Format.AUTO),
        (JOURNALED, {f"F{n}": "x" for n in range(70)}, Format.AUTO),
    ],
)
def test_fields_that_are_not_stored_are_reported(fields, more, kind):
    plain, record = container_records(fields, fields | more)

    assert timed(record, format=kind)[0][1] == "a"
    assert "are not stored" in messages(record, format=kind)
    assert messages(plain, format=kind) == ""
    assert timed(record, format=Format.JSON)[0][1] == record


def test_journald_fields_become_line_labels_and_metadata():
    own = {"__REALTIME_TIMESTAMP": "1700000000000001", "_HOSTNAME": "h", "_PID": "7"}
    records = [
        {**own, "MESSAGE": "no error", "PRIORITY": "6", "SYSLOG_IDENTIFIER": "cron"},
        {**own, "MESSAGE": [27, 104, 105], "PRIORITY": "2", "_COMM": "a", "ORDER": "9"},
    ]

    found = decoded("\n".join(map(json.dumps, records)), labels={"filename": ""})

    assert sorted((row[0], *row[2:]) for row in found if row[2] == "no error") == [
        (
            {"host": "h", "service_name": "cron"},
            "no error",
            {"detected_level": "info", "pid": "7"},
        )
    ]
    [(labels, time, line, metadata)] = (row for row in found if row[2] != "no error")
    assert (labels["service_name"], time // 1_000, line) == (
        "a",
        ns(T) // 1_000 + 1,
        "\x1bhi",
    )
    assert metadata == {"detected_level": "critical", "pid": "7", "order": "9"}


@pytest.mark.parametrize(
    ("head", "row", "encoding"),
    [
        ("timestamp,level,message,user id", '{T}Z,WARN,"{M}",007', "utf-8"),
        (
            "sep=;\r\nTime;Level;Message;user id",
            '14.11.2023 22:13:20;WARN;"{M}";007',
            "utf-8-sig",
        ),
        (
            "Export,,,,\n,,,,\nDate,Time,Level,Message,user id",
            '11/14/2023,10:13:20 PM,WARN,"{M}",007\n,,,,',
            "utf-8",
        ),
        ("time\tlevel\tmsg\tuser id", '1700000000\tWARN\t"{M}"\t007', "utf-16"),
    ],
)
def test_csv_exported_by_spreadsheets_is_imported(monkeypatch, head, row, encoding):
    monkeypatch.setattr(unpacking, "CHUNK_BYTES", 400)
    message = 'a, "b";\né'
    rows = [row.format(T=T, M=message.replace('"', '""'))] * 30

    found = decoded("\r\n".join([head, *rows]).encode(encoding), name="export")

    assert [row[1:3] for row in found] == [(ns(T, n), message) for n in range(30)]
    assert {(m["user_id"], m["detected_level"]) for *_, m in found} == {("007", "warn")}


def test_csv_without_a_message_column_yields_json_and_skips_rows_without_time():
    notes = Notes()
    text = f"when,status\n{T},200\n{T},500,more\nsoon,404\n{T},\n{T},201\n"

    found = timed(text, name="a.csv", notes=notes)

    statuses = [json.loads(line)["status"] for _, line in found]
    assert statuses == ["200", "500,more", None, "201"]
    assert notes.problems == ["line 4: skipped: it has no time in when"]
    assert notes.warnings[0].startswith("line 3: it does not have the 2 fields")


@pytest.mark.parametrize("packed", [lambda data: data, gzip.compress])
@pytest.mark.parametrize("zone", [UTC, None])
def test_parquet_columns_become_timestamp_line_and_metadata(packed, zone):
    hour = 22 if zone else 23  # a naive time is read as Berlin time
    table = pa.table(
        {
            "id": [2**63 - 1, None],
            "ts": [datetime(2023, 11, 14, hour, 13, 20, tzinfo=zone)] * 2,
            "body": ["a", "b"],
            "tags": [{"k": [1]}, None],
        }
    )
    file = io.BytesIO()
    pq.write_table(table, file)

    found = decoded(packed(file.getvalue()), zone=ZoneInfo("Europe/Berlin"))

    assert [row[1:] for row in found] == [
        (ns(T), "a", {"id": str(2**63 - 1), "tags": '{"k": [1]}'}),
        (ns(T, 1), "b", {}),
    ]


@pytest.mark.parametrize("form", ["lines", "pretty", "framed", "single"])
def test_otlp_files_are_imported_from_json_and_protobuf(form):
    name = {"key": "service.name", "value": {"stringValue": "cart"}}
    record = {"timeUnixNano": str(ns(T)), "body": {"stringValue": "hi"}}
    logs = {"resource": {"attributes": [name]}, "scopeLogs": [{"logRecords": [record]}]}
    request = {"resourceLogs": [logs]}
    proto = ParseDict(request, ExportLogsServiceRequest()).SerializeToString()
    data = {
        "lines": f"{json.dumps(request)}\n" * 2,
        "pretty": json.dumps(request, indent=2),
        "framed": (len(proto).to_bytes(4) + proto) * 2,
        "single": proto,
    }[form]

    found = decoded(data, labels={"env": "dev"})

    labels = {"env": "dev", "service_name": "cart"}
    count = 2 if form in {"lines", "framed"} else 1
    assert [row[:3] for row in found] == [
        (labels, ns(T, n), "hi") for n in range(count)
    ]


@pytest.mark.parametrize("codec", CODECS)
def test_concatenated_compressed_streams_are_all_read(codec):
    data = b"".join(CODECS[codec](f"{T} {word}\n".encode()) for word in "ab")

    assert timed(data) == [(ns(T), f"{T} a"), (ns(T, 1), f"{T} b")]


@pytest.mark.parametrize("codec", CODECS)
@pytest.mark.parametrize("harm", ["cut off", "damaged"])
def test_damaged_file_yields_its_intact_lines_then_raises(codec, harm):
    rng, found = random.Random(1), []
    raw_lines = [f"{T} {rng.randbytes(20).hex()}" for _ in range(200)]
    first, second = (CODECS[codec]("".join(f"{x}\n" for x in raw_lines).encode()),) * 2
    data = first + (
        second[:-20] if harm == "cut off" else second[:4] + bytes(range(99))
    )

    source = Source("a", len(data), 0, lambda: io.BytesIO(data))
    with pytest.raises(Unreadable, match=f"its {codec} data is"):
        found.extend(batches_of(source, FileOptions(), Notes()))

    stored = [line for batch in found for line in batch.line.to_pylist()]
    assert stored[:200] == raw_lines
    assert set(stored) == set(raw_lines)


@pytest.mark.parametrize("codec", ["gzip", "zstd"])
def test_decompression_bomb_is_refused(monkeypatch, codec):
    monkeypatch.setattr(unpacking, "RATIO_FROM_BYTES", 1 << 20)
    data = CODECS[codec](f"{T} x\n".encode() + b"\n" * (4 << 20))

    with pytest.raises(Unreadable, match=r"bomb.*--max-ratio"):
        timed(data)


def test_long_line_is_skipped_and_an_endless_line_aborts_the_file(monkeypatch):
    monkeypatch.setattr(lines, "LINE_ABORT_BYTES", 1_000)
    notes = Notes()
    chunks = [b"a\nb", *[b"x" * 100] * 3, b"\nc\n", *[b"x" * 100] * 99]
    found = []

    with pytest.raises(Unreadable, match="line 4 has no newline"):
        found.extend(lines.lines_of(chunks, notes, line_bytes_max=200))

    assert [line for some in found for line in some["line"]] == ["a", "c"]
    assert notes.problems == ["line 2: skipped: it is longer than 200 bytes"]


def test_binary_files_are_rejected():
    samples = [random.Random(1).randbytes(5_000), bytes(5_000)]

    for data in samples:
        with pytest.raises(NotALog):
            timed(data)
    assert timed(b"") == []
    assert timed(bytes(5_000) + f"{T} truncated".encode()) == [
        (ns(T), f"{T} truncated")
    ]


def test_non_utf8_text_is_decoded_or_causes_an_encoding_warning():
    line, notes = f"{T} größe", Notes()

    assert timed(line.encode("utf-16")) == [(ns(T), line)]
    assert timed(line.encode("cp1252"), encoding="cp1252") == [(ns(T), line)]
    assert "\ufffd" in timed(line.encode("cp1252"), notes=notes)[0][1]
    assert "--encoding" in notes.warnings[0]


@pytest.mark.parametrize(
    ("name", "given", "wanted"),
    [
        ("/l/syslog.2.gz", {}, {"service_name": "syslog"}),
        (
            "/l/access.log-20231114",
            {"env": "a"},
            {"service_name": "access", "env": "a"},
        ),
        ("/l/a.log", {"app": "cart"}, {"app": "cart"}),
    ],
)
def test_labels_come_from_the_file_name_and_the_options(name, given, wanted):
    assert decoded(f"{T} x", name=name, labels=given)[0][0] == {
        "filename": name,
        **wanted,
    }


def test_text_with_nul_bytes_from_a_power_failure_is_not_binary():
    data = "2024-03-01 10:00:00 a\n" + "\0" * 4_096 + "2024-03-01 10:00:01 b\n"

    assert [line[-1] for _, line in timed(data)] == ["a", "b"]


@pytest.mark.parametrize("rows_after", [3, 60_000])
def test_malformed_csv_rows_keep_their_order_and_data(rows_after):
    rows = ["a,1", "", "short", "b,1,2", "c,1", '"open,1', *["d,1"] * rows_after]
    lines = (row and f"2024-03-01 10:00:00,{row}" for row in rows)
    data = "time,message,x\n" + "2024-03-01 10:00:00,z,0\n" * 9 + "\n".join(lines)

    found = [(row[2], row[3].get("x")) for row in decoded(data, name="a.csv")]

    start = [("a", "1"), ("short", None), ("b", "1,2"), ("c", "1"), ('"open', "1")]
    assert found[9:] == [*start, *[("d", "1")] * rows_after]


@pytest.mark.parametrize(
    "data",
    [
        "Timestamp;Text\n45364,545138889;x\n",
        "time,text\r2024-03-13 13:05:00,x\r",
        "Datum;Uhrzeit;Text\n13.03.2024;13:05:00;x\n",
        "Level,Date and Time,Source\n" + "Error,3/13/2024 1:05:00 PM,Disk,x\n" * 2,
    ],
)
def test_csv_with_unusual_headers_time_formats_or_line_endings_is_imported(data):
    assert timed(data, name="a.csv")[0] == (ns("2024-03-13T13:05:00"), "x")


def test_truncated_last_record_of_a_short_json_file_is_kept():
    data = '{"time":1700000000000,"msg":"a"}\n' * 3 + '{"time":17000'

    assert [time for time, _ in timed(data)] == [17 * 10**17 + n for n in range(4)]


@pytest.mark.parametrize("above", [f"{T},100 ERROR disk is full\n", ""])
def test_text_with_commas_and_a_line_like_a_header_is_not_csv(above):
    lines = [f"{T},120 INFO job {n}" for n in range(30)]
    query = f"{T},110 INFO slow query:\n" * bool(above) + "SELECT id, timestamp"

    found = timed(above + "\n".join([query, *lines]))

    assert [line for _, line in found] == [*above.splitlines(), query, *lines]


@pytest.mark.parametrize(
    ("head", "rows", "wanted"),
    [
        ("Level,LevelDisplayName", ["4,Information", "2,Error"], ["info", "error"]),
        ("Level,ProviderName", ["4,Disk", "2,Disk"], ["info", "error"]),
        ("level,facility", ["4,1", "6,1"], ["warn", "info"]),
        ("level,hostname", ["30,a", "50,a"], ["info", "error"]),
        ("level,x", ["4,a", "30,a"], ["unknown", "unknown"]),
        ("EntryType,x", ["Warning,a", "SEVERE,a"], ["warn", "error"]),
    ],
)
def test_level_column_is_read_by_its_names_or_by_the_scale_of_its_numbers(
    head, rows, wanted
):
    text = f"time,message,{head}\n" + "".join(f"{T},no error,{row}\n" for row in rows)

    assert levels(text) == wanted
    assert ("--level-field" in messages(text)) == ("unknown" in wanted)


def test_level_field_option_names_the_field_and_warns_about_the_scale():
    text = f'{{"time":"{T}","a":{{"prio":3}},"level":"info"}}'

    assert levels(text, level_field="a.prio") == ["error"]
    assert "syslog" in messages(text, level_field="a.prio")


def test_line_with_a_padded_level_does_not_continue_the_entry_of_a_container():
    lines = ["ERROR a", " INFO b"]

    found = timed("".join(f"{T}Z stdout F {line}\n" for line in lines))

    assert [line for _, line in found] == lines


@pytest.mark.usefixtures("_any_chunks")
def test_w3c_columns_become_metadata_and_follow_a_changed_header():
    rows = ['2023-11-14 22:13:20 /a "x y"', "22:13:21\t-\t200"]
    text = (
        f"#Software: IIS\n#Fields: date time cs-uri cs(Agent)\n{rows[0]}\n\n"
        f"#Date: 2023-11-14 22:00:00\n#Fields: time cs-uri sc-status\n{rows[1]}\n"
    )
    notes = Notes()

    found = decoded(text, notes=notes, zone=ZoneInfo("Europe/Berlin"))

    assert [row[1:] for row in found] == [
        (ns(T), rows[0], {"cs_uri": "/a", "cs_Agent_": "x y"}),
        (ns(T, 10**9), rows[1], {"sc_status": "200"}),
    ]
    assert str(notes.lines).endswith("5 skipped (1 empty, 4 in headers)")


def test_flow_log_is_read_by_the_names_in_its_first_line():
    row = "2 1500000000 1700000000 1700000060 OK"

    [(_, time, line, metadata)] = decoded(f"version bytes start end status\n{row}\n")

    assert (time, line, metadata["bytes"]) == (ns(T), row, "1500000000")
    assert decoded("version account-id start end log-status\n") == []


@pytest.mark.usefixtures("_any_chunks")
@pytest.mark.parametrize(
    ("text", "counts"),
    [
        (
            f"\n{T} a\n b\n\n c\n\n{T} d",
            "7 read, 2 begin an entry, 3 joined to one, 2 skipped (2 empty)",
        ),
        (
            f'title\ntime,message\n{T},"a\nb"\n\nsoon,c\n{T},d',
            (
                "7 read, 2 begin an entry, 1 joined to one, 4 skipped "
                "(1 empty, 2 in headers, 1 without a time)"
            ),
        ),
    ],
)
def test_every_line_is_counted_as_an_entry_or_joined_or_skipped(text, counts):
    notes = Notes()

    decoded(text, name="a.csv" if "title" in text else "a.log", notes=notes)

    assert str(notes.lines) == counts


def test_columns_whose_names_are_equal_as_labels_all_become_metadata():
    [row] = decoded(f"time,message,名前,部署,a-b,a_b\n{T},x,1,2,3,4\n")

    assert row[3] == {"column_3": "1", "column_4": "2", "a_b": "3", "a_b_6": "4"}


def test_csv_quote_that_swallows_rows_gives_a_warning():
    text = f'time,message\n{T},"oops\n{T},b\n{T},"c"\n{T},"at\n{T} too"\n'

    assert messages(text, name="a.csv").startswith("line 2: a quoted field")


@pytest.mark.usefixtures("_any_chunks")
def test_csv_field_of_many_lines_stays_whole_after_a_quote_within_another_field():
    long = "a\n" * 100 + "z"
    text = f'time,message,^a$\n{T},5" disk,1\n' + f'{T},"{long}",1\n' * 3

    assert [line for _, line in timed(text, name="a.csv")] == ['5" disk', *[long] * 3]


def test_parquet_time_may_have_an_offset_as_its_zone():
    file = io.BytesIO()
    pq.write_table(
        pa.table({"t": pa.array([ns(T)], pa.timestamp("ns", "+05:30"))}), file
    )

    assert timed(file.getvalue())[0][0] == ns(T)


def test_unexpected_error_of_a_library_fails_only_that_source():
    with pytest.raises(Unreadable, match=r"decoding failed.*BOM"):
        timed(f"{T} a".encode("utf-16-le"), encoding="utf-16")


def test_partial_line_is_not_continued_by_a_line_of_the_next_day():
    text = f"{T}Z stdout P a\n2023-11-15T22:13:20Z stdout F b\n"

    assert [line for _, line in timed(text)] == ["a", "b"]


def test_level_in_a_message_of_the_journal_beats_its_priority():
    texts = ['{"level":"error"}', "no error"]
    records = [
        {"__REALTIME_TIMESTAMP": "1700000000000000", "PRIORITY": "6", "MESSAGE": text}
        for text in texts
    ]

    assert levels("\n".join(map(json.dumps, records))) == ["error", "info"]


@pytest.mark.parametrize("blank", ["   ", "\t", " , "])
def test_row_of_white_space_is_empty(blank):
    text = f"time,msg\n{T},a\n{blank}\n{T},b\n{T},c\n"

    assert ([line for _, line in timed(text)], messages(text)) == ([*"abc"], "")
