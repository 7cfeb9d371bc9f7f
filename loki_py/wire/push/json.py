"""Decode JSON push bodies into columns: the v1 shape and the legacy one.

    v1     := {"streams": [{"stream": {name: value}, "values": [entry]}]}
    entry  := [ns, line] | [ns, line, {name: value}]     all of them strings
    legacy := {"streams": [{"labels": text, "entries": [{"ts": time, "line": line}]}]}

Bodies of exactly the documented form are decoded directly to columns (`columns`).
Other bodies are decoded again by a more tolerant decoder that gives Loki's errors.

Strings may have raw control characters. Loki takes them after a string's first escape,
and wherever its read buffer happens to end; we take them everywhere.
"""

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain, islice
from typing import Any

import msgspec
import numpy as np
import pyarrow as pa

from loki_py.base.encoding.expansion import OBJECT_BYTES, Reserve, unreserved
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.errors import ValidationFailed
from loki_py.model.batch import EntryBatch, Timestamps
from loki_py.model.joined_batch import JoinedBatch
from loki_py.model.labels import LabelSet, quote
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.label_text import (
    check_count,
    check_labels_bytes,
    labels_of_json,
    parse_labels,
)
from loki_py.wire.metadata import metadata_columns
from loki_py.wire.push.advice import (
    TIMESTAMP,
    advice_on_syntax,
    advice_on_type,
    check_all_decoded,
    with_advice,
)
from loki_py.wire.push.columns import columns_of
from loki_py.wire.text import decode_json, valid_json_of, with_escaped_controls
from loki_py.wire.timestamps import NotTimestamp, parse_timestamps

BRACKETS_MAX = 2_000_000
"""The maximum number of `[`, and of `{`, in a body, including those in strings.

A body of nothing but tiny values would take thirty times its size in memory. No
realistic body under 100 MB has that many brackets.
"""

SHOWN_CHARS_MAX = 40
"""How much of an invalid timestamp an error quotes."""

PREFIX = "loghttp.PushRequest.Streams: []loghttp.LogProtoStream: unmarshalerDecoder: "
"""How Loki's decoder starts each error about a body's streams."""

_NOT_TEXT = "Value is string, but can't find closing '\"' symbol"
_NOT_OBJECT = "Value looks like object, but can't find closing '}' symbol"
_NOT_ARRAY = "Value is array, but can't find closing ']' symbol"
_EXPECTED = {"`str": _NOT_TEXT, "`object": _NOT_OBJECT, "`array": _NOT_ARRAY}

_ROW = re.compile(r"\$\[(\d+)\]")
_TRAILING = re.compile(r"trailing characters \(byte (\d+)\)")
_MORE_JSON = re.compile(rb'[\[{"]')
_FIRST_KEY = re.compile(rb'\s*\{\s*"(?!streams)(?i:streams)"')
_LEGACY_KEYS = re.compile(rb'"(?![a-z]+")(?i:streams|labels|entries|ts|line)"\s*:')
"""The keys that Loki takes in any case, where they are not in lower case."""

_NOTHING = msgspec.Raw(b"")


class _Entry(msgspec.Struct, array_like=True, gc=False):
    timestamp: str = ""
    line: str = ""
    metadata: msgspec.Raw = _NOTHING


class _Stream(msgspec.Struct, gc=False):
    stream: msgspec.Raw = _NOTHING
    values: list[_Entry | None] | None = None


type _Streams = Sequence[_Stream | None]


class _LegacyEntry(msgspec.Struct, gc=False):
    ts: str = ""
    line: str = ""


class _LegacyStream(msgspec.Struct, gc=False):
    labels: str = ""
    entries: list[_LegacyEntry] = []


class _Body(msgspec.Struct):
    streams: list[_Stream | None] | None = None


class _Legacy(msgspec.Struct):
    streams: list[_LegacyStream] = []


class JsonDecoder:
    """Turns JSON bodies into batches; caches the labels it has seen."""

    def __init__(self, cache: LabelCache) -> None:
        self._cache = cache
        self._tolerant = decoder_of(_Body)
        self._legacy = decoder_of(_Legacy)
        self._labels = msgspec.json.Decoder(dict[str, str] | None)
        self._loose_labels = msgspec.json.Decoder(dict[str, msgspec.Raw])
        self._metadata = msgspec.json.Decoder(list[dict[str, str]])

    def decode(self, body: bytes, reserve: Reserve = unreserved) -> EntryBatch:
        """Return the entries of a v1 body, which may have no streams.

        Raises: ValidationFailed, BodyTooLarge.
        """
        return _guarded(self._decode, body, reserve)

    def decode_all(
        self, bodies: Sequence[bytes], reserve: Reserve = unreserved
    ) -> JoinedBatch:
        """Decode v1 bodies together; a body in an undocumented form is decoded alone.

        Raises: ValidationFailed, BodyTooLarge, NotJoinable.
        """
        if len(bodies) == 1:
            return JoinedBatch.of(self.decode(bodies[0], reserve))
        with suppress(UnicodeDecodeError):
            if (pushes := self._by_kernel(bodies, reserve)) is not None:
                return pushes
        halves = bodies[: len(bodies) // 2], bodies[len(bodies) // 2 :]
        return JoinedBatch.concat([self.decode_all(each, reserve) for each in halves])

    def decode_legacy(self, body: bytes, reserve: Reserve = unreserved) -> EntryBatch:
        """Return the entries of a body of `/api/prom/push`.

        Raises: ValidationFailed, BodyTooLarge.
        """
        return _guarded(self._decode_legacy, body, reserve)

    def _by_kernel(
        self, bodies: Sequence[bytes], reserve: Reserve
    ) -> JoinedBatch | None:
        """Return the entries if all bodies have the documented form."""
        columns = columns_of(bodies, "json", reserve)
        if columns is not None:
            # If labels are not an object of strings, fall back to the tolerant decoder.
            with suppress(msgspec.DecodeError):
                return columns.pushes(
                    self._cache.get_all(columns.labels, self._parsed_labels, reserve)
                )
        return None

    def _decode(self, reserve: Reserve, body: bytes) -> EntryBatch:
        if (pushes := self._by_kernel([body], reserve)) is not None:
            return pushes.batch
        reserve(_parsed_bytes(body))
        if found := _FIRST_KEY.match(body):
            body = found[0].lower() + body[found.end() :]
        given = self._tolerant.decode(body).streams or []
        streams = list(filter(None, given))
        values = [list(filter(None, stream.values or ())) for stream in streams]
        entries = list(chain.from_iterable(values))
        check_all_decoded(body, sum(map(bool, values)), is_legacy=False)
        return EntryBatch(
            self._labels_of(given, reserve),
            _stream_column(values),
            _timestamps_of(entries, given),
            pa.array([entry.line for entry in entries], pa.large_string()),
            *self._metadata_of(entries, given, reserve),
        )

    def _labels_of(self, streams: _Streams, reserve: Reserve) -> Sequence[LabelSet]:
        keys = [bytes(each.stream) for each in filter(None, streams)]

        def parse(key: bytes) -> LabelSet:
            try:
                return self._parsed_labels(key)
            except msgspec.ValidationError as error:
                at = [each and bytes(each.stream) for each in streams].index(key)
                raise _refusal(str(error), f"streams[{at}].stream") from None

        return self._cache.get_all(keys, parse, reserve)

    def _metadata_of(
        self, entries: Sequence[_Entry], streams: _Streams, reserve: Reserve
    ) -> tuple[Any, Any]:
        texts = [bytes(entry.metadata) or b"{}" for entry in entries]
        # Refuse huge metadata before it is decoded.
        check_labels_bytes(max(map(len, texts), default=0))
        joined = b"[" + b",".join(texts) + b"]"
        del texts  # frees a copy of all metadata
        reserve(OBJECT_BYTES * _strings_count(joined))
        try:
            objects = self._metadata.decode(joined)
        except msgspec.ValidationError as error:
            # The error's path begins with the row, which means nothing to the client.
            if (row := _ROW.search(str(error))) is None:
                raise
            place = _place_of(int(row[1]), streams)
            raise _refusal(_ROW.sub("$", str(error)), f"{place}[2]") from None
        del joined
        return metadata_columns(
            np.repeat(np.arange(len(objects)), list(map(len, objects))),
            pa.array(list(chain.from_iterable(objects)), pa.large_string()),
            pa.array(
                list(chain.from_iterable(map(dict.values, objects))),
                pa.large_string(),
            ),
            count=len(entries),
        )

    def _parsed_labels(self, key: bytes) -> LabelSet:
        check_labels_bytes(len(key))
        key = with_escaped_controls(key)
        try:
            labels = self._labels.decode(key or b"{}") or {}
        except msgspec.ValidationError:
            # A label value is not a string. Like Loki, use its JSON text as the value.
            loose = self._loose_labels.decode(key)
            labels = {name: _text_of(value) for name, value in loose.items()}
        return labels_of_json(labels)

    def _decode_legacy(self, reserve: Reserve, body: bytes) -> EntryBatch:
        reserve(_parsed_bytes(body))
        body = _LEGACY_KEYS.sub(lambda found: found[0].lower(), body)
        streams = self._legacy.decode(body).streams
        values = [stream.entries for stream in streams]
        entries = list(chain.from_iterable(values))
        check_all_decoded(body, sum(map(bool, values)), is_legacy=True)
        return EntryBatch(
            self._cache.get_all(
                [stream.labels.encode() for stream in streams],
                lambda key: parse_labels(key.decode()),
                reserve,
            ),
            _stream_column(values),
            _parse_times([entry.ts for entry in entries]),
            pa.array([entry.line for entry in entries], pa.large_string()),
        )


def _parsed_bytes(body: bytes) -> int:
    """Estimate the size of a body's entries as Python objects, without metadata."""
    # An entry has a bracket and two strings. The strings of unknown keys are skipped.
    entries_max = body.count(b"[") + body.count(b"{")
    return len(body) + OBJECT_BYTES * min(_strings_count(body), 2 * entries_max)


def _strings_count(text: bytes) -> int:
    return (text.count(b'"') - text.count(b'\\"')) // 2


def _check_brackets(body: bytes) -> None:
    """Raise BodyTooLarge if decoding the body would make too many objects."""
    if len(body) <= BRACKETS_MAX:
        return
    chunks = np.array_split(np.frombuffer(body, np.uint8), len(body) // BRACKETS_MAX)
    for bracket, what in ((b"[", "arrays"), (b"{", "objects")):
        count = sum(int(np.count_nonzero(chunk == bracket[0])) for chunk in chunks)
        check_count(count, what=what, count_max=BRACKETS_MAX)


def _guarded(
    decode: Callable[[Reserve, bytes], EntryBatch], body: bytes, reserve: Reserve
) -> EntryBatch:
    """Run `decode`, and convert every decoding error into a rejection."""
    _check_brackets(body)
    try:
        return decode_json(body, partial(decode, reserve))
    except RecursionError:
        raise ValidationFailed(PREFIX + "exceeded max depth") from None
    except msgspec.DecodeError as error:
        message = str(error)
    if (repaired := _repaired(body, message, reserve)) is not body:
        return _guarded(decode, repaired, reserve)  # each repair applies only once
    raise with_advice(_refusal(message), advice_on_syntax(message, body))


def _repaired(body: bytes, message: str, reserve: Reserve) -> bytes:
    """Return a refused body without a mistake that Loki overlooks, or unchanged."""
    if (found := _TRAILING.search(message)) is None:
        return with_escaped_controls(body, reserve)
    # Loki ignores all that follows the object. We refuse it if it may hold entries.
    valid = valid_json_of(body)
    end = int(found[1]) - 1
    return body if _MORE_JSON.search(valid, end) else valid[:end]


def _refusal(message: str, within: str = "") -> ValidationFailed:
    """Return the error for a message of msgspec about the body, or a place in it."""
    for expected, reason in _EXPECTED.items():
        if message.startswith(f"Expected {expected}"):
            advice = advice_on_type(message, within) or message
            return ValidationFailed(f"{PREFIX}{reason}; {advice}")
    return ValidationFailed(PREFIX + message)


def _timestamps_of(entries: Sequence[_Entry], streams: _Streams) -> Timestamps:
    try:
        return parse_timestamps([entry.timestamp for entry in entries])
    except NotTimestamp as error:
        place = _place_of(error.row, streams)
        text = entries[error.row].timestamp
        shown = quote(text[:SHOWN_CHARS_MAX]) if text else "missing or empty"
        raise ValidationFailed(
            f"{PREFIX}{error}; {place}[0] is {shown}, but {TIMESTAMP}"
        ) from None


def _place_of(row: int, streams: _Streams) -> str:
    """Return where an entry is in the body; rows do not count the nulls there."""
    places = (
        (number, at)
        for number, stream in enumerate(streams)
        for at, entry in enumerate((stream and stream.values) or ())
        if entry
    )
    return "streams[{}].values[{}]".format(*next(islice(places, row, None)))


def _text_of(value: msgspec.Raw) -> str:
    text = bytes(value)
    if text.startswith(b'"'):
        return msgspec.json.decode(text, type=str)
    return text.decode()


def _stream_column(values: Sequence[Sequence[Any]]) -> Any:
    counts = np.fromiter(map(len, values), np.int64, len(values))
    return np.repeat(np.arange(len(values), dtype=np.uint32), counts)


def _parse_times(texts: Sequence[str]) -> Any:
    try:
        times = pa.array(texts, pa.string()).cast(pa.timestamp("ns", "UTC"))
    except pa.ArrowInvalid:
        raise ValidationFailed(
            f"{PREFIX}parsing time: not an RFC 3339 time; each entry needs a ts such "
            'as "2026-01-01T00:00:00Z"'
        ) from None
    return times.cast(pa.int64()).to_numpy()
