"""Plain lines: which time each gets, where entries begin, and invalid input."""

import gzip

import pytest

from loki_py.api.push import lines_decoder
from loki_py.api.push.lines_decoder import decode_lines
from loki_py.api.push.lines_parameters import LinesParameters
from loki_py.config.limits import Limits
from loki_py.errors import ValidationFailed
from loki_py.wire.push.decoder import PushDecoder

S = 10**9
TEN_NS = 1_709_287_200 * S  # 2024-03-01T10:00:00Z
NOW_NS = TEN_NS + 60 * S
TIMED = [
    "2024-03-01T10:00:00Z started",
    "[2024-03-01 11:00:00 +0100] INFO started",
    "WARN 2024-03-01 10:00:00,000 slow",
    "Mar  1 10:00:00 gate sshd[7]: accepted",
    "Fri Mar  1 10:00:00 UTC 2024 backup begins",
    '10.0.0.1 - - [01/Mar/2024:10:00:00 +0000] "GET / HTTP/1.1" 200 5',
    "01/03/2024 10:00:00 the order that is nearest to now",
    '{"msg":"a","time":"2024-03-01T10:00:00Z"}',
    '{"level":30,"time":1709287200000}',
    '{"@timestamp":"2024-03-01T10:00:00.000Z"}',
    "level=info ts=2024-03-01T10:00:00Z msg=a",
]
UNTIMED = [
    "backup done",
    "certificate expires at 2025-01-01 10:00:00",
    "Last run: 2024-02-01 10:00:00",
    "1709287200 bytes copied",
    "10:00:00 up 3 days",
    '{"msg":"a","expires":"2025-01-01T00:00:00Z"}',
    '{"msg":"a","time":0.25}',
    '{"msg":"cut',
    "level=info time=31ms due=2025-01-01T00:00:00Z",
    "a,b,c",
]


def decoded(body, query=""):
    given = LinesParameters.parse(f"timezone=UTC&{query}".encode())
    data = body.encode() if isinstance(body, str) else body
    return decode_lines(lambda: [data], given, Limits(), NOW_NS)


def entries_of(body, query=""):
    batch, warnings, _ = decoded(body, query)
    assert warnings == []
    return [*zip(batch.timestamp_ns.tolist(), batch.line.to_pylist(), strict=True)]


@pytest.mark.parametrize("line", TIMED + UNTIMED)
def test_single_line_gets_its_own_time_or_that_of_its_arrival(line):
    assert entries_of(line) == [(TEN_NS if line in TIMED else NOW_NS, line)]


@pytest.mark.parametrize("chunk_bytes", [200, 10_000])
def test_lines_that_are_no_log_get_the_same_times_as_alone(chunk_bytes, monkeypatch):
    monkeypatch.setattr(lines_decoder, "CHUNK_BYTES", chunk_bytes)

    found = entries_of("\r\n".join(UNTIMED + TIMED + UNTIMED))

    assert found == [*enumerate(TIMED, TEN_NS), *enumerate(UNTIMED * 2, NOW_NS)]


def test_stack_traces_are_joined_unless_multiline_is_false():
    trace = "failed\njava.io.IOException: no\n\tat A.b(A.java:1)"
    body = f"{trace}\n\nok\nok\n"

    assert [line for _, line in entries_of(body)] == [trace, "ok", "ok"]
    assert len(entries_of(body, "multiline=false")) == 5
    assert len(entries_of("  PID CMD\n10001 sh\n    7 ps")) == 3


@pytest.mark.parametrize("head", ["failed", f"{TIMED[0]} ERROR"])
@pytest.mark.parametrize(
    "end", ["shop.Basket.DoesNotExist: no", "socket.timeout: late", "KeyboardInterrupt"]
)
def test_traceback_ends_with_an_exception_of_any_name(head, end):
    trace = f'{head}\nTraceback (most recent call last):\n  File "a.py"\n    f()\n{end}'

    assert [line for _, line in entries_of(f"{trace}\n{head}")] == [trace, head]


@pytest.mark.parametrize("query", ["", "time=arrival"])
@pytest.mark.parametrize("between", [",", ",\n "])
def test_array_of_records_without_times_is_split(query, between):
    found = entries_of(f'[{{"msg":"a"}}{between}{{"msg":"b"}}]', query)

    assert found == [(NOW_NS, '{"msg":"a"}'), (NOW_NS + 1, '{"msg":"b"}')]


@pytest.mark.parametrize(
    "lines",
    [
        ["user,created_at", "a,2020-01-01 10:00:00", "b,2020-02-01 10:00:00"],
        [
            '{"created_at":"2020-01-01T10:00:00Z"}',
            '{"created_at":"2020-02-01T10:00:00Z"}',
        ],
        ["1610612736\t/var", "1288490188\t/home"],
    ],
)
def test_output_whose_times_are_data_is_stored_line_by_line(lines):
    assert entries_of("\n".join(lines)) == [*enumerate(lines, NOW_NS)]


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ('[{"time":"2024-03-01T10:00:00Z"},\n{"time":', "its JSON is cut off"),
        ("ERROR: no\ntime,msg\n2024-03-01 10:00:00,a", "above its table"),
        ("2024-03-01 10:00:00 CST a\n2024-03-01 10:00:01 CST b", "several zones"),
        ("time,msg\n2024-03-01 10:00:00,a\n2024-03-01 10:00:01,a\n,b", "has no time"),
    ],
)
def test_body_at_which_an_import_would_fail_is_stored_line_by_line(body, reason):
    batch, warnings, _ = decoded(body)

    assert sorted(batch.line.to_pylist()) == sorted(body.split("\n"))
    assert warnings[0].startswith("each line was read alone, because ")
    assert reason in warnings[0]


@pytest.mark.parametrize(
    ("line", "query", "expected_ns"),
    [
        (TIMED[0], "time=arrival", NOW_NS),
        ("2024-03-01 11:00:00 a", "timezone=Europe/Berlin", TEN_NS),
        ('{"e":{"at":1709287200}}', "time_field=e.at", TEN_NS),
        ("03/02/2024 10:00:00 a", "date_order=dmy", TEN_NS - 27 * 86_400 * S),
    ],
)
def test_parameters_decide_the_time(line, query, expected_ns):
    assert entries_of(line, query)[0][0] == expected_ns


def test_record_with_a_list_of_steps_stays_whole():
    body = '{"status":"failed","steps":[{"time":"2024-03-01T10:00:00Z"}]}'

    assert decoded(body).batch.line.to_pylist() == [body]


def test_label_values_may_contain_any_text():
    batch, *_ = decoded("x", "label=a=b=c&label=d%3D%C3%BC%22%26&label=empty=")

    assert batch.streams[0].as_dict == {"a": "b=c", "d": 'ü"&'}


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_text_with_a_byte_order_mark_is_decoded(encoding):
    assert entries_of("größe\n".encode(encoding)) == [(NOW_NS, "größe")]


def test_warnings_do_not_name_options_of_the_import():
    assert decoded(b"gr\xf6sse", "time_field=at").warnings == [
        "bytes that are not UTF-8 are stored as \ufffd",
        "no line has a time in the field at",
    ]


@pytest.mark.parametrize("body", ["", "\n\n"])
def test_empty_body_has_no_entries(body):
    assert decoded(body) == (None, [], 0)


@pytest.mark.parametrize(
    ("body", "query", "error"),
    [
        ("x", "app=web", "unknown parameter 'app'; there are label=name=value, time,"),
        ("x", "label=web", "label 'web' is not name=value"),
        ("x", "label=a.b=c", "label 'a.b=c' is not name=value"),
        ("x", "label=a=1&label=a=2", "label 'a' has two values"),
        ("x", "timezone=../x", "timezone: '../x' is not Local"),
        ("x", "multiline=perhaps", "multiline: "),
        pytest.param(gzip.compress(b"x" * 99), "", "send Content-Encoding", id="gzip"),
    ],
)
def test_invalid_request_is_refused(body, query, error):
    with pytest.raises(ValidationFailed, match=error):
        decoded(body, query)


def test_decoding_stops_at_the_burst():
    chunks, limits = (
        iter([b"line\n" * 1_000] * 100),
        Limits(ingestion_burst_size_mb=0.01),
    )
    result = decode_lines(lambda: chunks, LinesParameters(), limits, NOW_NS)

    assert result.batch is None
    assert result.refused_bytes > limits.ingestion_burst_bytes
    assert len([*chunks]) > 90


@pytest.mark.parametrize("truncates", [False, True])
def test_bytes_that_are_not_stored_do_not_count_towards_the_burst(truncates):
    limits = Limits(
        ingestion_burst_size_mb=0.01,
        max_line_size=100,
        max_line_size_truncate=truncates,
    )
    body = b"x" * 20_000 + b"\n" * 20_000 + b"short"

    assert (
        len(decode_lines(lambda: [body], LinesParameters(), limits, NOW_NS).batch) == 2
    )


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize(
    "content_type", ["", "application/json", "application/x-ndjson"]
)
def test_json_lines_at_the_push_route_get_an_error_that_names_this_one(
    count, content_type
):
    with pytest.raises(ValidationFailed, match="send them to /loki/api/v1/lines"):
        PushDecoder().decode(
            b'{"msg":"a"}\n' * count, content_type=content_type, decoded_bytes_max=1_000
        )
