"""Rows to series: the distinct label sets of rows, by factorised columns."""

from collections.abc import Mapping, Sequence
from itertools import chain

import numpy as np
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.logql.ast import Grouping
from loki_py.logql.exec.frame import (
    ERROR,
    ERROR_DETAILS,
    Frame,
    Rows,
)
from loki_py.model.results import Labels
from loki_py.model.views import INLINE_BYTES
from loki_py.model.words import Words

_SLOTS_BITS = 12
"""Few distinct values rarely share one of so many slots."""

_SLOTTED_ROWS_MIN = 2_000
"""For fewer rows, one call of Arrow costs less than the passes over slots."""

_NULL_AS_VALUE = pc.DictionaryEncodeOptions("encode")
_MULTIPLIERS = (np.uint64(0x9E3779B97F4A7C15), np.uint64(0xC2B2AE3D27D4EB4F))


def codes_of(values: pl.Series) -> tuple[Rows, int]:
    """Return a code per row, equal where values are equal, and the number of codes."""
    code, distinct = _coded(values)
    return code, len(distinct)


def _coded(values: pl.Series) -> "tuple[Rows, pa.Array]":
    """Return which of the distinct values each row has, and these; null is one."""
    if values.null_count() == len(values):
        return np.zeros(len(values), dtype=np.int64), pa.nulls(1)
    if len(values) >= _SLOTTED_ROWS_MIN:
        viewed = values.rechunk().to_arrow(compat_level=pl.CompatLevel.newest())
        if found := _codes_of_short(viewed):
            owner, code = found
            return code, values[pl.Series(owner.astype(np.uint32))].to_arrow()
    column = values.to_arrow(compat_level=pl.CompatLevel.oldest())
    encoded = pc.call_function("dictionary_encode", [column], _NULL_AS_VALUE)
    return encoded.indices.to_numpy().astype(np.int64), encoded.dictionary


def _codes_of_short(column: "pa.StringViewArray") -> tuple[Rows, Rows] | None:
    """Return a row of each value, and each row's code; for few values up to 12 bytes.

    Such a value lies in its view, which is length, bytes and zeros: two words
    that are equal where the values are.
    """
    if column.type != pa.string_view():
        return None
    validity, views = column.buffers()[:2]
    words: Words = np.frombuffer(views, "<u8")[2 * column.offset :]
    low, high = words[: 2 * len(column) : 2], words[1 : 2 * len(column) : 2]
    if validity is not None and column.null_count:
        is_null = pc.is_null(column).to_numpy(zero_copy_only=False)
        # No text has this length; so null is a value like any other.
        low, high = np.where(is_null, ~np.uint64(0), low), np.where(is_null, 0, high)
        longest = int((low[~is_null] & np.uint64(0xFFFFFFFF)).max())
    else:
        longest = int((low & np.uint64(0xFFFFFFFF)).max())
    if longest > INLINE_BYTES:
        return None
    mixed = low * _MULTIPLIERS[0]
    is_wide = bool(high.any())
    if is_wide:
        mixed ^= high * _MULTIPLIERS[1]
    slot = (mixed >> np.uint64(64 - _SLOTS_BITS)).view(np.int64)
    owner, code = _by_counting(slot, 1 << _SLOTS_BITS)
    if (low[owner].take(code) != low).any():
        return None
    if is_wide and (high[owner].take(code) != high).any():
        return None
    return owner, code


_KEY_MAX = 2**62

_ROWS_PER_GROUP = 16
"""With this many rows per group, groups that do not occur may be listed."""


def combined(codes: Sequence[tuple[Rows, int]], rows: int) -> tuple[Rows, Rows]:
    """Return a row of each combination of codes, and each row's combination.

    Codes of which there is one may have no rows.
    """
    key: Rows | None = None
    size = 1
    for code, count in codes:
        if count == 1:
            continue
        if key is None:
            key, size = code, count
            continue
        if size * count >= _KEY_MAX:
            _, key = np.unique(key, return_inverse=True)
            size = int(key.max()) + 1
        key = key * count + code
        size *= count
    if key is None:
        return np.zeros(min(rows, 1), np.int64), np.zeros(rows, np.int64)
    if size <= 4 * rows + 1024:
        return _by_counting(key, size)
    _, first, index = np.unique(key, return_index=True, return_inverse=True)
    return first, index


def _by_counting(key: Rows, size: int) -> tuple[Rows, Rows]:
    """Return any row of each key, and each row's key; np.unique would sort."""
    row_of = np.full(size, -1, dtype=np.int64)
    row_of[key] = np.arange(len(key))
    used = (row_of >= 0).nonzero()[0]
    position = np.empty(size, dtype=np.int64)
    position[used] = np.arange(len(used))
    return row_of[used], position.take(key)


def series_of(
    frame: Frame, grouping: Grouping | None, *, without_label: str | None = None
) -> tuple[list[Labels], Rows]:
    """Return the distinct label sets of the frame's rows, and each row's position.

    Args:
        grouping: which labels count; None for all.
        without_label: the unwrapped label, which is no label of the series
            unless `by` names it.
    """
    if grouping is not None and not grouping.without:
        names = list(dict.fromkeys(grouping.labels))
        hidden: set[str] = set()
    else:
        names = frame.names()
        hidden = set(grouping.labels) if grouping is not None else set()
        if without_label is not None:
            hidden.add(without_label)
        names = [name for name in names if name not in hidden]
        names += [name for name in (ERROR, ERROR_DETAILS) if name not in hidden]
    return distinct_labels(frame, names)


def distinct_labels(frame: Frame, names: Sequence[str]) -> tuple[list[Labels], Rows]:
    """Return the distinct combinations of the named labels, and each row's."""
    own = {*frame.metadata, *frame.parsed, *frame.removed}
    own |= {ERROR, ERROR_DETAILS}
    plain = [name for name in names if name not in own]
    columns = {name: frame.value(name) for name in names if name in own}
    if ERROR_DETAILS in columns:
        columns[ERROR_DETAILS] = frame.error_details
    return distinct_of(frame, plain, columns)


def distinct_of(
    frame: Frame, stream_names: Sequence[str], columns: Mapping[str, pl.Series | None]
) -> tuple[list[Labels], Rows]:
    """Return the distinct combinations of stream labels and columns, and each row's.

    Combinations that no row has may be among them.
    """
    present = {name: c for name, c in columns.items() if c is not None}
    if not present:
        _, count = frame.table.codes(tuple(stream_names))
        if count <= max(len(frame) // _ROWS_PER_GROUP, 1):
            # As good as counting which groups occur, without the counting.
            return frame.table.groups(tuple(stream_names), frame.stream)
    coded = list(map(_coded, present.values()))
    parts = [(code, len(values)) for code, values in coded]
    first, index = combined([_stream_codes(frame, stream_names), *parts], len(frame))
    pairs = []
    for name, (code, values) in zip(present, coded, strict=True):
        each = [() if text is None else ((name, text),) for text in values.to_pylist()]
        pairs.append(map(each.__getitem__, code[first].tolist()))
    streams = frame.stream[first].tolist()
    names = frozenset(stream_names)
    of_stream = {
        i: [pair for pair in frame.table.streams[i].pairs if pair[0] in names]
        for i in set(streams)
    }
    own = zip(map(of_stream.__getitem__, streams), *pairs, strict=True)
    return [tuple(sorted(chain(*each))) for each in own], index


def all_labels(frame: Frame) -> tuple[list[Labels], Rows]:
    """Return the distinct combinations of all labels, errors too, and each row's."""
    return distinct_labels(frame, [*frame.names(), ERROR, ERROR_DETAILS])


def stream_labels(frame: Frame) -> tuple[list[Labels], Rows]:
    """Return the distinct stream labels that no other category hides."""
    names = frame.table.names()
    own = {*frame.metadata, *frame.parsed, *frame.removed}
    columns: dict[str, pl.Series | None] = {}
    for name in names:
        if name in own:
            columns[name] = frame.visible_stream_value(name)
    plain = [name for name in names if name not in columns]
    return distinct_of(frame, plain, columns)


def metadata_labels(frame: Frame) -> tuple[list[Labels], Rows]:
    """Return the distinct combinations of structured metadata, and each row's."""
    return distinct_of(frame, (), frame.metadata)


def parsed_labels(frame: Frame) -> tuple[list[Labels], Rows]:
    """Return the distinct combinations of parsed labels and errors, and each row's."""
    errors = {ERROR: frame.error, ERROR_DETAILS: frame.error_details}
    return distinct_of(frame, (), {**frame.parsed, **errors})


def _stream_codes(frame: Frame, names: Sequence[str]) -> tuple[Rows, int]:
    """Return a code per row; rows with equal named stream labels have equal codes."""
    by_stream, count = frame.table.codes(tuple(names))
    return (by_stream[frame.stream] if count > 1 else by_stream), count
