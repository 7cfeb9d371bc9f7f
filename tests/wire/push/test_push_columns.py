"""The JSON kernel decodes a push like the Python fallback, or declines the body."""

import json
import random
import re

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from loki_py.errors import LokiError
from loki_py.model.batch import has_empty
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.push import columns as push_columns
from loki_py.wire.push import json as push_json
from loki_py.wire.push.columns import columns_of
from loki_py.wire.push.json import JsonDecoder

DECODER = JsonDecoder(LabelCache())
TOKENS = [
    '"', "\\", "\n", "\t", "/", "[", "]", "{", "}", ",", ":", " ", "x", "é", "\u2028",
    '"],["', '":[["', '","', "1700000000000000001", '{"stream":{', '"]]},{"stream":{',
]  # fmt: skip
texts = st.lists(st.sampled_from(TOKENS), max_size=6).map("".join)
stamps = st.integers(-(2**63) + 1, 2**63 - 1).map(str)
labels = st.dictionaries(st.sampled_from("abc"), texts | st.just("v"), max_size=2)
entries = st.tuples(stamps, texts) | st.tuples(stamps, texts, labels)
values = st.lists(entries, max_size=4)
streams = st.lists(
    st.fixed_dictionaries({"stream": labels, "values": values}), max_size=3
)
PLAIN = [{"stream": {"a": "v"}, "values": [("1700000000000000001", 'say "x\\"\n')]}] * 2


def body_of(found, *, spaced=False, ascii_only=False):
    separators = (", ", ": ") if spaced else (",", ":")
    return json.dumps(
        {"streams": found}, separators=separators, ensure_ascii=ascii_only
    ).encode()


def rows_of(batch):
    texts = [batch.streams[at].text for at in batch.stream.tolist()]
    columns = {name: found.to_pylist() for name, found in batch.metadata.items()}
    return texts, batch.timestamp_ns.tolist(), batch.line.to_pylist(), columns


def decoded(body):
    """Return the rows of a body, or the error message for an invalid one."""
    try:
        return rows_of(DECODER.decode(body))
    except LokiError as error:
        return str(error)


def by_objects(body):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(push_json, "columns_of", lambda *_: None)
        return decoded(body)


def by_columns(body):
    return None if columns_of([body], "json") is None else decoded(body)


def test_json_escapes_are_decoded():
    line = r"\"\\\/\b\f\n\r\t\u00e9\u20ac\ud83d\ude00"
    body = b'{"streams":[{"stream":{},"values":[["-7","%s"]]}]}' % line.encode()

    assert columns_of([body], "json").line.to_pylist() == ['"\\/\b\f\n\r\té€😀']


CONTROLS = "".join(map(chr, range(32)))


def with_raw_controls(value, indent=None):
    """Return JSON in which only quotes and backslashes are escaped."""
    text = json.dumps(value, ensure_ascii=False, indent=indent)
    return re.sub(
        r'\\(?:["\\]|(u....|.))',
        lambda found: json.loads(f'"{found[0]}"') if found[1] else found[0],
        text,
    ).encode()


@settings(max_examples=100, deadline=None)
@given(streams, st.sampled_from([None, "\t"]))
@example([{"stream": {"a": CONTROLS}, "values": [("1", CONTROLS, {"b": CONTROLS})]}], 1)
def test_raw_control_characters_mean_the_same_as_their_escapes(found, indent):
    body = with_raw_controls({"streams": found}, indent)

    assert by_columns(body) == by_objects(body) == decoded(body_of(found))


def test_raw_tabs_do_not_leave_the_kernel(monkeypatch):
    stream = {"stream": {"a": "\t"}, "values": [("1", "\tat", {"b": "\t"})]}
    bodies = [body_of(PLAIN), with_raw_controls({"streams": [stream]})]
    monkeypatch.delattr(JsonDecoder, "decode")

    assert DECODER.decode_all(bodies).batch.line.to_pylist()[-1] == "\tat"


def test_legacy_body_may_have_raw_control_characters():
    entry = {"ts": "2026-01-01T00:00:00Z", "line": CONTROLS}
    body = with_raw_controls({"streams": [{"labels": '{a="b"}', "entries": [entry]}]})

    assert DECODER.decode_legacy(body).line.to_pylist() == [CONTROLS]


@pytest.mark.parametrize("end", [b"\0", b"}", b" \xff\n"])
@pytest.mark.parametrize("line", [b"x", b"\xff\t"])
def test_stray_bytes_after_the_object_are_ignored(line, end):
    body = b'{"streams":[{"stream":{},"values":[["1","%s"]]}]}' % line

    assert decoded(body + end) == by_columns(body)


def test_second_object_is_refused_instead_of_lost():
    assert "trailing characters" in decoded(body_of(PLAIN) + b"\n" + body_of(PLAIN))


def test_keys_may_have_capitals_where_loki_allows_that():
    entry = {"TS": "2026-01-01T00:00:00Z", "Line": '{"Line": 1}'}
    legacy = json.dumps({"Streams": [{"Labels": '{a="b"}', "Entries": [entry]}]})
    body = body_of(PLAIN)

    assert decoded(body.replace(b"streams", b"Streams")) == decoded(body)
    assert DECODER.decode_legacy(legacy.encode()).line.to_pylist() == [entry["Line"]]


@pytest.mark.parametrize("entry", [b'["1","\t\\\t"]', b'["1",\x01"\t"]', b'["1","\t]'])
def test_raw_control_character_does_not_hide_a_mistake(entry):
    body = b'{"streams":[{"stream":{},"values":[%s]}]}' % entry

    assert decoded(body).startswith(push_json.PREFIX)


@settings(max_examples=100, deadline=None)
@given(streams, st.booleans(), st.booleans())
def test_valid_body_decodes_the_same_in_both_decoders(found, spaced, ascii_only):
    body = body_of(found, spaced=spaced, ascii_only=ascii_only)

    assert by_columns(body) == by_objects(body)


@settings(max_examples=150, deadline=None)
@given(streams, st.booleans(), st.integers(0), st.sampled_from(b'"\\[]{},: 19x\n\xff'))
@example(PLAIN, False, 100, ord('"'))
def test_kernel_declines_a_corrupted_body_or_agrees_with_the_fallback(
    found, spaced, at, by
):
    body = bytearray(body_of(found, spaced=spaced))
    body[at % len(body)] = by

    assert by_columns(bytes(body)) in (None, by_objects(bytes(body)))


@pytest.mark.parametrize("seed", range(40))
def test_kernel_arranges_metadata_as_the_general_code_does(seed, monkeypatch):
    rng = random.Random(seed)
    names = [
        "",
        "a",
        "ab",
        "é",
        "odd?",
        *(f"n{n}" for n in range(rng.choice((2, 150)))),
    ]
    values = ["x", "y" * 40, "€", "odd?", *[""] * (seed % 3 == 0)]
    entries = [
        f'["1","{"line" * 20}",{{'
        + ",".join(
            f'"{rng.choice(names)}":"{rng.choice(values)}"'  # names may repeat
            for _ in range(rng.choice((0, 1, 9)))
        )
        + "}]"
        for _ in range(rng.choice((1, 9, 70)))
    ]
    body = f'{{"streams":[{{"stream":{{"a":"b"}},"values":[{",".join(entries)}]}}]}}'
    data = body.encode().replace(b"?", b"\xff" if seed % 4 == 0 else b"!")

    found = columns_of([data, data], "json")
    monkeypatch.setattr(push_columns, "LAID_OUT_BYTES_MAX", 0)
    expected = columns_of([data, data], "json")

    assert [*found.metadata.items()] == [*expected.metadata.items()]
    assert found.metadata_rest == expected.metadata_rest
    if found.metadata_bytes is not None:
        batch = expected.pushes(()).batch
        assert found.metadata_bytes.tolist() == batch.metadata_bytes().tolist()
        assert not any(map(has_empty, batch.metadata.values()))


def test_small_push_with_any_valid_text_gets_its_sizes_from_the_kernel():
    body = body_of(
        [{"stream": {"a": "v"}, "values": [("1", "", {"é": "€"}), ("2", "")]}]
    )

    assert columns_of([body], "json").metadata_bytes.tolist() == [5, 0]
