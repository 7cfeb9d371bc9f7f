"""Tallies of a pack: what counts need, a few bytes for many lines.

A tally stands for the entries of one stream, level and span of time: a minute, an hour
or a day, whichever is the shortest in which a tally stands for `ENTRIES_MIN` entries or
more. Streams with fewer have none, and are counted by their times. But the first and
the last stream of a batch have one for each hour at least: they may be the ends of
streams that other batches hold more of, and a row left over means that a pack is read.

Entries at the very start of a span have a tally of their own. For an hour that is
[10:00, 11:00) in one question is (10:00, 11:00] in another.

There are also tallies by the values of promoted fields, for the same spans.

Format (docs/formats/pack.md): two Arrow IPC streams, compressed as a whole: that is
read five times faster than compressed columns. Readers of earlier versions read the
first one only. Pure.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.chunks.promoted_fields import SHAPE
from loki_py.errors import CorruptData
from loki_py.model.batch import EntryBatch
from loki_py.model.tallies import LEVEL, FieldTallies, Tallies

SPANS_NS = (60_000_000_000, 3_600_000_000_000, 86_400_000_000_000)
CUT_SPAN_NS = SPANS_NS[1]
"""What may be the end of a stream that batches cut has tallies for no longer spans."""
ENTRIES_MIN = 8
LEVELS_MAX = 16
"""Batches with more have no tallies: then levels are not what the name says."""
VALUES_MAX = 64
"""Batches with more values of a field have no tallies of it: its column is as good."""

_NUMBERS = (
    "row", "rows", "min_ns", "max_ns", "entries", "line_bytes", "metadata_bytes",
)  # fmt: skip
_LEVELS = pa.dictionary(pa.int32(), pa.string())
SCHEMA = pa.schema([*((name, pa.int64()) for name in _NUMBERS), ("level", _LEVELS)])

FIELDS_SCHEMA = pa.schema(
    [
        ("field", _LEVELS),
        ("shape", _LEVELS),
        ("row", pa.int64()),
        ("value", _LEVELS),
        ("entries", pa.int64()),
        ("is_text", pa.bool_()),
    ]
)
"""`row` is that of the span."""

_TEXT_SHAPE = "logfmt"
"""The shape of lines that have a field as `name=value`."""

_Ints = npt.NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class BatchTallies:
    """Tallies of a part of a pack: by level, and by the values of fields.

    Attributes:
        text_field: the field that is text in all lines, see `FIELDS_SCHEMA`; or "".
    """

    by_level: "pa.Table"
    by_field: "pa.Table"
    text_field: str = ""


def tallies_of(
    batch: EntryBatch, first_row: int, *, text_field: str = ""
) -> BatchTallies:
    """Return the tallies of sorted rows; the first has this number in the pack.

    Args:
        text_field: the field that is text, where that is known.
    """
    by_level = _by_level(batch, first_row)
    if not batch.fields or not len(by_level):
        return BatchTallies(by_level, FIELDS_SCHEMA.empty_table())
    text_field = text_field or _text_field_of(batch, batch.fields)
    by_field = _by_field(batch, batch.fields, by_level, first_row, text_field)
    return BatchTallies(by_level, by_field, text_field)


def _by_level(batch: EntryBatch, first_row: int) -> "pa.Table":
    levels, level = _levels_of(batch)
    if not len(batch) or len(levels) > LEVELS_MAX:
        return SCHEMA.empty_table()
    weights = (batch.line_bytes(), batch.metadata_bytes())
    piece = np.cumsum(np.append(False, batch.stream[1:] != batch.stream[:-1]))
    left: _Ints = np.arange(len(batch))
    found = [SCHEMA.empty_table()]
    for span_ns in SPANS_NS:
        number, behind = np.divmod(batch.timestamp_ns[left], span_ns)
        own = piece[left]
        starts = _changes(own, number, behind > 0)
        run = np.cumsum(starts) - 1
        cell = run * len(levels) + level[left]
        entries = np.bincount(cell)
        used = np.flatnonzero(entries)
        start = np.flatnonzero(starts)
        of_run = used // len(levels)
        pieces = np.bincount(own[start[of_run]], minlength=int(piece[-1]) + 1)
        is_dense = np.bincount(own, minlength=len(pieces)) >= ENTRIES_MIN * pieces
        if span_ns >= CUT_SPAN_NS:
            is_dense[[0, -1]] = True
        chosen = is_dense[own[start[of_run]]]
        used, of_run = used[chosen], of_run[chosen]
        begun = start[of_run]
        min_ns = number[begun] * span_ns + (behind[begun] > 0)
        columns = {
            "row": first_row + left[begun],
            "rows": np.diff(start, append=len(left))[of_run],
            "min_ns": min_ns,
            "max_ns": np.where(behind[begun] > 0, min_ns + span_ns - 2, min_ns),
            "entries": entries[used],
            "level": _coded(levels, used % len(levels)),
        }
        for name, weight in zip(("line_bytes", "metadata_bytes"), weights, strict=True):
            columns[name] = np.bincount(cell, weight[left])[used].astype(np.int64)
        found.append(pa.table([columns[name] for name in SCHEMA.names], schema=SCHEMA))
        left = left[~is_dense[own]]
        if not len(left):
            break
    return pa.concat_tables(found)


def _by_field(
    batch: EntryBatch,
    fields: "Mapping[str, pa.Array]",
    by_level: "pa.Table",
    first_row: int,
    text_field: str,
) -> "pa.Table":
    """Return tallies by the fields' values, for spans of which all lines are alike."""
    shapes, kind = _codes_of(fields[SHAPE])
    counts = np.bincount(kind, minlength=len(shapes))[:-1]
    if not counts.any():
        return FIELDS_SCHEMA.empty_table()
    usual = int(counts.argmax())
    shape = shapes[usual]
    first, rows = _spans_of(by_level, first_row, kind == usual)
    start = first - first_row
    span = np.repeat(np.arange(len(rows)), rows)
    row: _Ints | slice = slice(None)
    if len(span) < len(batch):
        row = np.arange(len(span)) + np.repeat(start - (np.cumsum(rows) - rows), rows)
    found = [FIELDS_SCHEMA.empty_table()]
    for name, column in fields.items():
        values, code = _codes_of(column)
        if name == SHAPE or np.count_nonzero(np.bincount(code)) > VALUES_MAX:
            continue
        cell = span * len(values) + code[row]
        entries = np.bincount(cell)
        used = np.flatnonzero(entries)
        columns = {
            "field": _repeated(name, len(used)),
            "shape": _repeated(shape, len(used)),
            "row": first[used // len(values)],
            "value": _coded(values, used % len(values)),
            "entries": entries[used],
            "is_text": np.full(len(used), name == text_field),
        }
        found.append(pa.table(columns, schema=FIELDS_SCHEMA))
    return pa.concat_tables(found)


def _codes_of(
    column: "pa.DictionaryArray",
) -> "tuple[list[str], npt.NDArray[np.int32]]":
    """Return the texts of a field, "" for null as the last, and which each row has."""
    texts = [*column.dictionary.to_pylist(), ""]
    return texts, column.indices.fill_null(len(texts) - 1).to_numpy()


def _spans_of(
    by_level: "pa.Table", first_row: int, is_alike: "npt.NDArray[np.bool_]"
) -> tuple[_Ints, _Ints]:
    """Return the first row, and how many there are, of spans whose rows are alike."""
    first, at = np.unique(by_level["row"].to_numpy(), return_index=True)
    rows = by_level["rows"].to_numpy()[at]
    if not is_alike.all():
        others = np.append(0, np.cumsum(~is_alike))
        start = first - first_row
        chosen = others[start + rows] == others[start]
        first, rows = first[chosen], rows[chosen]
    return first, rows


def _text_field_of(batch: EntryBatch, fields: "Mapping[str, pa.Array]") -> str:
    """Return the field with the fewest values, if it is text: or "".

    That is what people look for in lines, as in `level=error`. `name=value` must be
    once in each line with the field, else nowhere. Each such line has it once or more,
    if none has fields of another shape, and unless something else became the `_` of the
    name: so it is enough to count.
    """
    sizes = {name: len(each.dictionary) for name, each in fields.items() if name}
    name = min(sizes, key=sizes.__getitem__, default="_")
    if "_" in name or pc.any(pc.not_equal(fields[SHAPE], _TEXT_SHAPE)).as_py():
        return ""
    lines, column = pl.Series(batch.line), fields[name]
    count = lines.str.count_matches(f"{name}=").sum()
    if count != len(column) - column.null_count:
        return ""
    return "" if lines.str.contains(f'{name}="', literal=True).any() else name


def _changes(*columns: npt.NDArray[np.generic]) -> npt.NDArray[np.bool_]:
    """Return where a row is the first, or differs from the one before."""
    changes = np.ones(len(columns[0]), np.bool_)
    changes[1:] = np.logical_or.reduce([each[1:] != each[:-1] for each in columns])
    return changes


def _levels_of(batch: EntryBatch) -> tuple[list[str], _Ints]:
    """Return the levels that occur, and which of them each row has."""
    column = batch.metadata.get(LEVEL)
    if column is None:
        return [""], np.zeros(len(batch), np.int64)
    coded = pc.fill_null(column, "").dictionary_encode()
    return coded.dictionary.to_pylist(), coded.indices.to_numpy().astype(np.int64)


def _coded(levels: Sequence[str], level: _Ints) -> "pa.DictionaryArray":
    return pa.DictionaryArray.from_arrays(
        pa.array(level, pa.int32()), pa.array(levels, pa.string())
    )


def _repeated(text: str, count: int) -> "pa.DictionaryArray":
    return _coded([text], np.zeros(count, np.int64))


def text_field_of(found: Iterable[BatchTallies]) -> str:
    """Return the field that is text in all lines, if it is the same everywhere."""
    names = {each.text_field for each in found}
    return names.pop() if len(names) == 1 else ""


def encode_tallies(batches: Sequence[BatchTallies]) -> tuple[bytes, int]:
    """Return the tallies of a pack, in the order of its rows, and their size unpacked.

    Nothing if there are none.
    """
    if not any(len(each.by_level) for each in batches):
        return b"", 0
    sink = pa.BufferOutputStream()
    _write(sink, SCHEMA, (each.by_level for each in batches))
    if any(len(each.by_field) for each in batches):
        _write(sink, FIELDS_SCHEMA, (each.by_field for each in batches))
    plain = sink.getvalue()
    return pa.compress(plain, codec="zstd", asbytes=True), len(plain)


def _write(
    sink: "pa.NativeFile", schema: "pa.Schema", tables: "Iterable[pa.Table]"
) -> None:
    table = pa.concat_tables([schema.empty_table(), *tables])
    table = table.unify_dictionaries().combine_chunks()
    with pa.ipc.new_stream(sink, schema) as writer:
        writer.write_table(table.sort_by("row"))


def decode_tallies(data: "pa.Buffer", size_bytes: int) -> Tallies:
    """Return the tallies that were written.

    Raises: CorruptData.
    """
    try:
        source = pa.BufferReader(pa.decompress(data, size_bytes, codec="zstd"))
        table = _read(source, SCHEMA)
        by_field = None
        if source.tell() < size_bytes:
            by_field = _read(source, FIELDS_SCHEMA)
    except (pa.ArrowException, OSError) as error:
        raise CorruptData(f"tallies of pack: {error}") from error
    # Copies, because a view would keep all that was unpacked in memory.
    numbers = {name: table[name].to_numpy().copy() for name in _NUMBERS}
    levels, level = _texts_of(table["level"])
    return Tallies(
        **numbers,
        levels=levels,
        level=level,
        stream=np.zeros(len(level), np.uint32),
        fields={} if by_field is None else _fields_of(by_field, numbers["row"]),
    )


def _read(source: "pa.NativeFile", schema: "pa.Schema") -> "pa.Table":
    with pa.ipc.open_stream(source) as reader:
        table = reader.read_all().combine_chunks()
    if table.schema != schema:
        raise CorruptData(f"tallies of pack have columns {table.schema.names}")
    return table


def _texts_of(column: "pa.ChunkedArray") -> tuple[list[str], _Ints]:
    """Return the texts of a dictionary column, and which of them each row has."""
    if not column.num_chunks:
        return [], np.zeros(0, np.int64)
    [array] = column.chunks
    return array.dictionary.to_pylist(), array.indices.to_numpy().astype(np.int64)


def _fields_of(table: "pa.Table", rows: _Ints) -> dict[tuple[str, str], FieldTallies]:
    """Return the tallies of each field and shape.

    Args:
        rows: the row of each tally by level.
    """
    names, name = _texts_of(table["field"])
    shapes, shape = _texts_of(table["shape"])
    values, value = _texts_of(table["value"])
    span = np.searchsorted(rows, table["row"].to_numpy())
    entries = table["entries"].to_numpy()
    is_text = table["is_text"].to_numpy()
    key = name * len(shapes) + shape
    found = {}
    for each in np.unique(key).tolist():
        some = key == each
        own = [column[some].astype(np.int32) for column in (span, value, entries)]
        found[names[each // len(shapes)], shapes[each % len(shapes)]] = FieldTallies(
            own[0], values, own[1], own[2], is_text[some]
        )
    return found
