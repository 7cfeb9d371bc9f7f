"""Decode OTLP log bodies in JSON into columns.

msgspec decodes a body into typed records; then we collect each field of all records at
once. Bodies in a form that exporters do not use are read by `json_forms`.
"""

import contextlib
import re
from collections.abc import Sequence
from typing import Any

import msgspec
import numpy as np
import pyarrow as pa

from loki_py.base.encoding.expansion import OBJECT_BYTES, Expansion
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.config.otlp import OtlpRules
from loki_py.errors import ValidationFailed
from loki_py.model.batch import Rows
from loki_py.wire.label_text import check_count
from loki_py.wire.otlp.batch import (
    SEVERITY_TEXT,
    Attributes,
    OtlpScope,
    Pairs,
    Records,
    resource_of,
    scope_metadata_of,
)
from loki_py.wire.otlp.json_forms import (
    Attribute,
    LogRecord,
    Request,
    Value,
    read_request,
    with_usual_names,
)
from loki_py.wire.otlp.values import text_of
from loki_py.wire.text import decode_json
from loki_py.wire.timestamps import NotTimestamp, parse_timestamps

OBJECTS_MAX = 2_000_000
"""The maximum number of objects in a body; braces in strings count too."""

_TEXT = pa.large_string()
_INTEGER = re.compile("-?[0-9]{1,20}")
_TRACE_ID = re.compile("[0-9a-fA-F]{32}")
_SPAN_ID = re.compile("[0-9a-fA-F]{16}")


def decode_records(body: bytes, rules: OtlpRules, expansion: Expansion) -> Records:
    """Return the records of an uncompressed body; there may be none.

    Raises: ValidationFailed, BodyTooLarge.
    """
    check_count(count := body.count(b"{"), what="objects", count_max=OBJECTS_MAX)
    expansion.reserve(len(body) + OBJECT_BYTES * count)

    def decode(valid: bytes) -> Records:
        for change in (bytes, with_usual_names):
            with contextlib.suppress(msgspec.ValidationError, _UnusualForm):
                return _records_of(
                    decoder_of(Request).decode(change(valid)), rules, expansion
                )
        return _records_of(read_request(valid), rules, expansion)

    try:
        return decode_json(body, decode)
    except (msgspec.MsgspecError, RecursionError, UnicodeError) as error:
        raise ValidationFailed(f"json: {error}") from None


class _UnusualForm(Exception):
    """A value is invalid, or not in the form that exporters write."""


def _records_of(request: Request, rules: OtlpRules, expansion: Expansion) -> Records:
    resources, scopes = [], []
    for position, group in enumerate(request.resource_logs or ()):
        pairs = _pairs_of(group.resource.attributes) if group.resource else []
        resources.append(resource_of(pairs, rules, expansion))
        for logs in group.scope_logs or ():
            metadata: Pairs = ()
            if scope := logs.scope:
                fields = scope.name, scope.version, scope.dropped_attributes_count
                metadata = scope_metadata_of(
                    _pairs_of(scope.attributes), fields, rules, expansion
                )
            scopes.append(OtlpScope(position, metadata, logs.log_records or ()))
    records: list[LogRecord] = [record for each in scopes for record in each.records]
    bodies = [
        (record.body and record.body.string_value) or text_of(_python_of(record.body))
        for record in records
    ]
    numbers = {
        "severity_number": [r.severity_number or 0 for r in records],
        "dropped_attributes_count": [r.dropped_attributes_count or 0 for r in records],
        "flags": [r.flags or 0 for r in records],
    }
    texts = {
        SEVERITY_TEXT: [r.severity_text or None for r in records],
        "trace_id": [_id_of(r.trace_id, _TRACE_ID) for r in records],
        "span_id": [_id_of(r.span_id, _SPAN_ID) for r in records],
        "event_name": [r.event_name or None for r in records],
    }
    return Records(
        resources,
        scopes,
        _times([record.time_unix_nano for record in records]),
        _times([record.observed_time_unix_nano for record in records]),
        pa.array(bodies, _TEXT),
        {name: np.array(each, np.int64) for name, each in numbers.items() if any(each)},
        {name: pa.array(each, _TEXT) for name, each in texts.items() if any(each)},
        _attributes_of(records),
        row_edges=(0, len(records)),
        resource_edges=(0, len(resources)),
    )


def _attributes_of(records: Sequence[LogRecord]) -> Attributes:
    lists = [record.attributes or () for record in records]
    attributes = [attribute for each in lists for attribute in each]
    values = ["" if a.value is None else a.value.string_value for a in attributes]
    maps = {}
    for index in [i for i, value in enumerate(values) if value is None]:
        value = _python_of(attributes[index].value)
        if isinstance(value, dict):
            maps[index] = value
        else:
            values[index] = text_of(value)
    rows = np.repeat(np.arange(len(records)), [len(each) for each in lists])
    names = pa.array([attribute.key for attribute in attributes], _TEXT)
    return Attributes(rows, names, pa.array(values, _TEXT), maps)


def _pairs_of(attributes: list[Attribute] | None) -> list[tuple[str, Any]]:
    return [(each.key, _python_of(each.value)) for each in attributes or ()]


def _python_of(value: Value | None) -> Any:
    """Return the first field that is set, as a Python value for `values`."""
    if value is None:
        return None
    if value.string_value is not None:
        return value.string_value
    if value.bool_value is not None:
        return value.bool_value
    if value.int_value is not None:
        return _integer_of(value.int_value)
    if value.double_value is not None:
        return value.double_value
    if value.array_value is not None:
        return [_python_of(each) for each in value.array_value.values or ()]
    if value.kvlist_value is not None:
        return dict(_pairs_of(value.kvlist_value.values))
    return value.bytes_value


def _integer_of(value: int | str) -> int:
    is_number = isinstance(value, int) or _INTEGER.fullmatch(value)
    if is_number and -(2**63) <= (number := int(value)) < 2**64:
        return number
    raise _UnusualForm


def _times(values: Sequence[int | str | None]) -> Rows:
    try:
        times = parse_timestamps(["0" if v is None else str(v) for v in values])
    except NotTimestamp:
        raise _UnusualForm from None
    if len(times) and times.min() < 0:
        raise _UnusualForm
    return times


def _id_of(digits: str | None, form: re.Pattern[str]) -> str | None:
    """Return an id's hexadecimal digits, None if they are all zero."""
    if not digits:
        return None
    if not form.fullmatch(digits):
        raise _UnusualForm
    return digits.lower() if digits.strip("0") else None
