"""Parquet's footer as a table of column chunks, and excerpts of the file. Pure.

pyarrow parses a footer as a whole, using a kilobyte of memory for each column chunk,
and a merged pack has up to 50,000 column chunks. So a kernel only records their
offsets. A read gives pyarrow an *excerpt*: a Parquet file in memory with just the
wanted column chunks. pyarrow decodes an excerpt without calling back into Python.

Footers are in Thrift's compact protocol. A field begins with a byte that has the
difference to the previous id in its high half, and the type in its low half.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from loki_py.base.encoding.parquet_check import PARQUET_MAGIC
from loki_py.base.encoding.varint import varint
from loki_py.base.kernels.sandbox import Output, run
from loki_py.chunks.pack.byte_ranges import ByteRange
from loki_py.errors import Undecodable
from loki_py.model.batch import Rows

_CHUNK_BYTES_MIN = 16
"""The minimum size of a column chunk's entry in a footer."""

_I32, _I64, _LIST, _STOP = b"\x15", b"\x16", b"\x19", b"\x00"
"""Thrift's one-byte headers of an i32, i64 and list field, and its stop marker.

Each header means that the field's id is the previous field's id plus one.
"""

_NO_NAME = b"\x48\x00"
"""An empty name (field 4) of a Parquet schema element, in Thrift encoding."""

_DATA_OFFSET = b"\x26"
"""The Thrift header of a column chunk's data offset (field 9, following field 7).

As in the files of early Parquet writers, the offset that we write points at the
dictionary page if there is one.
"""

_END_BYTES = 4 + len(PARQUET_MAGIC)

type _Chunk = tuple[int, int, int, int, int]
"""A column chunk as (offset, length, start, end, uncompressed size).

`offset` and `length` locate its data in the file. `start` and `end` locate its entry in
the footer, up to and including field 7 of its metadata.
"""


def _number(number: int) -> bytes:
    return varint(2 * number)


def _structs(count: int) -> bytes:
    """Return the header of a list of `count` structures."""
    return bytes([count << 4 | 0x0C]) if count < 15 else b"\xfc" + varint(count)


class _SchemaColumn(NamedTuple):
    """A top-level column: its schema elements, encoded, and its leaf columns."""

    name: str
    is_nullable: bool
    schema: bytes
    elements_count: int
    leaves: range


class ParquetFooter:
    """The footer of a Parquet file; immutable.

    Args:
        footer: the footer's bytes, including the trailing length and magic.

    Attributes:
        values: the key-value metadata.
        rows: the row count of each row group.
        column_names: the top-level columns, in order.

    Raises: Undecodable if it is not a valid footer.
    """

    def __init__(self, footer: pa.Buffer) -> None:
        self._text = text = memoryview(footer).cast("B")[:-_END_BYTES]
        room = len(text) // _CHUNK_BYTES_MIN
        columns, chunks, rows, found = run(
            *("footer_parts", text, len(text), room),
            *(Output(np.uint32, 4 * room), Output(np.int64, 5 * room)),
            *(Output(np.int64, room), Output(np.uint32, 6)),
        )
        is_valid, columns_count, chunks_count, groups_count, start, end = found.tolist()
        parts = columns.reshape(-1, 4)[:columns_count].tolist()
        leaves_count = sum(leaves for *_, leaves in parts)
        if not is_valid or chunks_count != groups_count * leaves_count:
            raise Undecodable(f"{len(text)} bytes are not a valid Parquet footer")
        self.rows: Rows = rows[:groups_count].copy()
        self._chunks = (
            chunks[: 5 * chunks_count].reshape(groups_count, leaves_count, 5).copy()
        )
        try:
            head = _parsed([text[:start], _structs(0), text[end:]])
            stored = (head.metadata or {}).items()
            self.values = {key.decode(): value.decode() for key, value in stored}
            # Avoid `head.schema`, which would create a reference cycle.
            fields = pq.ParquetSchema(head).to_arrow_schema()
            self._columns = {c.name: c for c in _columns_of(fields, text, parts)}
        except (pa.ArrowException, OSError, ValueError) as error:
            raise Undecodable(f"Parquet footer: {error}") from error
        self.column_names = list(self._columns)

    @property
    def memory_bytes(self) -> int:
        return len(self._text) + self._chunks.nbytes

    def parsed(self) -> pq.FileMetaData:
        """Parse the whole footer with pyarrow, including statistics; slow."""
        return _parsed([self._text])

    def excerpt(self, row_groups: Rows, names: Collection[str]) -> Excerpt:
        """Return some columns of some row groups; `row_groups` must be ascending."""
        columns = sorted(map(self._columns.__getitem__, names), key=_first_leaf)
        leaves = [leaf for column in columns for leaf in column.leaves]
        chunks = self._chunks[row_groups[:, None], leaves].tolist()
        rows = self.rows[row_groups].tolist()
        return Excerpt(columns, [self._text] * len(rows), rows, chunks)


class Excerpt(NamedTuple):
    """Some column chunks of a file; see `ParquetFooter.excerpt`.

    Attributes:
        footers, rows, chunks: for each row group, its file's footer, its row count and
            its column chunks.
    """

    columns: Sequence[_SchemaColumn]
    footers: Sequence[memoryview]
    rows: Sequence[int]
    chunks: Sequence[Sequence[_Chunk]]

    @classmethod
    def joined(cls, excerpts: Sequence[Excerpt]) -> Excerpt:
        """Concatenate excerpts of several files; all must have the same columns."""
        assert len({tuple(c.name for c in each.columns) for each in excerpts}) == 1
        return cls(
            excerpts[0].columns,
            [footer for each in excerpts for footer in each.footers],
            [rows for each in excerpts for rows in each.rows],
            [chunks for each in excerpts for chunks in each.chunks],
        )

    @property
    def plain_bytes(self) -> int:
        """The total uncompressed size of the column chunks."""
        return sum(chunk[-1] for chunks in self.chunks for chunk in chunks)

    def __str__(self) -> str:
        names, ranges = [column.name for column in self.columns], self.ranges()
        place = f" in bytes {ranges[0][0]} to {sum(ranges[-1])}" if ranges else ""
        return f"columns {names} of {len(self.rows)} row groups{place}"

    def ranges(self) -> list[ByteRange]:
        """Return the chunks' byte ranges, ascending, with adjacent ones merged."""
        joined: list[ByteRange] = []
        start = end = -1
        for offset, length, _, _, _ in chain.from_iterable(self.chunks):
            if offset == end:
                joined.pop()
            else:
                start = offset
            end = offset + length
            joined.append((start, end - start))
        return joined

    def file_of(self, data: Iterable[pa.Buffer]) -> pa.NativeFile:
        """Return a Parquet file of only these chunks, given the bytes of `ranges`."""
        elements_count = sum(column.elements_count for column in self.columns)
        footer = [
            *(_I32, _number(2)),  # version
            *(_LIST, _structs(1 + elements_count)),  # schema
            *(_NO_NAME, _I32, _number(len(self.columns)), _STOP),  # schema root
            *(column.schema for column in self.columns),
            *(_I64, _number(sum(self.rows))),
            *(_LIST, _structs(len(self.rows)), *self._row_groups(), _STOP),
        ]
        return _file_of(data, b"".join(footer))

    def _row_groups(self) -> list[bytes | memoryview]:
        parts: list[bytes | memoryview] = []
        offset = len(PARQUET_MAGIC)
        for text, rows, chunks in zip(
            self.footers, self.rows, self.chunks, strict=True
        ):
            parts += _LIST, _structs(len(chunks))
            for _, length, start, end, _ in chunks:
                parts += text[start:end], _DATA_OFFSET, _number(offset), 2 * _STOP
                offset += length
            # Write 0 as the row group's uncompressed size, which readers do not use.
            parts += _I64, _number(0), _I64, _number(rows), _STOP
        return parts


def _columns_of(
    fields: pa.Schema, text: memoryview, parts: Iterable[Sequence[int]]
) -> Iterator[_SchemaColumn]:
    leaf = 0
    for field, (start, end, elements, leaves) in zip(fields, parts, strict=True):
        schema, own = bytes(text[start:end]), range(leaf, leaf + leaves)
        yield _SchemaColumn(field.name, field.nullable, schema, elements, own)
        leaf = own.stop


def _first_leaf(column: _SchemaColumn) -> int:
    return column.leaves.start


def _file_of(data: Iterable[pa.Buffer], footer: bytes) -> pa.NativeFile:
    end = len(footer).to_bytes(4, "little") + PARQUET_MAGIC
    return pa.BufferReader(b"".join([PARQUET_MAGIC, *data, footer, end]))


def _parsed(parts: Sequence[bytes | memoryview]) -> pq.FileMetaData:
    return pq.read_metadata(_file_of((), b"".join(parts)))
