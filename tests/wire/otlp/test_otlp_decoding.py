"""Decoding of OTLP resources, scopes and records, from both JSON and protobuf."""

import base64
import gzip
import json
import random
import zlib

import pytest
import zstandard
from google.protobuf import json_format
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from wire import lz4_frames, push_bodies

from loki_py.config.limits import Limits
from loki_py.errors import BodyTooLarge, RequestRejected
from loki_py.wire.otlp.decoder import OtlpDecoder

NOW_NS = 1_795_210_739_000_000_000
JSON, PROTO = "application/json", "application/x-protobuf"
TRACE, SPAN = "0af7651916cd43dd8448eb211c80319c", "00f067aa0ba902b7"


def strings(**values):
    """Return attributes with string values."""
    return [{"key": k, "value": {"stringValue": v}} for k, v in values.items()]


def request(records, *, resource=(), scope=None):
    return {
        "resourceLogs": [
            {
                "resource": {"attributes": list(resource)},
                "scopeLogs": [{"scope": scope or {}, "logRecords": list(records)}],
            }
        ]
    }


def bodies_of(message):
    """Return (content type, body) in JSON and in protobuf."""
    for_proto = json.loads(json.dumps(message))
    for group in for_proto.get("resourceLogs", ()):
        for scope in group["scopeLogs"]:
            for record in scope["logRecords"]:
                for name in ("traceId", "spanId"):
                    if name in record:
                        raw = bytes.fromhex(record[name])
                        record[name] = base64.b64encode(raw).decode()
    parsed = json_format.ParseDict(for_proto, ExportLogsServiceRequest())
    return [
        (JSON, json.dumps(message).encode()),
        (PROTO, parsed.SerializeToString()),
    ]


def decode(body, content_type=JSON, *, encoding="", rules=None, bytes_max=1 << 25):
    config = {"otlp_config": rules or {}}
    return (
        OtlpDecoder()
        .decode(
            body,
            content_type=content_type,
            content_encoding=encoding,
            decoded_bytes_max=bytes_max,
            rules=Limits.from_mapping(config).otlp_rules,
            now_ns=NOW_NS,
        )
        .batch
    )


def entries(message, **options):
    """Return a message's rows; assert that JSON and protobuf give the same rows."""
    as_json, as_proto = (
        [
            (str(labels), ns, line, metadata)
            for labels, ns, line, metadata in push_bodies.rows_of(
                decode(body, content_type, **options)
            )
        ]
        for content_type, body in bodies_of(message)
    )
    assert as_json == as_proto
    return as_json


def refusal(body, content_type=JSON, **options):
    with pytest.raises(RequestRejected) as caught:
        decode(body, content_type, **options)
    return caught.value.status, str(caught.value)


def test_resource_attributes_become_labels_and_the_rest_metadata():
    message = request(
        [
            {
                "timeUnixNano": "7",
                "observedTimeUnixNano": "8",
                "severityNumber": 9,
                "severityText": "INFO",
                "body": {"stringValue": "a line"},
                "attributes": strings(**{"http.method": "GET"}),
                "droppedAttributesCount": 2,
                "flags": 1,
                "traceId": TRACE,
                "spanId": SPAN,
                "eventName": "login",
            }
        ],
        resource=strings(**{"service.name": "shop", "host.name": "h1"}),
        scope={"name": "lib", "version": "1.2", "droppedAttributesCount": 3}
        | {"attributes": strings(kind="x")},
    )

    [(labels, ns, line, metadata)] = entries(message)

    assert labels == '{service_name="shop"}'
    assert (ns, line) == (7, "a line")
    assert metadata == {
        "http.method": "GET",
        "observed_timestamp": "8",
        "severity_number": "9",
        "severity_text": "INFO",
        "dropped_attributes_count": "2",
        "flags": "1",
        "trace_id": TRACE,
        "span_id": SPAN,
        "event_name": "login",
        "host.name": "h1",
        "kind": "x",
        "scope_name": "lib",
        "scope_version": "1.2",
        "scope_dropped_attributes_count": "3",
    }


def test_record_without_time_gets_the_observed_time_or_else_now():
    records = [{"observedTimeUnixNano": "5"}, {}, {"timeUnixNano": "6"}, {}]

    found = entries(request(records))

    assert [(ns, line, metadata) for _, ns, line, metadata in found] == [
        (5, "", {}),
        (NOW_NS + 1, "", {}),
        (6, "", {}),
        (NOW_NS + 3, "", {}),  # equal records stay apart
    ]


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ({"stringValue": "ü\n"}, "ü\n"),
        ({"boolValue": True}, "true"),
        ({"boolValue": False}, "false"),
        ({"intValue": "-9223372036854775808"}, "-9223372036854775808"),
        ({"intValue": "0"}, "0"),
        ({"intValue": "9007199254740993"}, "9007199254740993"),
        ({"doubleValue": 1.5}, "1.5"),
        ({"doubleValue": 2.0}, "2"),
        ({"doubleValue": 1e21}, "1e+21"),
        ({"doubleValue": 1e20}, "100000000000000000000"),
        ({"doubleValue": 1.5e-5}, "0.000015"),
        ({"doubleValue": 1e-7}, "1e-7"),
        ({"bytesValue": "AAH/"}, "AAH/"),
        ({"arrayValue": {"values": [{"intValue": "1"}, {}]}}, "[1,null]"),
        (
            {
                "kvlistValue": {
                    "values": [
                        {"key": "b", "value": {"stringValue": "<&>"}},
                        {"key": "a", "value": {"arrayValue": {}}},
                    ]
                }
            },
            '{"a":[],"b":"<&>"}',
        ),
        ({}, ""),
    ],
)
def test_body_becomes_a_string_and_nested_values_become_json(value, text):
    [(_, _, line, _)] = entries(request([{"timeUnixNano": "1", "body": value}]))

    assert line == text


def test_maps_in_attributes_are_flattened_and_lists_are_json():
    nested = {
        "kvlistValue": {
            "values": [
                {"key": "a", "value": {"intValue": "1"}},
                {
                    "key": "b",
                    "value": {
                        "kvlistValue": {"values": strings(c="deep")},
                    },
                },
                {
                    "key": "l",
                    "value": {"arrayValue": {"values": [{"boolValue": True}]}},
                },
            ]
        }
    }
    attributes = [{"key": "m", "value": nested}, *strings(z="last")]
    flat = {"m_a": "1", "m_b_c": "deep", "m_l": "[true]"}

    [(labels, _, _, metadata)] = entries(
        request(
            [{"timeUnixNano": "1", "attributes": attributes}],
            resource=[{"key": "service.name", "value": nested}],
        )
    )

    assert metadata == {**flat, "z": "last"}
    assert (
        labels
        == '{service_name_a="1", service_name_b_c="deep", service_name_l="[true]"}'
    )


def test_tenant_rules_decide_how_attributes_are_stored():
    rules = {
        "resource_attributes": {
            "ignore_defaults": True,
            "attributes_config": [
                {"action": "index_label", "attributes": ["zone"]},
                {"action": "drop", "regex": "x.*"},
            ],
        },
        "scope_attributes": [{"action": "drop", "regex": ".*"}],
        "log_attributes": [
            {"action": "index_label", "attributes": ["team.name"]},
            {"action": "drop", "attributes": ["secret"]},
        ],
        "severity_text_as_label": True,
    }
    records = [
        {
            "timeUnixNano": str(number),
            "severityText": "WARN",
            "attributes": strings(secret="s", kept="k", **team),
        }
        for number, team in [(1, {"team.name": "a"}), (2, {}), (3, {"team.name": "a"})]
    ]
    message = request(
        records,
        resource=strings(**{"service.name": "shop", "zone": "z1", "xyz": "1"}),
        scope={"attributes": strings(gone="1")},
    )
    metadata = {"kept": "k", "service.name": "shop"}

    assert entries(message, rules=rules) == [
        ('{severity_text="WARN", team_name="a", zone="z1"}', 1, "", metadata),
        ('{severity_text="WARN", zone="z1"}', 2, "", metadata),
        ('{severity_text="WARN", team_name="a", zone="z1"}', 3, "", metadata),
    ]


def test_every_resource_has_its_own_stream_and_metadata():
    groups = [
        request([{"timeUnixNano": str(number)}], resource=strings(**resource))
        for number, resource in [
            (1, {"service.name": "a", "host": "h1"}),
            (2, {"service.name": "b"}),
            (3, {"service.name": "a", "host": "h1"}),
        ]
    ]
    message = {"resourceLogs": [group["resourceLogs"][0] for group in groups]}

    assert entries(message) == [
        ('{service_name="a"}', 1, "", {"host": "h1"}),
        ('{service_name="b"}', 2, "", {}),
        ('{service_name="a"}', 3, "", {"host": "h1"}),
    ]


def test_record_with_120_attributes_keeps_all_their_values():
    attributes = strings(**{f"name{number}": str(number) for number in range(120)})

    [(_, _, _, metadata)] = entries(
        request(
            [{"timeUnixNano": "1", "attributes": attributes}], resource=strings(h="1")
        )
    )

    assert metadata == {f"name{n}": str(n) for n in range(120)} | {"h": "1"}


def test_fields_may_come_in_any_order():
    [(_, body)] = bodies_of(request([]))[1:]
    time = b"\x09" + (5).to_bytes(8, "little")
    line = push_bodies.field(5, push_bodies.field(1, b"text"))
    unknown = push_bodies.field(99, b"x") + b"\xf8\x06\x01"
    records = [time + line, line + unknown + time]
    scope = b"".join(push_bodies.field(2, record) for record in records)
    body = push_bodies.field(1, push_bodies.field(2, scope))

    rows = push_bodies.rows_of(decode(body, PROTO))

    assert [(ns, line) for _, ns, line, _ in rows] == [(5, "text"), (5, "text")]


@pytest.mark.parametrize(
    ("encoding", "encode"),
    [
        ("gzip", gzip.compress),
        ("zstd", zstandard.compress),
        ("lz4", lz4_frames.stored),
        ("deflate", zlib.compress),
    ],
)
def test_bodies_may_be_compressed(encoding, encode):
    body = json.dumps(request([{"timeUnixNano": "1"}])).encode()

    assert len(decode(encode(body), encoding=encoding)) == 1


@pytest.mark.parametrize(
    ("body", "options", "status", "text"),
    [
        (b"{}", {"content_type": "text/plain"}, 400, "content type: text/plain is not"),
        (b"{}", {"encoding": "br"}, 400, "unsupported content encoding br: only gzip"),
        (b"{}", {}, 422, "error at least one valid stream"),
        (b"", {"content_type": PROTO}, 422, "error at least one valid stream"),
        (b"[", {}, 400, "json: "),
        (b"\x0a\x05", {"content_type": PROTO}, 400, "proto: "),
        (b'{"resourceLogs":[{"resource":1}]}', {}, 400, "json: Expected `object"),
        (b"x", {"encoding": "gzip"}, 400, "gzip: "),
    ],
)
def test_invalid_bodies_are_rejected_with_a_status_and_a_reason(
    body, options, status, text
):
    found_status, found = refusal(body, **options)

    assert found_status == status
    assert found.startswith(text)


@pytest.mark.parametrize("field", [{"traceId": "00ff"}, {"spanId": "zz" * 8}])
def test_ids_of_wrong_length_or_digits_are_refused(field):
    body = json.dumps(request([{"timeUnixNano": "1", **field}])).encode()

    assert refusal(body)[0] == 400


def test_truncated_or_damaged_protobuf_is_decoded_or_rejected_cleanly():
    message = request(
        [{"timeUnixNano": "1", "attributes": strings(a="b"), "traceId": TRACE}],
        resource=strings(c="d"),
    )
    body = bodies_of(message)[1][1]

    for position in range(len(body)):
        for flipped in (body[position] ^ 0x80, body[position] ^ 0x07):
            damaged = body[:position] + bytes([flipped]) + body[position + 1 :]
            for each in (damaged, body[:position]):
                try:
                    decode(each, PROTO)
                except RequestRejected as error:
                    assert error.status in {400, 413, 422}  # noqa: PT017


def proto_request(*records, resource=b"", scope=b""):
    """Return a request body built from encoded records, resource and scope."""
    scopes = push_bodies.field(1, scope)
    scopes += b"".join(push_bodies.field(2, record) for record in records)
    groups = push_bodies.field(1, resource) + push_bodies.field(2, scopes)
    return push_bodies.field(1, groups)


def proto_pair(name, value):
    text = push_bodies.field(1, value)
    return push_bodies.field(1, name) + push_bodies.field(2, text)


def test_invalid_utf8_becomes_replacement_characters():
    """This holds for every string field; adjacent values are unchanged."""
    attribute = proto_pair(b"k\xe9y", b"Z\xfcrich")
    nested = push_bodies.field(6, push_bodies.field(1, attribute))
    deep = push_bodies.field(1, b"m") + push_bodies.field(2, nested)
    record = push_bodies.field(5, push_bodies.field(1, b"caf\xe9 au lait"))
    record += push_bodies.field(3, b"W\xc4RN")
    record += push_bodies.field(6, attribute) + push_bodies.field(6, deep)
    body = proto_request(
        record,
        push_bodies.field(5, push_bodies.field(1, "ü".encode())),
        resource=push_bodies.field(1, proto_pair(b"service.name", b"caf\xe9")),
        scope=push_bodies.field(1, b"l\xffb") + push_bodies.field(3, attribute),
    )

    first, second = push_bodies.rows_of(decode(body, PROTO))

    pair = {"k\ufffdy": "Z\ufffdrich"}
    shared = {"scope_name": "l\ufffdb", **pair}
    assert first[0] == '{service_name="caf\ufffd"}'
    assert first[2:] == (
        "caf\ufffd au lait",
        {"m_k\ufffdy": "Z\ufffdrich", "severity_text": "W\ufffdRN", **shared},
    )
    assert second[2:] == ("ü", shared)


@pytest.mark.parametrize("character", [b"\xe9", rb"\ud83d"])
def test_json_with_an_invalid_character_is_accepted(character):
    message = request(
        [
            {
                "timeUnixNano": "1",
                "body": {"stringValue": "X"},
                "attributes": strings(X="X"),
            }
        ],
        resource=strings(**{"service.name": "X"}),
    )
    body = json.dumps(message).encode().replace(b"X", character)

    [row] = push_bodies.rows_of(decode(body))

    assert row == ('{service_name="\ufffd"}', 1, "\ufffd", {"\ufffd": "\ufffd"})


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (b"\x12\x03abc", "the body has no field of an OTLP logs request"),
        (
            proto_request(push_bodies.field(1, b"a metric's name")),
            "field 1 of a log record has wire type 2, not 1",
        ),
        (
            proto_request(b"", push_bodies.field(99, b"x")),
            "no field of a log record is known",
        ),
    ],
)
def test_protobuf_of_another_message_type_is_rejected(body, expected):
    status, message = refusal(body, PROTO)

    assert (status, message.partition("; ")[0]) == (400, f"proto: {expected}")


@pytest.mark.parametrize("length", [2**31, 2**56 - 1, 2**63 - 1, 2**64 - 1])
def test_impossibly_large_lengths_are_rejected(length):
    record = b"\x2a" + push_bodies.varint(length) + b"rest"
    scope = push_bodies.field(2, record)
    body = push_bodies.field(1, push_bodies.field(2, scope))

    assert refusal(body, PROTO) == (400, "proto: illegal or truncated field")


def test_record_with_too_many_fields_is_rejected():
    record = b"\x10\x01" * 2_001
    scope = push_bodies.field(2, record)
    body = push_bodies.field(1, push_bodies.field(2, scope))

    with pytest.raises(BodyTooLarge, match="fields in a message"):
        decode(body, PROTO)


def random_value(rng, depth=0):
    scale = 10.0 ** rng.choice([-9, -7, -6, -1, 0, 3, 10, 15, 20, 21, 22])
    values = [
        {"stringValue": rng.choice(["", "é", "a text of more than sixteen bytes"])},
        {"boolValue": rng.random() < 0.5},
        {"intValue": str(rng.choice([0, 9, 10, -1, 2**63 - 1, -(2**63)]))},
        {"doubleValue": rng.choice([scale, rng.uniform(-9, 9) * scale, 0.0, -0.0])},
        {"doubleValue": rng.choice(["NaN", "Infinity", "-Infinity", 12.5])},
        {"bytesValue": "AP8AAAAAAA=="},
        {},
    ]
    if depth < 2:
        values += [
            {"arrayValue": {"values": [random_value(rng, depth + 1)]}},
            {"kvlistValue": {"values": random_attributes(rng, depth + 1)}},
        ]
    return rng.choice(values)


def random_attributes(rng, depth=0):
    keys = rng.sample("abcde", rng.randrange(4))
    return [{"key": key, "value": random_value(rng, depth)} for key in keys]


def random_record(rng):
    fields = {
        "timeUnixNano": str(rng.randrange(2**63)),
        "observedTimeUnixNano": str(rng.randrange(3)),
        "severityNumber": rng.randrange(25),
        "severityText": rng.choice(["", "WARN"]),
        "body": random_value(rng),
        "attributes": random_attributes(rng),
        "droppedAttributesCount": rng.choice([0, 300]),
        "flags": rng.choice([0, 1, 2**32 - 1]),
        "traceId": rng.choice([TRACE, "0" * 32, ""]),
        "spanId": rng.choice([SPAN, "0" * 16]),
        "eventName": rng.choice(["", "login"]),
    }
    return dict(rng.sample([*fields.items()], rng.choice([0, 1, 4, len(fields)])))


@pytest.mark.parametrize("seed", range(30))
def test_random_records_are_the_same_in_both_encodings(seed):
    """Many small records and scopes also overflow the kernel's initial buffers."""
    rng = random.Random(seed)
    scopes = [
        [
            {
                "scope": {"name": rng.choice(["", "s"])},
                "logRecords": [random_record(rng) for _ in range(rng.randrange(1, 6))],
            }
            for _ in range(rng.randrange(1, 3))
        ]
        for _ in range(3)
    ]
    groups = [
        {"resource": {"attributes": random_attributes(rng)}, "scopeLogs": logs}
        for logs in scopes
    ]

    found = entries({"resourceLogs": groups})

    assert len(found) == sum(len(s["logRecords"]) for logs in scopes for s in logs)
