"""Turn the fields that a parser found into parsed labels of a frame.

A field becomes the label `<name>_extracted` in the rows where its name is *taken* by a
stream label or by structured metadata. A label that an earlier parser set is not
overwritten.
"""

from collections.abc import Collection, Iterator, Mapping

import numpy as np
import polars as pl

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.exec.frame import (
    DUPLICATE_SUFFIX,
    ERROR,
    ERROR_DETAILS,
    Frame,
    Mask,
    present_in,
    with_nulls,
)
from loki_py.logql.stages.label_cells import Cells
from loki_py.logql.stages.stage import NO_NAMES, Effects, Wants, Writes


def finish(frame: Frame, columns: Mapping[str, pl.Series], wants: Wants) -> None:
    """Store fields as labels, and drop the rows that `wants.hints.filters` reject.

    Args:
        columns: each field's values, null where a row has none.
    """
    passed = set_columns(frame, columns, wants)
    if passed is not None:
        frame.filter(passed)


def set_cells(frame: Frame, cells: Cells, wants: Wants) -> Mask | None:
    """Store fields as labels; return the rows that pass the filters, None for all."""
    cells = _without_late_duplicates(frame, cells)
    dense = cells.names
    if wants.labels is None:
        for earlier in frame.sparse:
            cells = cells.not_in(earlier)
        dense = cells.names
        used = {*frame.names(), *wants.hints.filters, ERROR, ERROR_DETAILS}
        dense = [
            name for name in dense if name in used or name.endswith(DUPLICATE_SUFFIX)
        ]
        frame.make_dense(dense)
        if len(dense) < len(cells.names):
            frame.add_sparse(cells.without({*dense}))
    return set_columns(frame, {name: cells.column(name) for name in dense}, wants)


def _without_late_duplicates(frame: Frame, cells: Cells) -> Cells:
    """If fields `a` and `a_extracted` become one label, keep the line's first field."""
    for name in cells.names:
        stem = name.removesuffix(DUPLICATE_SUFFIX)
        if stem == name or (collides := taken_mask(frame, stem)) is None:
            continue
        if (taken := taken_mask(frame, name)) is not None:
            collides = collides & ~taken
        both = np.union1d(cells.positions_of(stem), cells.positions_of(name))
        row = cells.row[both]
        keep = np.ones(len(cells), np.bool_)
        keep[both[1:][(row[1:] == row[:-1]) & collides[row[1:]]]] = False
        cells = cells.where(keep)
    return cells


def set_columns(
    frame: Frame, columns: Mapping[str, pl.Series], wants: Wants
) -> Mask | None:
    """Store fields as labels; return the rows that pass the filters, None for all."""
    found_here: dict[str, Mask] = {}
    for name, values in columns.items():
        checkpoint()
        for label, part in by_label(frame, name, values):
            if _is_wanted(label, wants):
                found = _set_new(frame, label, part)
                found_here[label] = found | found_here.get(label, False)
    passed: Mask | None = None
    for name, test in wants.hints.filters.items():
        rows = found_here.get(name)
        if rows is not None and rows.any():
            passes = ~rows | test(frame, rows)
            passed = passes if passed is None else passed & passes
    return passed


def by_label(
    frame: Frame, name: str, values: pl.Series
) -> Iterator[tuple[str, pl.Series]]:
    """Yield the labels that a field becomes, each with the values of its rows."""
    taken = taken_mask(frame, name)
    if taken is None:
        yield name, values
        return
    yield name, with_nulls(values, taken)
    yield name + DUPLICATE_SUFFIX, with_nulls(values, ~taken)


def is_wanted_stem(name: str, wants: Wants) -> bool:
    """Return whether a field may become a label that is wanted."""
    return _is_wanted(name, wants) or _is_wanted(name + DUPLICATE_SUFFIX, wants)


def has_plain_names(wants: Wants) -> bool:
    """Return whether the labels that matter are known, and none is a renamed field."""
    if wants.labels is None:
        return False
    names = wants.labels.union(wants.hints.filters, wants.hints.required or ())
    return not any(name.endswith(DUPLICATE_SUFFIX) for name in names)


def is_needed(frame: Frame, name: str, exposed: Collection[str]) -> bool:
    """Return whether a field may become a label in `exposed` for any of the rows."""
    taken = taken_mask(frame, name)
    if taken is None:
        return name in exposed
    if name + DUPLICATE_SUFFIX in exposed:
        return True
    return name in exposed and not taken.all()


def _is_wanted(name: str, wants: Wants) -> bool:
    return wants.label(name) or name in wants.hints.filters


def _set_new(frame: Frame, name: str, values: pl.Series) -> Mask:
    """Set a parsed label where no earlier parser did; return where it was set."""
    old = frame.parsed_value(name)
    if old is not None:
        values = with_nulls(values, present_in(old))
    found = present_in(values)
    if found.any():
        frame.set_parsed(name, values)
    return found


def taken_mask(frame: Frame, name: str) -> Mask | None:
    """Return a mask of the rows with a stream or metadata label of this name.

    Return None if there is no such row.
    """
    taken = frame.stream_has(name)
    metadata = frame.metadata_value(name)
    if metadata is not None:
        has = present_in(metadata)
        taken = has if taken is None else taken | has
    return None if taken is None or not taken.any() else taken


def rows_with_all(frame: Frame, names: Collection[str] | None) -> Mask | None:
    """Return the rows that have all these parsed labels; None if no row has."""
    rows: Mask | None = None
    for name in names or ():
        values = frame.parsed_value(name)
        if values is None:
            return None
        rows = present_in(values) if rows is None else rows & present_in(values)
    return rows if rows is not None and rows.any() else None


PARSER_EFFECTS = Effects(
    reads_labels=NO_NAMES,
    is_repeatable=True,
    writes_line=Writes.NOTHING,
    writes_labels=Writes.PARTS_OF_LINE,
    alters_labels=False,
    drops_rows=False,
    is_slow=False,
)
"""The effects that all parsers have in common."""
