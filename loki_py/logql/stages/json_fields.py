"""`| json`: all fields of JSON lines, the wanted ones, or named expressions."""

from collections.abc import Sequence
from functools import partial

import numpy as np
import polars as pl

from loki_py.logql import ast
from loki_py.logql.exec.frame import (
    ERROR,
    ERROR_DETAILS,
    NULL,
    Frame,
    Mask,
    constant,
    metadata_sources,
)
from loki_py.logql.stages.extraction import (
    Cells,
    Found,
    finish,
    is_of_use,
    is_wanted_stem,
    may_meet,
    row_numbers,
    series_of,
    taken_mask,
    without_taken,
)
from loki_py.logql.stages.json_paths import NestedFields, Path, PathReader
from loki_py.logql.stages.json_plain import is_plain_name, plain_fields, plain_rows
from loki_py.logql.stages.json_scan import JsonInvalid, flatten, value_of
from loki_py.logql.stages.stage import Apply, Wants

JSON_ERROR = "JSONParserErr"

_COLUMN_NAMES_MAX = 4
"""More fields than this are cheaper decoded together than found one by one."""

_JSON_STARTS = ("{", "[", '"')
"""`| json a="b"` reports an error for lines that start with anything else."""


def json(stage: ast.JsonParser, wants: Wants) -> Apply:
    required = wants.hints.required
    if required is not None and not required:
        return lambda _: None
    if stage.extractions:
        return _expressions(stage, wants)
    wanted = exposed_by_json(wants)
    exposed = wanted or frozenset()
    names = sorted(metadata_sources(exposed))
    in_columns = wanted is not None and all(map(is_plain_name, names))

    def apply(frame: Frame) -> None:
        columns: dict[str, pl.Series] = {}
        unread = np.ones(len(frame), np.bool_)
        if in_columns and not may_meet(frame, exposed):
            useful = [name for name in names if is_of_use(frame, name, exposed)]
            early = useful if _may_stop_early(frame, names, wants) else ()
            columns, sure = plain_fields(
                frame.lines, useful, plain_rows(frame, up_to=early)
            )
            unread = ~sure
            _read_nested(frame, useful, columns, unread)
        _set_fields(frame, columns, unread, wants)

    return apply


def _read_nested(
    frame: Frame, names: Sequence[str], columns: dict[str, pl.Series], unread: Mask
) -> None:
    """Read nested fields of unread lines; lines that are not sure remain unread."""
    if not unread.any() or not (reader := NestedFields(names)).is_usable:
        return
    rows = pl.Series(np.flatnonzero(unread))
    found, sure = reader.fields(frame.lines.gather(rows))
    for name, values in found.items():
        columns[name] = columns[name].scatter(rows, values)
    unread[unread] = ~sure


def _set_fields(
    frame: Frame, columns: dict[str, pl.Series], unread: Mask, wants: Wants
) -> None:
    """Set labels from columns, and from the lines that are still unread."""
    failed: dict[int, str] = {}
    if unread.any():
        cells, failed = _scanned(frame, unread, wants)
        is_cell, merged = pl.Series(unread), series_of(cells)
        for name, column in columns.items():
            merged[name] = merged.get(name, NULL).zip_with(is_cell, column)
        columns = merged
    finish(frame, columns, wants, failed=failed, error=JSON_ERROR)


def exposed_by_json(wants: Wants) -> frozenset[str] | None:
    """Return the labels to read; None if all are."""
    if wants.labels is None:
        return None
    names = wants.labels if wants.hints.required is None else wants.hints.required
    return (names | wants.hints.filters.keys()) - {ERROR, ERROR_DETAILS}


def _may_stop_early(frame: Frame, names: Sequence[str], wants: Wants) -> bool:
    """Return whether what follows the last wanted field of a line is irrelevant.

    That is so if Loki stops reading once it has all labels that the query requires,
    or if the query never looks at parser errors.
    """
    if not names or len(names) > _COLUMN_NAMES_MAX:
        return False
    required = wants.hints.required
    if required is None:
        return not (wants.label(ERROR) or wants.label(ERROR_DETAILS))
    if {ERROR, ERROR_DETAILS} & required:
        return False
    return all(taken_mask(frame, name) is None for name in names)


def _scanned(frame: Frame, rows: Mask, wants: Wants) -> tuple[Cells, dict[int, str]]:
    """Return what reading rows line by line finds, and why rows failed."""
    numbers = row_numbers(rows)
    found = Found(frame, wants)
    failed: dict[int, str] = {}
    lines = frame.lines.gather(numbers).to_list()
    for row, line in zip(numbers, lines, strict=True):
        found.begin(row)
        try:
            flatten(line, found.put)
        except JsonInvalid as error:
            failed[row] = str(error)
    return found.cells, failed


def _expressions(stage: ast.JsonParser, wants: Wants) -> Apply:
    """Set one label for each expression, "" if the line has no such value."""
    names = [one.name for one in stage.extractions]
    paths = [one.path for one in stage.extractions]
    reader = PathReader(paths)

    def apply(frame: Frame) -> None:
        columns, sure = _read_paths(frame, paths, reader)
        unread = ~sure
        failed: dict[int, str] = {}
        if unread.any():
            rows = np.flatnonzero(unread)
            lines = frame.lines.gather(pl.Series(rows)).to_list()
            cells, faults = _values_of_lines(lines, paths)
            failed = {int(rows[at]): fault for at, fault in faults.items()}
            columns = [
                column.scatter(pl.Series(rows), pl.Series(values, dtype=pl.String))
                for column, values in zip(columns, cells, strict=True)
            ]
        found = {
            name: without_taken(frame, name, column, partial(_has_value, path=path))
            for name, path, column in zip(names, paths, columns, strict=True)
            if is_wanted_stem(name, wants)
        }
        finish(frame, found, wants, failed=failed, error=JSON_ERROR)

    return apply


def _has_value(lines: pl.Series, *, path: Path) -> Mask:
    """Return which lines have a value at the path, even null or an empty text."""
    found = np.ones(len(lines), np.bool_)
    for key in path:
        if isinstance(key, str):
            # An escape may spell a part of the key.
            spelled = lines.str.contains_any([key, "\\"])
            found &= spelled.to_numpy()
    some = lines.filter(pl.Series(found)).to_list()
    found[found] = [_holds_value(line, path) for line in some]
    return found


def _holds_value(line: str, path: Path) -> bool:
    try:
        return value_of(line, path) is not None
    except JsonInvalid:
        return False


def _read_paths(
    frame: Frame, paths: Sequence[Path], reader: PathReader
) -> tuple[list[pl.Series], Mask]:
    """Return the values at the paths, and the rows where they are sure to be right."""
    columns = [constant(None, len(frame)) for _ in paths]
    sure = np.zeros(len(frame), np.bool_)
    keys = [str(path[0]) for path in paths if len(path) == 1 and is_plain_name(path[0])]
    if len(keys) == len(paths):
        fields, sure = plain_fields(
            frame.lines, list(dict.fromkeys(keys)), plain_rows(frame)
        )
        columns = [fields[key].fill_null("") for key in keys]
    if sure.all() or not reader.is_usable:
        return columns, sure
    rows = pl.Series(np.flatnonzero(~sure))
    read, read_surely = reader.values(frame.lines.gather(rows))
    if len(rows) == len(frame):
        return read, read_surely
    sure[~sure] = read_surely
    return [
        column.scatter(rows, more) for column, more in zip(columns, read, strict=True)
    ], sure


def _values_of_lines(
    lines: Sequence[str], paths: Sequence[Path]
) -> tuple[list[list[str | None]], dict[int, str]]:
    """Return the values at each path, read line by line, and why lines failed."""
    columns: list[list[str | None]] = [[""] * len(lines) for _ in paths]
    failed: dict[int, str] = {}
    for row, line in enumerate(lines):
        if not line.startswith(_JSON_STARTS):
            if line:
                failed[row] = ""
            for column in columns:
                column[row] = None
            continue
        for column, path in zip(columns, paths, strict=True):
            try:
                column[row] = value_of(line, path) or ""
            except JsonInvalid as error:
                failed.setdefault(row, str(error))
    return columns, failed
