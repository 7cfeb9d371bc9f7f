"""OTLP JSON decoding agrees with protobuf's own parser on every allowed JSON form."""

import copy
import functools
import json
import operator

import pytest
from google.protobuf import json_format
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from wire import push_bodies

from loki_py.config.otlp import OtlpRules
from loki_py.errors import ValidationFailed
from loki_py.wire.otlp.decoder import OtlpDecoder

NOW_NS = 1_795_210_739_000_000_000
PROTO = "application/x-protobuf"
RECORD = "$.resourceLogs[0].scopeLogs[0].logRecords[0]"
TRACE, SPAN = "0af7651916cd43dd8448eb211c80319c", "00f067aa0ba902b7"

VALUES = [
    {"stringValue": "ü"},
    {"boolValue": True},
    {"intValue": "-7"},
    {"doubleValue": 1.5},
    {"bytesValue": "+/+/AQ=="},
    {"arrayValue": {"values": [{"intValue": "1"}]}},
    {"kvlistValue": {"values": [{"key": "in", "value": {"stringValue": "x"}}]}},
]
ATTRIBUTES = [{"key": f"a{i}", "value": value} for i, value in enumerate(VALUES)]
BODY = {
    "resourceLogs": [
        {
            "resource": {"attributes": ATTRIBUTES[:1], "droppedAttributesCount": 1},
            "schemaUrl": "https://x",
            "scopeLogs": [
                {
                    "scope": {
                        "name": "lib",
                        "version": "1",
                        "attributes": ATTRIBUTES[:1],
                        "droppedAttributesCount": 2,
                    },
                    "schemaUrl": "https://y",
                    "logRecords": [
                        {
                            "timeUnixNano": "1795210739000000001",
                            "observedTimeUnixNano": "1795210739000000002",
                            "severityNumber": 9,
                            "severityText": "INFO",
                            "body": {"stringValue": "a line"},
                            "attributes": ATTRIBUTES,
                            "droppedAttributesCount": 3,
                            "flags": 1,
                            "eventName": "login",
                        }
                    ],
                }
            ],
        }
    ]
}
OTHERS = [
    None, True, 0, 3, -1, 2**31, 2**32, 2**63, 2**64, 2.0, 2.5, 1e3, -0.0, "", "x",
    "12", "-12", "1.0", "1.5", " 1", "NaN", "-Infinity", "inf", "AQ", "_-8", "!",
    "SEVERITY_NUMBER_WARN3", [], {}, [1],
]  # fmt: skip


def rows(body, content_type="application/json"):
    if not isinstance(body, bytes):
        body = json.dumps(body).encode()
    decoded = OtlpDecoder().decode(
        body,
        content_type=content_type,
        content_encoding="",
        decoded_bytes_max=1 << 25,
        rules=OtlpRules(),
        now_ns=NOW_NS,
    )
    return push_bodies.rows_of(decoded.batch)


def official(body):
    """Return the rows of a body as parsed by protobuf's own JSON parser."""
    message = ExportLogsServiceRequest()
    json_format.ParseDict(body, message)
    return rows(message.SerializeToString(), PROTO)


def refusal(body):
    with pytest.raises(ValidationFailed) as refused:
        rows(body)
    return refused.value.status, str(refused.value)


def read(reader, body):
    """Return a reader's result as a string, or None if it rejects the body."""
    try:
        return str(reader(body))
    except json_format.ParseError, ValidationFailed:
        return None


def paths_in(value, place=()):
    """Yield the path of each object member and array item in a body."""
    items = value.items() if isinstance(value, dict) else enumerate(value)
    for name, inner in items:
        yield (*place, name)
        if isinstance(inner, dict | list):
            yield from paths_in(inner, (*place, name))


def replaced(place, value):
    body = copy.deepcopy(BODY)
    parent = body
    for name in place[:-1]:
        parent = parent[name]
    parent[place[-1]] = value
    return body


def respelled(value):
    """Return the body with the snake_case field names of the .proto files."""
    if isinstance(value, list):
        return [respelled(each) for each in value]
    if not isinstance(value, dict):
        return value
    return {
        "".join("_" + c.lower() if c.isupper() else c for c in name): respelled(inner)
        for name, inner in value.items()
    }


def record_of(**members):
    """Return a body of one record."""
    return {"resourceLogs": [{"scopeLogs": [{"logRecords": [members]}]}]}


def is_misread(place, value):
    """Return whether protobuf's Python parser accepts a value that the mapping forbids.

    The parser accepts strings and lists as messages, booleans as numbers and anything
    as base64, and it rounds enum numbers.
    """
    before = functools.reduce(operator.getitem, place, BODY)
    if isinstance(before, dict):
        return isinstance(value, str | list)
    odd = {
        "doubleValue": (True, " 1", "inf"),
        "bytesValue": ("!", "x", " 1", "1.0", "1.5", "-12"),
        "severityNumber": (True, 2.5, 2**32),
    }
    return any(value is each or value == each for each in odd.get(place[-1], ()))


def is_our_extension(place, value):
    """Return whether we accept a value that protobuf's JSON mapping does not define.

    Such values are null in arrays, unsigned 64-bit integers, and unknown severities.
    """
    return (
        (place[-2:] == ("values", 0) and value is None)
        or (place[-1] == "intValue" and value == 2**63)
        or (place[-1] == "severityNumber" and isinstance(value, str))
    )


@pytest.mark.parametrize("place", list(paths_in(BODY)), ids=lambda p: str(p[-1]))
def test_any_value_in_any_field_is_handled_as_by_the_official_parser(place):
    for value in OTHERS:
        if is_misread(place, value) or is_our_extension(place, value):
            continue
        body = replaced(place, value)

        assert read(rows, body) == read(official, body), value


@pytest.mark.parametrize(
    ("severity", "number"),
    [
        ("SEVERITY_NUMBER_WARN3", "15"),
        ("SEVERITY_NUMBER_FATAL", "21"),
        ("9", "9"),
        ("1e1", "10"),
        ("SEVERITY_NUMBER_UNSPECIFIED", None),
        ("loud", None),
    ],
)
def test_severities_may_be_names_and_unknown_ones_are_dropped(severity, number):
    [(_, _, _, metadata)] = rows(record_of(severityNumber=severity, severityText="x"))

    assert metadata.get("severity_number") == number


def test_snake_case_field_names_are_equivalent():
    body = copy.deepcopy(BODY)
    record = body["resourceLogs"][0]["scopeLogs"][0]["logRecords"][0]
    record |= {"traceId": TRACE, "spanId": SPAN.upper()}
    usual = rows(body)

    assert usual[0][3]["trace_id"] == TRACE
    assert rows(respelled(body)) == usual
    assert rows({"resourceLogs": respelled(body)["resource_logs"]}) == usual


def test_field_names_inside_strings_are_not_rewritten():
    text = '{"time_unix_nano": "1", "x\\\\": "trace_id":'
    body = respelled(record_of(body={"stringValue": text}, severityText="trace_id"))

    [(_, _, line, metadata)] = rows(body)

    assert line == text
    assert metadata == {"severity_text": "trace_id"}


@pytest.mark.parametrize("time", [1_795_210_739_000_000_001, "1795210739000000001"])
@pytest.mark.parametrize("form", ["{}", "{}.0", "{}e0", "1.795210739000000001e18"])
def test_timestamps_are_decoded_exactly_in_every_number_notation(time, form):
    text = form.format(time)
    written = json.dumps(text) if isinstance(time, str) else text
    body = json.dumps(record_of(timeUnixNano="T")).replace('"T"', written)

    assert rows(body.encode())[0][1] == 1_795_210_739_000_000_001


def test_unknown_fields_are_ignored():
    body = copy.deepcopy(BODY)
    expected = rows(body)
    for place in list(paths_in(BODY)):
        parent = functools.reduce(operator.getitem, place, body)
        if isinstance(parent, dict):
            parent["newer"] = {"deep": [1]}

    assert rows(body | {"newer": 1}) == expected


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ({"resourceSpans": []}, ", `resourceSpans`; of `resourceLogs`"),
        ({"resourceLogs": [{"scopes": 1}]}, "at `$.resourceLogs[0]`"),
        (record_of(message="lost"), f"at `{RECORD}`"),
        (record_of(body={"text": "lost"}), f"at `{RECORD}.body`"),
    ],
)
def test_object_with_only_unknown_fields_is_rejected(body, expected):
    status, text = refusal(body)

    assert status == 400
    assert text.startswith("json: Object contains only unknown fields, ")
    assert text.endswith(expected)


def test_records_under_a_wrong_key_beside_a_known_one_are_rejected():
    logs = {"scope": {"name": "s"}, "logRecord": [{"body": {"stringValue": "lost"}}]}

    status, text = refusal({"resourceLogs": [{"scopeLogs": [logs]}]})

    assert (status, "`logRecord` instead of `logRecords`" in text) == (400, True)


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        ("body", "a line", "Expected `object`, got `str`"),
        ("timeUnixNano", "now", "Expected `int`, got 'now'"),
        ("time_unix_nano", -1, "Expected `int` from 0 to 18446744073709551615, got -1"),
        ("traceId", "00ff", "Expected 32 hexadecimal digits, got '00ff'"),
        ("flags", "9" * 5_000, "Expected `int`, got '" + "9" * 39 + "…'"),
        (
            "droppedAttributesCount",
            "1e9999999999",
            "Expected `int`, got '1e9999999999'",
        ),
    ],
)
def test_error_names_the_json_path(name, value, expected):
    assert refusal(record_of(**{name: value})) == (
        400,
        f"json: {expected} - at `{RECORD}.{name}`",
    )


@pytest.mark.parametrize(
    "value",
    ['"bytesValue": "ü"', '"doubleValue": 1' + "0" * 400, '"intValue": 1e' + "9" * 30],
    ids=["base64", "double", "exponent"],
)
def test_value_that_python_cannot_convert_is_rejected_with_400(value):
    body = json.dumps(record_of(body={"V": 0})).replace('"V": 0', value)

    assert refusal(body.encode())[0] == 400


def test_large_double_is_printed_with_the_fewest_digits_as_in_go():
    body = record_of(body={"doubleValue": 1.2345678901234567e20})

    assert rows(body)[0][2] == "123456789012345670000"


def test_empty_record_is_valid():
    """All fields of a message may be left out."""
    assert [row[1:3] for row in rows(record_of())] == [(NOW_NS, "")]
