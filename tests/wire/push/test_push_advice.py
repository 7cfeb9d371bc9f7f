"""A refused push names the mistake and its place, after Loki's message."""

import gzip
import json
import time

import cramjam
import pytest
import zstandard
from fakes.identity_provider import running_store
from wire.push_bodies import field, varint

from loki_py.errors import ValidationFailed
from loki_py.wire.push.decoder import PushDecoder

JSON, PROTO = "application/json", "application/x-protobuf"
CURL = "application/x-www-form-urlencoded"
STREAM = {"stream": {"a": "b"}, "values": [["1", "x"]]}
PUSH = json.dumps({"streams": [STREAM]}).encode()
PROTOBUF = b'\n\x10\n\x07{a="b"}\x12\x05\n\x00\x12\x01x'


def advice_on(body, content_type=JSON, encoding=""):
    with pytest.raises(ValidationFailed) as caught:
        PushDecoder().decode(
            body if isinstance(body, bytes) else json.dumps(body).encode(),
            content_type=content_type,
            content_encoding=encoding,
            decoded_bytes_max=1 << 20,
        )
    return str(caught.value).partition("; ")[2]


@pytest.mark.parametrize(
    ("entry", "advice"),
    [
        ([1, "x"], "[0] is a number, but a timestamp is a string of Unix nanoseconds"),
        (["2026-01-01", "x"], '[0] is "2026-01-01", but a timestamp'),
        (["9" * 99, "x"], f'[0] is "{"9" * 40}", but a timestamp'),
        ([], "[0] is missing or empty, but a timestamp"),
        (["1", {"msg": "x"}], "[1] is an object, but a line is a string"),
        (["1", None], "[1] is null, but a line is a string"),
        (["1", "x", {"k": 4}], "[2] contains a number, but values of structured"),
        (["1", "x", ["k"]], "[2] is an array, but structured metadata is an object"),
        ("1", " is a string, but each entry is an array"),
    ],
)
def test_wrong_entry_is_named_by_its_place_among_streams_and_nulls(entry, advice):
    wrong = STREAM | {"values": [["1", "x", {"k": "v"}], None, ["2", "y"], entry]}

    found = advice_on({"streams": [STREAM, None, wrong, STREAM]})

    assert found.startswith("streams[2].values[3]" + advice)


@pytest.mark.parametrize(
    ("body", "advice"),
    [
        ({"streams": STREAM}, "streams is an object, but it must be an array"),
        (
            {"streams": [STREAM, None, {"stream": "a=b"}]},
            "streams[2].stream is a string",
        ),
        ({"streams": [{"stream": {"a.b": "c"}}]}, 'the labels are {a.b="c"}; a name'),
        ([{"streams": [STREAM]}], "the body is an array, but it must be an object"),
        (STREAM, "the key streams is missing"),
        ({"resourceLogs": []}, "a body of this form belongs to /otlp/v1/logs"),
        (b"GET /cart 200", "to store lines of text, send them to /loki/api/v1/lines"),
        (b"", "the body is empty"),
        (b"body.json", "the body is the name of a file"),
        (b"--x\r\nContent-Disposition: form-data\r\n\r\n" + PUSH, "the body is a form"),
        (PUSH.replace(b'"x"', b'"x"\ny'), '"x"<U+000A>y]]}]}`'),
        (PUSH.replace(b"values", b"value"), "the key value at byte 36 is unknown"),
        ({"streams": [{"value": [["2026-01-01", "x"]]}]}, "the key value at byte"),
        ({"streams": [{"value": [["1"]]}]}, "the key value at byte"),
        ({"streams": [{"labels": "{}", "entries": [{}]}]}, "to /api/prom/push"),
        ({"streams": [{"stream": {"values": [["1", "x"]]}}]}, "the key values at byte"),
        (PUSH.decode().encode("utf-8-sig"), "the body begins with a byte order mark"),
        (PUSH.decode().encode("utf-16"), "the body begins with a byte order mark"),
    ],
)
def test_body_of_another_form_is_named(body, advice):
    assert advice in advice_on(body)


@pytest.mark.parametrize(
    ("other", "advice"),
    [
        ('"entries": [["2", "b"]]', "the key entries at byte 84 is unknown"),
        ('"Values": [["2", "b"]]', "the key Values at byte"),
        ('"values": [["2", "b"]], "lines": [["3", "c"]]', "the key lines at byte"),
        ('"values": [["2", "b"]], "values": [["3", "c"]]', "misplaced or repeated"),
        ('"values": [["2", "b"]]}], "streams": [{"values": []', "or repeated"),
    ],
)
def test_entries_that_would_be_skipped_are_refused_beside_a_good_stream(other, advice):
    good = '{"stream": {"a": "b"}, "values": [["1", "a"]]}'
    body = f'{{"streams": [{good}, {{"stream": {{"a": "c"}}, {other}}}]}}'

    assert advice in advice_on(body.encode())


@pytest.mark.parametrize("legacy", [False, True])
@pytest.mark.parametrize(
    "rest",
    [
        {"values": [], "entries": [], "extra": ["1", "x"]},
        {"values": None, "tags": [{"name": "x"}]},
        {"pairs": [["a", "b"]], "ranges": [[1, 2]]},
    ],
)
def test_empty_push_may_have_arrays_under_unknown_keys(rest, legacy):
    stream = {"stream": {"a": "b"}, "labels": '{a="b"}', **rest}
    body = json.dumps({"streams": [stream], **rest}).encode()

    push = PushDecoder().decode(
        body,
        content_type=JSON,
        content_encoding="",
        decoded_bytes_max=999,
        legacy=legacy,
    )

    assert len(push.batch) == 0


@pytest.mark.parametrize(
    ("body", "content_type", "encoding", "advice"),
    [
        (PUSH, CURL, "", f"send Content-Type: {JSON}"),
        (PUSH, "", "", f"send Content-Type: {JSON}"),
        (gzip.compress(PUSH), CURL, "gzip", f"send Content-Type: {JSON}"),
        (gzip.compress(PUSH), "", "gzip", "Content-Type is missing"),
        (gzip.compress(PUSH), JSON, "", "send Content-Encoding: gzip"),
        (gzip.compress(gzip.compress(PUSH)), JSON, "gzip", "compress it only once"),
        (bytes(cramjam.snappy.compress_raw(PUSH * 2)), JSON, "snappy", "not snappy"),
        (zstandard.compress(PUSH), JSON, "gzip", "send Content-Encoding: zstd"),
        (gzip.compress(PUSH)[:-9], JSON, "gzip", "-d changes the bytes"),
        (PUSH, JSON, "gzip", "leave out Content-Encoding"),
        (bytes(cramjam.snappy.compress_raw(PROTOBUF)), JSON, "", PROTO),
        (PROTOBUF, PROTO, "", "protobuf in snappy's block format"),
    ],
    ids=lambda value: "body" if isinstance(value, bytes) else None,
)
def test_wrong_header_is_named(body, content_type, encoding, advice):
    assert advice in advice_on(body, content_type, encoding)


@pytest.mark.parametrize("body", [PUSH[:-3], PUSH.replace(b'"', b"'"), b"{}"])
def test_damaged_or_empty_push_is_not_sent_to_another_route(body):
    assert "/loki" not in advice_on(body)


def test_milliseconds_in_a_protobuf_timestamp_are_named():
    entry = field(1, b"\x08" + varint(1_767_225_600_000))
    body = field(1, field(1, b'{a="b"}') + field(2, entry))

    assert "Unix seconds" in advice_on(bytes(cramjam.snappy.compress_raw(body)), PROTO)


def test_long_labels_are_quoted_only_around_the_mistake():
    labels = {"a": "x" * 9_000, "b-c": "d", "e": "x" * 9_000}

    found = advice_on({"streams": [{"stream": labels}]})

    assert 'b-c="d"' in found
    assert len(found) < 600


async def test_wrong_units_and_routes_are_named_in_responses(tmp_path):
    async with running_store(tmp_path, {}) as store:
        for unit, digits in (
            ("seconds", 10),
            ("milliseconds", 13),
            ("microseconds", 16),
        ):
            stream = STREAM | {"values": [[str(time.time_ns())[:digits], "x"]]}
            response = await store.post("/loki/api/v1/push", json={"streams": [stream]})
            assert (
                f" looks like {unit}, but timestamps are nanoseconds" in response.text
            )
        for path in ("/otlp/v1/logs", "/api/prom/push", "/api/v1/push", "/otlp/", "/"):
            response = await store.post(path, json={"streams": [STREAM]})
            assert response.is_client_error
            assert "/loki/api/v1/push" in response.text


@pytest.mark.parametrize(
    ("path", "body", "advice"),
    [
        ("/otlp/v1/logs", cramjam.snappy.compress_raw(PROTOBUF), "/loki/api/v1/push"),
        ("/otlp/v1/logs", b"\n\x02\x12\x00", "scopeLogs[].logRecords"),
        ("/loki/api/v1/push", b"\n\x06\x12\x04\x12\x02\x10\x09", "/otlp/v1/logs"),
    ],
    ids=["loki", "no records", "otlp"],
)
async def test_protobuf_of_another_form_is_named(tmp_path, path, body, advice):
    async with running_store(tmp_path, {}) as store:
        headers = {"Content-Type": PROTO}
        response = await store.post(path, content=bytes(body), headers=headers)

    assert response.is_client_error
    assert advice in response.text
