"""Encode the batches of an export as Arrow, JSON lines, CSV or text. Pure.

Each format has a `failure`: an ending that names the cause, and that parsers reject.
"""

import io
import json
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import ClassVar

import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.api.query.numbers import strings_of
from loki_py.client.spreadsheets import FORMULA, NEGATIVE_NUMBER
from loki_py.model.batch import bytes_of
from loki_py.model.export_columns import TEXT_TYPE, TIME_TYPE

FAILED = "the export is incomplete"

_ZSTD = pa.ipc.IpcWriteOptions(compression=pa.Codec("zstd", 1), use_threads=False)
_OLDEST = pl.CompatLevel.oldest()


class Format(ABC):
    """Encodes the batches of one export, in order."""

    media_type: ClassVar[str]
    is_compressed: ClassVar[bool] = False

    def __init__(self, schema: pa.Schema) -> None:
        self._schema = schema

    def beginning(self) -> bytes:
        return b""

    @abstractmethod
    def rows(self, batch: pa.RecordBatch) -> bytes: ...

    def ending(self, warnings: Sequence[str]) -> bytes:  # noqa: ARG002
        return b""

    def failure(self, status: int, message: str) -> bytes:
        """Return a line without an end, whose quote is never closed."""
        reason = " ".join(message.replace('"', "'").split())
        return f'"{FAILED}: {status} {reason}'.encode()


class Arrow(Format):
    """An IPC stream. Its last batch is empty, and has the outcome as metadata."""

    media_type = "application/vnd.apache.arrow.stream"
    is_compressed = True

    def __init__(self, schema: pa.Schema) -> None:
        super().__init__(schema)
        self._sink = io.BytesIO()
        self._writer = pa.ipc.new_stream(self._sink, schema, options=_ZSTD)

    def beginning(self) -> bytes:
        return self._empty_batch({})  # the writer puts the schema before it

    def rows(self, batch: pa.RecordBatch) -> bytes:
        self._writer.write_batch(batch)
        return self._written()

    def ending(self, warnings: Sequence[str]) -> bytes:
        outcome = self._empty_batch({"status": "200", "warnings": json.dumps(warnings)})
        self._writer.close()
        return outcome + self._written()

    def failure(self, status: int, message: str) -> bytes:
        other = Arrow(self._schema)  # a thread may still use our writer
        other.beginning()
        outcome = other._empty_batch({"status": str(status), "error": message})
        # Readers take an end between two messages for the end of the stream.
        return outcome + outcome[: len(outcome) // 2]

    def _empty_batch(self, metadata: Mapping[str, str]) -> bytes:
        columns = [pa.nulls(0, field.type) for field in self._schema]
        self._writer.write_batch(pa.record_batch(columns, self._schema), metadata)
        return self._written()

    def _written(self) -> bytes:
        data = self._sink.getvalue()
        self._sink.seek(0)
        self._sink.truncate()
        return data


class JsonLines(Format):
    media_type = "application/x-ndjson"

    def rows(self, batch: pa.RecordBatch) -> bytes:
        members = [
            _joined([f"{json.dumps(name)}:", _json_of(column)])
            for name, column in zip(self._schema.names, batch.columns, strict=True)
        ]
        return bytes(bytes_of(_joined(["{", _joined(members, ","), "}\n"])))


class Csv(Format):
    """With a header; no cell is a formula for a spreadsheet."""

    media_type = "text/csv; charset=utf-8"

    def beginning(self) -> bytes:
        return _csv_of([pa.array([name], TEXT_TYPE) for name in self._schema.names])

    def rows(self, batch: pa.RecordBatch) -> bytes:
        return _csv_of([*map(_text_of, batch.columns)])


class Text(Format):
    """The values as they are, with tabs between them."""

    media_type = "text/plain; charset=utf-8"

    def rows(self, batch: pa.RecordBatch) -> bytes:
        texts = [_text_of(column).fill_null("") for column in batch.columns]
        return bytes(bytes_of(_joined([_joined(texts, "\t"), "\n"])))


FORMATS: Mapping[str, type[Format]] = {
    "jsonl": JsonLines,
    "csv": Csv,
    "text": Text,
    "arrow": Arrow,
}


def _csv_of(columns: Sequence[pa.Array]) -> bytes:
    cell, out = pl.all(), io.BytesIO()
    is_formula = cell.str.contains(FORMULA) & ~cell.str.contains(NEGATIVE_NUMBER)
    cells = pl.DataFrame({str(at): column for at, column in enumerate(columns)})
    if len(columns) == 1:  # parsers skip an empty row
        cells = cells.fill_null("")
    inert = pl.when(is_formula).then(pl.lit("'") + cell).otherwise(cell).name.keep()
    cells.select(inert).write_csv(out, include_header=False)
    return out.getvalue()


def _text_of(column: pa.Array) -> pa.LargeStringArray:
    """Return times as RFC 3339, numbers as queries print them, and maps as JSON."""
    if column.type == TIME_TYPE:
        times = pl.Series(column).dt.strftime("%Y-%m-%dT%H:%M:%S%.9fZ")
        return times.to_arrow(compat_level=_OLDEST)
    if column.type == pa.float64():
        return pa.array(strings_of(column.to_numpy()), TEXT_TYPE)
    return column if column.type == TEXT_TYPE else _json_of(column)


def _json_of(column: pa.Array) -> pa.LargeStringArray:
    if pa.types.is_map(column.type):
        members = _joined([_json_of(column.keys), _json_of(column.items)], ":")
        lists = pa.LargeListArray.from_arrays(column.offsets.cast(pa.int64()), members)
        return _joined(["{", pc.binary_join(lists, pa.scalar(",", TEXT_TYPE)), "}"])
    texts = _text_of(column)
    objects = pl.DataFrame({"v": texts}).to_struct().struct.json_encode()
    values = objects.str.strip_prefix('{"v":').str.strip_suffix("}")
    strings = values.to_arrow(compat_level=_OLDEST)
    if column.type == pa.float64():  # JSON has no numbers for NaN and infinity
        return pc.if_else(pc.is_finite(column), texts, strings)
    return strings


def _joined(
    parts: Sequence[pa.Array | str], separator: str = ""
) -> pa.LargeStringArray:
    """Concatenate columns and constants, row by row."""
    given = (*parts, separator)
    typed = (pa.scalar(p, TEXT_TYPE) if isinstance(p, str) else p for p in given)
    return pc.binary_join_element_wise(*typed)
