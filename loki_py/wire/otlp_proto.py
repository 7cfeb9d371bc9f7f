"""Decode OTLP log bodies in protobuf (ExportLogsServiceRequest) into columns.

The protobuf runtime finds the records, as bytes. `proto_fields` reads their fields and
attributes, all at once. Values other than texts and integers are rare; the runtime
reads those one by one.
"""

import binascii
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
import pyarrow as pa
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError
from opentelemetry.proto.common.v1 import common_pb2
from opentelemetry.proto.resource.v1 import resource_pb2

from loki_py.config.otlp import OtlpRules
from loki_py.errors import ValidationFailed
from loki_py.model.batch import Rows
from loki_py.wire.label_text import check_count
from loki_py.wire.otlp_batch import (
    SEVERITY_TEXT,
    Attributes,
    Pairs,
    Records,
    Resource,
    Scope,
    Texts,
    resource_of,
    scope_metadata_of,
)
from loki_py.wire.otlp_values import text_of
from loki_py.wire.proto_fields import (
    BYTES,
    FIXED32,
    FIXED64,
    PADDING,
    VARINT,
    FieldReader,
    Mask,
    message_class,
)
from loki_py.wire.text import texts_of_spans

RECORDS_MAX = 2_000_000
"""Records in a body; an empty one has two bytes there, but needs far more memory."""
RESOURCES_KEPT_MAX = 10_000
"""Resources whose labels are remembered."""

_TIME, _SEVERITY, _SEVERITY_TEXT, _BODY, _ATTRIBUTES = 1, 2, 3, 5, 6
_DROPPED, _FLAGS, _TRACE, _SPAN, _OBSERVED, _EVENT = 7, 8, 9, 10, 11, 12
_WIRE_TYPES = {
    _TIME: FIXED64,
    _SEVERITY: VARINT,
    _SEVERITY_TEXT: BYTES,
    _BODY: BYTES,
    _ATTRIBUTES: BYTES,
    _DROPPED: VARINT,
    _FLAGS: FIXED32,
    _TRACE: BYTES,
    _SPAN: BYTES,
    _OBSERVED: FIXED64,
    _EVENT: BYTES,
}
_STRING, _INT = 1, 3
_OTHER_VALUES = {2: VARINT, 4: FIXED64, 5: BYTES, 6: BYTES, 7: BYTES}
"""The fields of AnyValue for bool, double, list, map and bytes, with wire types."""
_TEXT = pa.large_string()

_SCHEMA = {
    "Logs": (("Group", True),),
    "Group": (("resource", False), ("Scope", True)),
    "Scope": (("scope", False), ("records", True)),
}


def _with_bytes_for_texts(*classes: Any) -> Iterator[Any]:
    """Yield copies of message classes in which all text fields are bytes.

    The runtime would refuse a whole message for one text that is not UTF-8.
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


_AnyValue, _ScopeMessage, _ResourceMessage = _with_bytes_for_texts(
    common_pb2.AnyValue, common_pb2.InstrumentationScope, resource_pb2.Resource
)


class OtlpProtoDecoder:
    """Turns protobuf bodies into records; remembers the resources it has seen."""

    def __init__(self) -> None:
        self._request = message_class("Logs", _SCHEMA)
        self._rules = OtlpRules()
        self._resources: dict[bytes, Resource] = {}

    def decode(self, body: bytes, rules: OtlpRules) -> Records:
        """Return the records of an uncompressed body; they may be none.

        Raises: ValidationFailed, BodyTooLarge.
        """
        try:
            groups = self._request.FromString(body).Group
            if body and not groups:
                raise ValidationFailed(
                    "proto: no field of the body is one of OTLP logs"
                )
            return self._records(groups, rules)
        except DecodeError as error:
            raise ValidationFailed(f"proto: {error}") from None

    def _records(self, groups: Any, rules: OtlpRules) -> Records:
        resources = [self._resource(group.resource, rules) for group in groups]
        scopes = [
            Scope(position, _scope_metadata(scope.scope, rules), scope.records)
            for position, group in enumerate(groups)
            for scope in group.Scope
        ]
        count = sum(len(scope.records) for scope in scopes)
        check_count(count, what="records", count_max=RECORDS_MAX)
        read = _RecordReader([record for scope in scopes for record in scope.records])
        numbers = {
            "severity_number": read.numbers(_SEVERITY),
            "dropped_attributes_count": read.numbers(_DROPPED),
            "flags": read.numbers(_FLAGS),
        }
        attributes, body = read.attributes(), read.body()
        texts = {
            SEVERITY_TEXT: read.texts(_SEVERITY_TEXT),
            "trace_id": read.ids(_TRACE, size=16, name="TraceID"),
            "span_id": read.ids(_SPAN, size=8, name="SpanID"),
            "event_name": read.texts(_EVENT),
        }
        times = read.numbers(_TIME), read.numbers(_OBSERVED)
        return Records(resources, scopes, *times, body, numbers, texts, attributes)

    def _resource(self, message: bytes, rules: OtlpRules) -> Resource:
        if rules is not self._rules or len(self._resources) >= RESOURCES_KEPT_MAX:
            self._rules, self._resources = rules, {}
        known = self._resources.get(message)
        if known is None:
            pairs = _pairs_of(_ResourceMessage.FromString(message).attributes)
            known = self._resources[message] = resource_of(pairs, rules)
        return known


def _scope_metadata(message: bytes, rules: OtlpRules) -> Pairs:
    if not message:
        return ()
    read = _ScopeMessage.FromString(message)
    fields = _text(read.name), _text(read.version), read.dropped_attributes_count
    return scope_metadata_of(_pairs_of(read.attributes), fields, rules)


def _text(data: bytes) -> str:
    return data.decode(errors="replace")


def _pairs_of(attributes: Any) -> list[tuple[str, Any]]:
    return [(_text(each.key), _value_of(each.value)) for each in attributes]


def _value_of(message: Any) -> Any:
    """Return the value that an AnyValue holds, as `otlp_values` has it."""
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


class _RecordReader:
    """The records of one body, field by field."""

    def __init__(self, messages: Sequence[bytes]) -> None:
        self._data = b"".join([*messages, PADDING])
        self._reader = FieldReader(self._data)
        self._count = len(messages)
        sizes = np.fromiter(map(len, messages), np.int64, len(messages))
        end = np.cumsum(sizes)
        self._fields = self._reader.read(end - sizes, end)
        self._check_fields(sizes > 0)

    def _check_fields(self, is_filled: Mask) -> None:
        """Raise ValidationFailed if the records are something else, such as spans.

        Unknown fields are ignored if a record also has known ones.
        """
        is_known = ~is_filled
        for number, wire_type in (divmod(tag, 8) for tag in self._fields.tags()):
            wanted = _WIRE_TYPES.get(number)
            if wire_type == wanted:
                is_known[self._fields.of(number, wire_type).rows] = True
            elif wanted is not None:
                raise ValidationFailed(
                    f"proto: field {number} of a log record has wire type {wire_type}, "
                    f"not {wanted}"
                )
        if not is_known.all():
            raise ValidationFailed("proto: no field of a log record is known")

    def numbers(self, number: int) -> Rows:
        """Return a numeric field of each record, 0 if it is not set."""
        kind = _WIRE_TYPES[number]
        found = self._fields.of(number, kind)
        if kind == VARINT:
            return found.numbers(self._count)
        values = np.zeros(self._count, np.int64)
        words = self._reader.numbers_at(found.start, size=8 if kind == FIXED64 else 4)
        values[found.rows] = np.minimum(words, np.uint64(2**63 - 1))
        return values

    def body(self) -> Texts:
        """Return the body of each record as text, "" if it has none."""
        found = self._fields.of(_BODY, BYTES).last()
        texts, maps = self._values(found.start, found.end)
        texts = _replaced(texts, list(maps), [text_of(each) for each in maps.values()])
        texts = self._scattered(found.rows, texts)
        return texts.fill_null("") if texts.null_count else texts

    def attributes(self) -> Attributes:
        found = self._fields.of(_ATTRIBUTES, BYTES)
        order = np.argsort(found.start, kind="stable")
        start, end = found.start[order], found.end[order]
        parts = self._reader.read(start, end)
        names = texts_of_spans(self._data, *parts.of(1, BYTES).spans(start))
        texts, maps = self._values(*parts.of(2, BYTES).spans(start))
        return Attributes(found.rows[order], names, texts, maps)

    def _values(self, start: Rows, end: Rows) -> tuple[Texts, dict[int, Any]]:
        """Return the text of each AnyValue, and the maps, by position."""
        fields = self._reader.read(start, end)
        strings = fields.of(_STRING, BYTES)
        texts = texts_of_spans(self._data, *strings.spans(start))
        if len(strings.rows) == len(start):
            return texts, {}
        integers = fields.of(_INT, VARINT)
        texts = _replaced(texts, integers.rows, integers.number)
        others = {
            row: _value_of(_AnyValue.FromString(self._data[start[row] : end[row]]))
            for field in _OTHER_VALUES.items()
            for row in fields.of(*field).rows.tolist()
        }
        maps = {row: value for row, value in others.items() if isinstance(value, dict)}
        rows = [row for row in others if row not in maps]
        return _replaced(texts, rows, [text_of(others[row]) for row in rows]), maps

    def texts(self, number: int) -> Texts | None:
        found = self._fields.of(number, BYTES).last()
        filled = found.end > found.start
        if not filled.any():
            return None
        rows, start, end = found.rows[filled], found.start[filled], found.end[filled]
        return self._scattered(rows, texts_of_spans(self._data, start, end))

    def ids(self, number: int, *, size: int, name: str) -> Texts | None:
        """Return ids as hexadecimal digits; null if they are all zero."""
        found = self._fields.of(number, BYTES).last()
        lengths = found.end - found.start
        if not np.isin(lengths, (0, size)).all():
            raise ValidationFailed(f"proto: invalid length for {name}")
        start, rows = found.start[lengths > 0], found.rows[lengths > 0]
        buffer = np.frombuffer(self._data, np.uint8)
        ids = buffer[start[:, None] + np.arange(size)]
        is_set = ids.any(axis=1)
        if not is_set.any():
            return None
        ids, rows = ids[is_set], rows[is_set]
        digits = binascii.hexlify(ids.tobytes())
        offsets = np.arange(len(ids) + 1, dtype=np.int64) * (2 * size)
        texts = pa.LargeStringArray.from_buffers(
            len(ids), pa.py_buffer(offsets), pa.py_buffer(digits)
        )
        return self._scattered(rows, texts)

    def _scattered(self, rows: Rows, texts: Texts) -> Texts:
        """Return a value per record, null if `rows` does not name it."""
        if len(rows) == self._count:
            return texts
        position = np.full(self._count, -1, np.int64)
        position[rows] = np.arange(len(rows))
        return texts.take(pa.array(position, mask=position < 0))


def _replaced(texts: Texts, rows: Rows | list[int], values: Rows | list[str]) -> Texts:
    if not len(rows):
        return texts
    position = np.arange(len(texts))
    position[rows] = len(texts) + np.arange(len(rows))
    new = pa.array(values, _TEXT if isinstance(values, list) else None).cast(_TEXT)
    return pa.concat_arrays([texts, new]).take(pa.array(position))
