"""Rewrite JSON documents so that each record is one line.

That covers arrays, records wrapped in an object, pretty-printed records, and records
without anything between them. The kernel `json_records.c` does the work.
"""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain

import msgspec
import numpy as np
import polars as pl

from loki_py.base.kernels.sandbox import Output, run
from loki_py.importing.formats.context import FileContext
from loki_py.importing.formats.line_formats import timed_count
from loki_py.importing.formats.lines import LINE_BYTES_MAX
from loki_py.importing.formats.record_times import JSON, field_name_of
from loki_py.importing.formats.time_fields import (
    candidates_of,
    named_first,
)
from loki_py.importing.notes import Notes
from loki_py.importing.options import Unreadable
from loki_py.importing.times.file_times import SAMPLE_ROWS

KEYS_TRIED_MAX = 8
"""Maximum arrays of a file's first object that are searched for records."""

_IN_ARRAY = 2  # as in `json_records.c`
_ARRAY_START = re.compile(rb'\s*\[\s*(?:\{\s*"|\]\s*$)')
_OBJECT_START = re.compile(rb'\s*\{\s*"')
_ARRAY_KEY = re.compile(rb'"([\w.@$-]{1,64})"\s*:\s*\[\s*(?:(\{)|\])')
"""Matches an array of objects, or an empty one; the second group tells them apart."""
_RECORD_FIELDS = ("message", "msg", "level", "severity")
_WRAPPER_KEYS = ("records", "events", "logevents", "logs", "entries", "results")
"""Under these keys, an array holds the records even if its object has a time."""


@dataclass(frozen=True, slots=True)
class JsonLayout:
    """Where the records are: at the top level, in arrays there, or in a wrapper.

    Attributes:
        key: of a wrapper's first array of records; its later arrays of objects count
            too.
    """

    splits_arrays: bool = False
    key: bytes = b""


def json_layout_of(head: bytes, file: FileContext) -> JsonLayout | None:
    """Return the layout of a file that begins like this; None if it is not JSON."""
    is_array = bool(_ARRAY_START.match(head))
    layout = JsonLayout(splits_arrays=is_array)
    # In a text log, JSON that spans lines is a part of a message, and stays as it is.
    lines = (
        _sample_of(head, layout)
        if is_array or _OBJECT_START.match(head)
        else _lines_of(head)
    )
    records = lines.filter(lines.str.contains(JSON.pattern))
    if not is_array:
        text_count = timed_count(lines) if len(records) else 0
        if len(records) <= text_count:
            return None
        if text_count and not _has_time(records, file):
            return None
    if _OBJECT_START.match(head) and (key := _records_key(head, lines, file)):
        return JsonLayout(key=key)
    return layout


def one_per_line(
    chunks: Iterable[bytes], layout: JsonLayout, notes: Notes
) -> Iterator[bytes]:
    """Yield the rewritten chunks; an empty chunk, a pipe's pause, is passed on.

    Raises: Unreadable if an array of records is damaged; any error of `chunks`.
    """
    splitter, count = _Splitter(layout), 0
    for chunk in chain(chunks, [None]):
        # A paused writer that puts nothing between records has finished its last one.
        data = b"\n" if chunk == b"" and _is_record(splitter.rest) else chunk or b""
        lines = splitter.split(data, is_last=chunk is None)
        count += lines.count(b"\n")
        notes.unit = "record" if splitter.has_rewritten else notes.unit
        if lines or chunk == b"":
            yield lines
        if splitter.is_invalid:
            raise Unreadable(f"its JSON is not valid after record {count}")
        if len(splitter.rest) > LINE_BYTES_MAX:
            raise Unreadable(
                f"record {count + 1} is longer than {LINE_BYTES_MAX:,} bytes"
            )
    if splitter.place >= _IN_ARRAY:
        raise Unreadable(f"its JSON is cut off after record {count}")


@dataclass(slots=True)
class _Splitter:
    layout: JsonLayout
    rest: bytes = b""
    place: int = 0
    has_rewritten: bool = False
    is_invalid: bool = False

    def split(self, chunk: bytes, *, is_last: bool) -> bytes:
        """Return the complete records; an incomplete one waits in `rest`."""
        data, key = self.rest + chunk, self.layout.key
        # Passed on as a line, an oversized record is skipped like any long line.
        is_final = is_last or len(data) > LINE_BYTES_MAX
        flags = int(is_final), int(self.layout.splits_arrays)
        outputs = Output(np.uint8, 2 * len(data)), Output(np.uint32, 5)
        out, progress = run(
            "split_json_records",
            data,
            len(data),
            self.place,
            *flags,
            len(key),
            key,
            *outputs,
        )
        self.place, read_bytes, written_bytes, is_rewritten, is_invalid = (
            progress.tolist()
        )
        self.rest, self.is_invalid = data[read_bytes:], bool(is_invalid)
        self.has_rewritten |= bool(is_rewritten)
        return out[:written_bytes].tobytes()


def _is_record(data: bytes) -> bool:
    with suppress(msgspec.DecodeError, RecursionError):
        return data.endswith(b"}") and bool(msgspec.json.decode(data, type=msgspec.Raw))
    return False


def _sample_of(head: bytes, layout: JsonLayout) -> pl.Series:
    """Return the first records; without a key, the last one may be incomplete."""
    splitter = _Splitter(layout)
    lines = splitter.split(head, is_last=False)
    return _lines_of(lines + splitter.rest.replace(b"\n", b" ") * (not layout.key))


def _lines_of(data: bytes) -> pl.Series:
    lines = data.split(b"\n", SAMPLE_ROWS)[:SAMPLE_ROWS]
    texts = [line.decode(errors="replace") for line in lines if line.strip()]
    return pl.Series(texts, dtype=pl.String)


def _records_key(head: bytes, documents: pl.Series, file: FileContext) -> bytes:
    """Return the key of the array with the records; b"" if the objects are records."""
    arrays = _ARRAY_KEY.findall(documents[0].encode())
    # Try empty arrays last; later objects may have something else in them.
    keys = [
        *dict.fromkeys(key for key, _ in sorted(arrays, key=lambda each: not each[1]))
    ]
    if not keys:
        return b""
    outer, notes = JSON.columns_of(documents), file.notes
    has_time = _has_time(documents, file)
    signs = [
        has_time,
        len(documents) > 1,
        bool(named_first(outer.names, _RECORD_FIELDS)),
    ]
    if sum(signs) > 1:  # an API's response may have one of these signs of a record
        return b""
    for at, key in enumerate(keys[:KEYS_TRIED_MAX]):
        name, lines = key.decode(), _sample_of(head, JsonLayout(key=key))
        items = lines.filter(~lines.is_in(documents.implode()))
        if lines.is_empty() and not outer.names and len(keys) == 1:
            return bytes(key)
        if items.is_empty() or not _has_time(items, file):
            continue
        if has_time and not named_first([name], _WRAPPER_KEYS):
            if not file.is_live:
                notes.warn(
                    f"it is one record, although the items of {name} have times too"
                )
            return b""
        others = [*map(bytes.decode, keys[:at]), *outer.names]
        if file.is_pushed and others and not named_first([name], _WRAPPER_KEYS):
            # The sender may not be able to send the other fields again.
            notes.warn(f"it is one record, although the items of {name} have times")
            return b""
        notes.recognized["records"] = f"in the array {name}"
        if others:
            notes.warn(
                f"the records are the items of {name}; the fields beside it, such as "
                f"{others[0]}, are not stored"
            )
        return bytes(key)
    return b""


def _has_time(records: pl.Series, file: FileContext) -> bool:
    columns = JSON.columns_of(records)
    if given := file.options.time_field:
        return field_name_of(given.partition(",")[0]) in columns.names
    return bool(candidates_of(columns, file))
