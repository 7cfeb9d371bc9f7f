"""Group the rows of a frame into series, by label set or by its hash.

Functions that return label sets also return each row's index into those label sets.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np
import polars as pl

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.ast import Grouping
from loki_py.logql.exec.codes import codes_of, combined
from loki_py.logql.exec.frame import ERROR, ERROR_DETAILS, Frame, Rows
from loki_py.logql.exec.label_keys import (
    Hashes,
    Key,
    KeyedLabels,
    LabelPart,
    key_of,
    numbered,
    row_hashes,
    row_keys,
)
from loki_py.logql.stages.label_cells import Cells
from loki_py.model.results import Labels
from loki_py.model.stream_list import labels_at

_ROWS_PER_GROUP = 16
"""The rows per group that a frame needs on average to use `StreamTable.groups`.

That method returns the cached groups of all streams, even groups that no row is in, so
it is wasteful for a frame with few rows.
"""

_DENSE_NAMES_MAX = 4
"""The maximum number of sparse labels that are converted to columns for grouping.

Equal rows are found faster in columns.
"""

_CELLS_MAX = 500_000
"""The maximum label values hashed per kernel call; each call copies its values."""

_PYTHON_ROWS_MAX = 128
"""Up to this many keys are cheaper to build in Python than to pass to the kernel.

So are the keys of all rows of such a frame, without a search for equal rows.
"""

_PYTHON_CELLS_MAX = 2_048
"""The same limit for the values of sparse labels."""

_KEY_ROWS_MAX = 8192
"""The maximum number of keys built at once; each key copies its stream's labels."""


def series_names(
    frame: Frame, grouping: Grouping | None, *, unwrapped: str | None = None
) -> list[str]:
    """Return the names of the labels that tell the frame's series apart.

    Args:
        grouping: which labels count; None for all, including error labels.
        unwrapped: the unwrapped label, which counts only if `by` names it.
    """
    if grouping is not None and not grouping.without:
        return list(dict.fromkeys(grouping.labels))
    excluded = {unwrapped, *(grouping.labels if grouping else ())}
    names = dict.fromkeys((*frame.names(), ERROR, ERROR_DETAILS))
    return [name for name in names if name not in excluded]


def series_of(frame: Frame, grouping: Grouping | None) -> tuple[Sequence[Labels], Rows]:
    """Return the distinct label sets under a grouping, and each row's index in them."""
    return distinct_labels(frame, series_names(frame, grouping))


def distinct_labels(
    frame: Frame, names: Sequence[str]
) -> tuple[Sequence[Labels], Rows]:
    """Return the distinct label sets over `names`, and each row's index in them."""
    return _distinct(frame, _selected(frame, names))


def label_hashes(frame: Frame, names: Sequence[str]) -> Hashes:
    """Return, for each row, the hash of its labels that are in `names`."""
    stream_names, columns, sparse = _selected(frame, names)
    hashes = row_hashes(len(frame), map(LabelPart.of_cells, sparse))
    at_once = max(_CELLS_MAX // max(len(frame), 1), 1)
    for start in range(0, len(columns), at_once):
        some = list(columns)[start : start + at_once]
        joined = pl.concat([columns[name] for name in some])
        hashes += row_hashes(len(frame), [LabelPart.of_columns(some, joined)])
    if stream_names:
        used, stream = np.unique(frame.stream, return_inverse=True)
        hashes += row_hashes(len(used), [frame.table.part_of(stream_names, used)])[
            stream
        ]
    return hashes


def all_labels(frame: Frame) -> tuple[Sequence[Labels], Rows]:
    """Return the distinct label sets, and each row's index in them.

    The label sets include `__error__` and `__error_details__`.
    """
    return series_of(frame, None)


def stream_labels(frame: Frame) -> tuple[Sequence[Labels], Rows]:
    """Return the distinct stream labels that no other category hides."""
    own = {*frame.metadata, *frame.columns, *frame.removed}
    names = frame.table.names()
    columns = {name: frame.visible_stream_value(name) for name in names if name in own}
    plain = tuple(name for name in names if name not in own)
    return _distinct(frame, _LabelSelection(plain, _present(columns)))


def metadata_labels(frame: Frame) -> tuple[Sequence[Labels], Rows]:
    """Return the distinct sets of structured metadata, and each row's index in them."""
    return _distinct(frame, _LabelSelection((), frame.metadata, frame.sparse_metadata))


def parsed_labels(frame: Frame) -> tuple[Sequence[Labels], Rows]:
    """Return the distinct sets of parsed and error labels, and each row's index."""
    errors = {ERROR: frame.error, ERROR_DETAILS: frame.error_details}
    columns = _present({**frame.columns, **errors})
    return _distinct(frame, _LabelSelection((), columns, frame.sparse))


class _LabelSelection(NamedTuple):
    """Selected labels of a frame, split into per-stream labels and per-row labels."""

    stream_names: tuple[str, ...]
    columns: Mapping[str, pl.Series]
    sparse: Sequence[Cells] = ()


def _selected(frame: Frame, names: Sequence[str]) -> _LabelSelection:
    all_cells = *frame.sparse, *frame.sparse_metadata
    sparse_names = {name for cells in all_cells for name in cells.names}
    own = {*frame.metadata, *frame.columns, *frame.removed, ERROR, ERROR_DETAILS}
    sparse = []
    if len(sparse_names.intersection(names)) > _DENSE_NAMES_MAX:
        unwanted = sparse_names.difference(names)
        sparse = [cells.without(unwanted) for cells in all_cells]
        names = [name for name in names if name not in sparse_names]
    else:
        own |= sparse_names
    columns = {
        name: frame.error_details if name == ERROR_DETAILS else frame.value(name)
        for name in names
        if name in own
    }
    stream_names = tuple(name for name in names if name not in own)
    return _LabelSelection(stream_names, _present(columns), sparse)


def _present(columns: Mapping[str, pl.Series | None]) -> dict[str, pl.Series]:
    return {
        name: values
        for name, values in columns.items()
        if values is not None and values.null_count() < len(values)
    }


def _distinct(frame: Frame, labels: _LabelSelection) -> tuple[Sequence[Labels], Rows]:
    """Return the distinct label sets of a selection, and each row's index in them.

    The result may include label sets that no row has.
    """
    if len(frame) <= _PYTHON_ROWS_MAX:
        rows = index = np.arange(len(frame))
    else:
        if not labels.columns and not labels.sparse:
            _, count = frame.table.codes(labels.stream_names)
            if count <= len(frame) // _ROWS_PER_GROUP:
                return frame.table.groups(labels.stream_names, frame.stream)
        rows, index = _representatives(frame, labels)
    keys: list[Key] = []
    cells_count = sum(map(len, labels.sparse))
    is_small = len(rows) <= _PYTHON_ROWS_MAX and cells_count <= _PYTHON_CELLS_MAX
    keys_of = _few_keys_of if is_small else _keys_of
    for start in range(0, len(rows), _KEY_ROWS_MAX):
        checkpoint()
        keys += keys_of(frame, labels, rows[start : start + _KEY_ROWS_MAX])
    numbers: dict[Key, int] = {}
    index = numbered(keys, numbers)[index]
    return KeyedLabels(list(numbers)), index


def _representatives(frame: Frame, labels: _LabelSelection) -> tuple[Rows, Rows]:
    """Return rows that cover all label combinations, and each row's index in them."""
    every = np.arange(len(frame))
    if labels.sparse:
        return every, every
    codes = []
    for values in labels.columns.values():
        codes.append(codes_of(values))
        if 2 * codes[-1][1] > len(frame):
            return every, every  # most rows are distinct, so grouping gains little
    by_stream, count = frame.table.codes(labels.stream_names)
    codes.append((by_stream.take(frame.stream), count))
    return combined(codes, len(frame))


def _few_keys_of(frame: Frame, labels: _LabelSelection, rows: Rows) -> list[Key]:
    """Return the keys of `rows`; with sparse labels, these must be all rows."""
    names = frozenset(labels.stream_names)
    streams = labels_at(frame.table.streams, frame.stream[rows])
    found = [[pair for pair in each.pairs if pair[0] in names] for each in streams]
    at = None if len(rows) == len(frame) <= _PYTHON_ROWS_MAX else pl.Series(rows)
    for name, values in labels.columns.items():
        own = values if at is None else values[at]
        for pairs, value in zip(found, own.to_list(), strict=True):
            if value is not None:
                pairs.append((name, value))
    for cells in labels.sparse:
        named = map(cells.names.__getitem__, cells.name.tolist())
        values_of_cells = zip(named, cells.values.to_list(), strict=True)
        for row, pair in zip(cells.row.tolist(), values_of_cells, strict=True):
            found[row].append(pair)
    return [key_of(tuple(sorted(pairs))) for pairs in found]


def _keys_of(frame: Frame, labels: _LabelSelection, rows: Rows) -> list[Key]:
    """Return the keys of `rows`; with sparse labels, `rows` must be ascending."""
    keep = np.zeros(len(frame), np.bool_)
    keep[rows] = True
    parts = [LabelPart.of_cells(cells.filter(keep)) for cells in labels.sparse]
    if labels.columns:
        joined = pl.concat(labels.columns.values())
        parts.append(LabelPart.of_columns(list(labels.columns), joined, rows))
    if labels.stream_names:
        parts.append(frame.table.part_of(labels.stream_names, frame.stream[rows]))
    return row_keys(len(rows), parts)
