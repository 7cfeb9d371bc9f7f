"""Decode OTLP log bodies in protobuf (ExportLogsServiceRequest) into columns.

The kernel `push_otlp.c` reads the records. The protobuf runtime reads what is not a
column: resources, scopes, and values that are lists, maps or bytes.
"""

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError
from opentelemetry.proto.common.v1 import common_pb2
from opentelemetry.proto.resource.v1 import resource_pb2

from loki_py.base.encoding.expansion import OBJECT_BYTES, Expansion
from loki_py.base.encoding.words import words_of
from loki_py.base.kernels.sandbox import Output, run
from loki_py.config.otlp import OtlpRules
from loki_py.errors import ValidationFailed
from loki_py.model.batch import Rows, bytes_of, value_bytes_of
from loki_py.wire.label_text import check_count
from loki_py.wire.otlp.batch import (
    SEVERITY_TEXT,
    Attributes,
    OtlpResource,
    OtlpScope,
    Pairs,
    Records,
    Strings,
    resource_of,
    scope_metadata_of,
)
from loki_py.wire.otlp.values import text_of
from loki_py.wire.push.columns import copied_texts, ends_of

COUNTS_MAX = {
    "resources": 2_000_000,
    "scopes": 2_000_000,
    "records": 2_000_000,
    "attributes": 5_000_000,
}
"""The maximum number of items of each kind in one body.

An empty item takes two bytes in the body, but far more in memory.
"""
RECORD_FIELDS_MAX = 2_000
BODY_BYTES_MAX = 600 << 20
"""The maximum size of a body.

The kernel's 4 GiB of memory must hold five times the body, plus the other columns.
"""
RESOURCES_CACHED_MAX, CACHED_BYTES_MAX = 10_000, 32 << 20

_ITEM_BYTES = (256, 256, 48, 16)
"""The estimated body bytes per item, for each kind in COUNTS_MAX.

The estimates size the output buffers of the first decoding attempt.
"""
_GROWTH_BYTES = 24
"""The most bytes by which a number, or a record's trace and span ids, grow when they
are converted from protobuf to text."""
_GROUP_BYTES = 4 * OBJECT_BYTES
"""The memory of a resource or a scope without attributes."""

_MALFORMED, _WRONG_WIRE_TYPE, _NOT_A_RECORD, _WRONG_ID_SIZE, _TOO_MANY = 1, 3, 4, 5, 6
_NUMBERS = ("severity_number", "dropped_attributes_count", "flags")
_STRINGS = (SEVERITY_TEXT, "trace_id", "span_id", "event_name")
"""A record's fields besides its times, body and attributes, in the kernel's order."""
_TRACE_ID_FIELD = 9
_DOUBLE_TAG, _DOUBLE_BYTES = 4 << 3 | 1, 9
_TEXT = pa.large_string()

type _Spans = npt.NDArray[np.uint32]


def _with_strings_as_bytes(*classes: Any) -> Iterator[Any]:
    """Yield copies of message classes in which all string fields are bytes.

    The runtime would refuse a whole message for one string that is not UTF-8.
    """
    pool = descriptor_pool.DescriptorPool()
    for kind in classes:
        file = descriptor_pb2.FileDescriptorProto()
        kind.DESCRIPTOR.file.CopyToProto(file)
        for message in file.message_type:
            for field in message.field:
                if field.type == field.TYPE_STRING:
                    field.type = field.TYPE_BYTES
        pool.Add(file)
        found = pool.FindMessageTypeByName(kind.DESCRIPTOR.full_name)
        yield message_factory.GetMessageClass(found)


_AnyValue, _ScopeMessage, _ResourceMessage = _with_strings_as_bytes(
    common_pb2.AnyValue, common_pb2.InstrumentationScope, resource_pb2.Resource
)


class OtlpProtoDecoder:
    """Turns protobuf bodies into records; caches the resources it has seen."""

    def __init__(self) -> None:
        self._rules = OtlpRules()
        self._resources: dict[bytes, OtlpResource] = {}
        self._cached_bytes = 0

    def _is_full(self) -> bool:
        is_large = self._cached_bytes >= CACHED_BYTES_MAX
        return is_large or len(self._resources) >= RESOURCES_CACHED_MAX

    def decode_all(
        self, bodies: Sequence[bytes], rules: OtlpRules, expansion: Expansion
    ) -> Records:
        """Return the records of uncompressed bodies, which may have none.

        Raises: ValidationFailed, BodyTooLarge.
        """
        body = b"".join(bodies)
        check_count(len(body), what="bytes", count_max=BODY_BYTES_MAX)
        columns = _columns_of(body, bodies)
        if body and not len(columns.resources):
            raise ValidationFailed(
                "proto: the body has no field of an OTLP logs request"
            )
        expansion.reserve(_GROUP_BYTES * (len(columns.resources) + len(columns.scopes)))
        try:
            return self._records(body, columns, rules, expansion)
        except DecodeError as error:
            raise ValidationFailed(f"proto: {error}") from None

    def _records(
        self,
        body: bytes,
        columns: _RecordColumns,
        rules: OtlpRules,
        expansion: Expansion,
    ) -> Records:
        if rules != self._rules or self._is_full():
            self._rules, self._resources, self._cached_bytes = rules, {}, 0
        resources = [
            self._resource(body[a:b], rules, expansion)
            for a, b in columns.resources.tolist()
        ]
        spans = columns.scopes.tolist()
        messages = [body[start:end] for start, end, _, _ in spans]
        metadata = {
            each: _scope_metadata(each, rules, expansion) for each in set(messages)
        }
        scopes = [
            OtlpScope(resource, metadata[message], range(rows))
            for message, (_, _, resource, rows) in zip(messages, spans, strict=True)
        ]
        lines, maps = _with_remaining_values(
            columns.bodies, columns.other_bodies, body, expansion
        )
        lines = _replaced(lines, [*maps], [text_of(each) for each in maps.values()])
        values = _with_remaining_values(
            columns.values, columns.other_values, body, expansion
        )
        time_ns, observed_ns, *numbers = columns.numbers
        return Records(
            *(resources, scopes, time_ns, observed_ns, lines),
            dict(zip(_NUMBERS, numbers, strict=True)),
            dict(zip(_STRINGS, _split(columns.strings), strict=True)),
            Attributes(columns.pair_row, columns.names, *values),
            *(columns.row_edges, columns.resource_edges),
        )

    def _resource(
        self, message: bytes, rules: OtlpRules, expansion: Expansion
    ) -> OtlpResource:
        known = self._resources.get(message)
        if known is None:
            expansion.reserve(_parsed_bytes(message))
            pairs = _pairs_of(_ResourceMessage.FromString(message).attributes)
            before_bytes = expansion.size_bytes
            known = resource_of(pairs, rules, expansion)
            self._cached_bytes += len(message) + expansion.size_bytes - before_bytes
            if not self._is_full():
                self._resources[message] = known
        return known


def _scope_metadata(message: bytes, rules: OtlpRules, expansion: Expansion) -> Pairs:
    if not message:
        return ()
    expansion.reserve(_parsed_bytes(message))
    read = _ScopeMessage.FromString(message)
    fields = _text(read.name), _text(read.version), read.dropped_attributes_count
    return scope_metadata_of(_pairs_of(read.attributes), fields, rules, expansion)


def _parsed_bytes(message: bytes) -> int:
    """Estimate a message's size as objects; 0x0A tags list items, keys and strings."""
    return len(message) + OBJECT_BYTES * message.count(0x0A)


def _text(data: bytes) -> str:
    return data.decode(errors="replace")


def _pairs_of(attributes: Any) -> list[tuple[str, Any]]:
    return [(_text(each.key), _value_of(each.value)) for each in attributes]


def _value_of(message: Any) -> Any:
    """Return the content of an AnyValue, as a Python value for `values`."""
    kind = message.WhichOneof("value")
    match kind:
        case None | "string_value_strindex":
            return None
        case "string_value":
            return _text(message.string_value)
        case "array_value":
            return [_value_of(each) for each in message.array_value.values]
        case "kvlist_value":
            return dict(_pairs_of(message.kvlist_value.values))
        case _:
            return getattr(message, kind)


class _RecordColumns(NamedTuple):
    """The kernel's output for n records; see `struct otlp` in `push_otlp.c`."""

    resources: _Spans
    scopes: _Spans
    numbers: Rows
    pair_row: Rows
    other_bodies: _Spans
    other_values: _Spans
    row_edges: Sequence[int]
    resource_edges: Sequence[int]
    bodies: Strings
    strings: Strings
    names: Strings
    values: Strings


class _KernelOutputs[T](NamedTuple):
    """The outputs of `struct otlp`, in its order: their sizes, or their arrays."""

    counts_after_body: T
    state: T
    resources: T
    scopes: T
    numbers: T
    pair_row: T
    other_bodies: T
    other_values: T
    line_text: T
    line_offsets: T
    string_text: T
    string_offsets: T
    name_text: T
    name_offsets: T
    value_text: T
    value_offsets: T


def _room_for(
    size: int, bodies_count: int, capacity: Sequence[int]
) -> _KernelOutputs[Output]:
    resources, scopes, rows, pairs = capacity
    return _KernelOutputs(
        counts_after_body=Output(np.uint32, 4 * bodies_count),
        state=Output(np.uint32, 9),
        resources=Output(np.uint32, 2 * resources),
        scopes=Output(np.uint32, 4 * scopes),
        numbers=Output(np.int64, 5 * rows),
        pair_row=Output(np.int64, pairs),
        other_bodies=Output(np.uint32, 3 * rows),
        other_values=Output(np.uint32, 3 * pairs),
        line_text=Output(np.uint8, size + _GROWTH_BYTES * rows),
        line_offsets=Output(np.int64, rows + 1),
        string_text=Output(np.uint8, size + _GROWTH_BYTES * rows),
        string_offsets=Output(np.int64, len(_STRINGS) * rows + 1),
        name_text=Output(np.uint8, size),
        name_offsets=Output(np.int64, pairs + 1),
        value_text=Output(np.uint8, size + _GROWTH_BYTES * pairs),
        value_offsets=Output(np.int64, pairs + 1),
    )


def _columns_of(
    body: bytes, bodies: Sequence[bytes], capacity: Sequence[int] = ()
) -> _RecordColumns:
    """Decode the joined bodies; `capacity` has the item counts, if they are known."""
    size = len(body)
    limits = zip(_ITEM_BYTES, COUNTS_MAX.values(), strict=True)
    capacity = capacity or [min(size // item + 1, limit) for item, limit in limits]
    inputs = body, ends_of(bodies), len(bodies), RECORD_FIELDS_MAX, *capacity
    room = _room_for(size, len(bodies), capacity)
    out = _KernelOutputs(*run("decode_otlp", *inputs, *room))
    outcome, tag, wire_type, other_bodies, other_values, *counts = out.state.tolist()
    _check_outcome(outcome, tag, wire_type)
    if any(count > limit for count, limit in zip(counts, capacity, strict=True)):
        for count, (what, limit) in zip(counts, COUNTS_MAX.items(), strict=True):
            check_count(count, what=what, count_max=limit)
        del out  # frees the kernel's memory
        return _columns_of(body, bodies, counts)
    resources, scopes, rows, pairs = counts
    resource_ends, _, row_ends, _ = out.counts_after_body.reshape(-1, 4).T.tolist()
    return _RecordColumns(
        resources=out.resources.reshape(-1, 2)[:resources].copy(),
        scopes=out.scopes.reshape(-1, 4)[:scopes].copy(),
        numbers=out.numbers.reshape(-1, 5)[:rows].T.copy(),
        pair_row=out.pair_row[:pairs].copy(),
        other_bodies=out.other_bodies.reshape(-1, 3)[:other_bodies].copy(),
        other_values=out.other_values.reshape(-1, 3)[:other_values].copy(),
        row_edges=[0, *row_ends],
        resource_edges=[0, *resource_ends],
        bodies=copied_texts(out.line_text, out.line_offsets, rows),
        strings=copied_texts(out.string_text, out.string_offsets, len(_STRINGS) * rows),
        names=copied_texts(out.name_text, out.name_offsets, pairs),
        values=copied_texts(out.value_text, out.value_offsets, pairs),
    )


def _check_outcome(outcome: int, tag: int, wire_type: int) -> None:
    """Raise the kernel's error, which is about the field `tag` of a record."""
    if outcome == _TOO_MANY:
        most = RECORD_FIELDS_MAX
        check_count(most + 1, what="fields in a message", count_max=most)
    number = tag >> 3
    messages = {
        _MALFORMED: "illegal or truncated field",
        _WRONG_WIRE_TYPE: f"field {number} of a log record has wire type {tag & 7}, "
        f"not {wire_type}",
        _NOT_A_RECORD: "no field of a log record is known",
        _WRONG_ID_SIZE: "invalid length for "
        + ("TraceID" if number == _TRACE_ID_FIELD else "SpanID"),
    }
    if outcome:
        raise ValidationFailed(f"proto: {messages[outcome]}")


def _split(strings: Strings) -> Iterator[Strings | None]:
    """Yield the column of each of _STRINGS, with null for ""; None if all are empty."""
    is_empty, step = value_bytes_of(strings) == 0, len(_STRINGS)
    for first in range(step):
        missing = is_empty[first::step]
        positions = np.arange(first, len(strings), step)
        yield None if missing.all() else strings.take(pa.array(positions, mask=missing))


def _with_remaining_values(
    texts: Strings, others: _Spans, body: bytes, expansion: Expansion
) -> tuple[Strings, dict[int, Any]]:
    """Decode the values that the kernel left empty, and insert them into `texts`.

    Values that are maps are returned separately, keyed by their position.
    """
    if not len(others):
        return texts, {}
    position, start, end = others.T
    is_double = end - start == _DOUBLE_BYTES
    is_double &= np.frombuffer(body, np.uint8)[start] == _DOUBLE_TAG
    if is_double.any():
        doubles = words_of(body)[start[is_double] + 1].view(np.float64)
        texts = _replaced(texts, position[is_double], _texts_of_doubles(doubles))
    spans = others[~is_double].tolist()
    expansion.reserve(sum(_parsed_bytes(body[a:b]) for _, a, b in spans))
    values = {at: _value_of(_AnyValue.FromString(body[a:b])) for at, a, b in spans}
    maps = {at: value for at, value in values.items() if isinstance(value, dict)}
    rest = [at for at in values if at not in maps]
    return _replaced(texts, rest, [text_of(values[at]) for at in rest]), maps


def _texts_of_doubles(doubles: npt.NDArray[np.float64]) -> Strings:
    """Format each double as `text_of` does.

    Arrow's cast gives the same text, except for results that contain letters.
    """
    texts = pa.array(doubles).cast(_TEXT)
    if bytes_of(texts).max() <= ord("9"):
        return texts
    unusual = np.flatnonzero(pc.match_substring_regex(texts, "[a-z]"))
    return _replaced(texts, unusual, [*map(text_of, doubles[unusual].tolist())])


def _replaced(
    texts: Strings, positions: npt.ArrayLike, new: Strings | list[str]
) -> Strings:
    if not len(new):
        return texts
    source = np.arange(len(texts))
    source[np.asarray(positions)] = len(texts) + np.arange(len(new))
    return pa.concat_arrays([texts, pa.array(new, _TEXT)]).take(pa.array(source))
