"""`| unpack`: the line and labels that a client packed into a JSON object."""

from collections.abc import Sequence
from operator import attrgetter

import msgspec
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
from loki_py.logql.stages.extraction import Cells, finish, series_of
from loki_py.logql.stages.json_fields import JSON_ERROR
from loki_py.logql.stages.json_paths import decoded, may_be_spelled_otherwise
from loki_py.logql.stages.json_plain import plain_rows
from loki_py.logql.stages.json_scan import JsonInvalid, members, sanitized, unescape
from loki_py.logql.stages.regex import contains
from loki_py.logql.stages.stage import Apply, Wants

ENTRY = "_entry"
_NO_NAME = r'"(?:[0-9][^"]*|[^"]*[^a-zA-Z0-9_"][^"]*)"\s*:'
"""A key that is no label name, and so becomes another."""

NOT_AN_OBJECT = "expecting json object(6), but it is not"


def unpack(stage: ast.UnpackParser, wants: Wants) -> Apply:  # noqa: ARG001
    """Replace the line by its `_entry` and set the other strings as labels."""
    required = wants.hints.required
    if required is not None and not required:
        return lambda _: None
    reader = None
    if wants.labels is not None:
        names = metadata_sources(wants.labels | wants.hints.filters.keys())
        reader = _Reader(sorted(names - {ERROR, ERROR_DETAILS, ENTRY}))

    def apply(frame: Frame) -> None:
        lines = frame.lines
        entries = lines
        columns: dict[str, pl.Series] = {}
        unread = ~_without_entry(frame)
        if not unread.any():
            return
        if reader is not None:
            entries, columns, more = reader.read(lines)
            unread &= more
        failed: dict[int, str] = {}
        if unread.any():
            rows = pl.Series(np.flatnonzero(unread))
            read, cells, faults = _read_each(lines.gather(rows).to_list())
            failed = {rows[at]: fault for at, fault in faults.items()}
            entries = entries.clone().scatter(rows, pl.Series(read))
            for name, values in series_of(cells).items():
                column = columns.get(name, constant(None, len(lines)))
                columns[name] = column.clone().scatter(rows, values)
        frame.line = entries
        finish(frame, columns, wants, failed=failed, error=JSON_ERROR)

    return apply


def _without_entry(frame: Frame) -> Mask:
    """Return which lines are plain JSON without `_entry`: nothing is packed in them."""
    found = ~contains(frame.lines, f'"{ENTRY}"')
    return found & plain_rows(frame) if found.any() else found


class _Reader:
    """Read some labels and the entries of whole columns, decoded in C."""

    def __init__(self, names: Sequence[str]) -> None:
        self._names = names
        fields = [
            (f"f{i}", str | None, msgspec.field(default=None, name=name))
            for i, name in enumerate([*names, ENTRY])
        ]
        struct = msgspec.defstruct("Packed", fields, gc=False)
        self._decode = msgspec.json.Decoder(struct).decode
        self._empty = struct()

    def read(self, lines: pl.Series) -> tuple[pl.Series, dict[str, pl.Series], Mask]:
        """Return entries and labels, and which lines must be read one by one.

        Those lines are invalid JSON, repeat a name, give it a value that is not a
        string, or have a key that is not a label name.
        """
        unread = ~lines.str.starts_with("{").to_numpy()
        unread |= may_be_spelled_otherwise(lines)
        unread |= lines.str.contains(_NO_NAME).to_numpy()
        objects, bad = decoded(self._decode, lines.to_list(), self._empty)
        unread[bad] = True
        *columns, entries = (
            pl.Series(list(map(attrgetter(f"f{i}"), objects)), dtype=pl.String)
            for i in range(len(self._names) + 1)
        )
        for name in (*self._names, ENTRY):
            # If a repeated key ends with null, the decoder loses the earlier string.
            once = f'"{name}"'
            unread |= (lines.str.count_matches(once, literal=True) > 1).to_numpy()
        is_packed = entries.is_not_null()
        labels = {
            name: column.zip_with(is_packed, NULL)
            for name, column in zip(self._names, columns, strict=True)
        }
        return entries.zip_with(is_packed, lines), labels, unread


def _read_each(lines: list[str]) -> tuple[list[str], Cells, dict[int, str]]:
    """Return the entries of lines, their labels, and why lines could not be read."""
    entries = lines.copy()
    cells: Cells = {}
    failed: dict[int, str] = {}
    for row, line in enumerate(lines):
        if not line:
            continue
        if not line.startswith("{"):
            failed[row] = NOT_AN_OBJECT
            continue
        try:
            packed = _packed(line)
        except JsonInvalid as error:
            failed[row] = str(error)
            continue
        if ENTRY in packed:
            entries[row] = packed.pop(ENTRY)
            for name, value in packed.items():
                if name not in cells:
                    cells[name] = [None] * len(lines)
                cells[name][row] = value
    return entries, cells, failed


def _packed(line: str) -> dict[str, str]:
    """Return the string members of a line by label name; the last of a name counts."""
    packed: dict[str, str] = {}
    for key, kind, raw in members(line):
        name = key if key == ENTRY else sanitized(key)
        if kind == '"' and name:
            packed[name] = unescape(raw) or ""
    return packed
