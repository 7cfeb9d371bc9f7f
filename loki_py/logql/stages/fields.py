"""Extract fields from a column of lines, with the kernels `fields_*.c`.

The kernels read every line, valid or not, and do not hold the GIL. Lines are a Polars
or Arrow column of strings without nulls, or shapes.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise, takewhile
from operator import eq
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa

from loki_py.base.encoding.string_views import (
    INLINE_BYTES,
    Views,
    as_views,
    lengths_of,
    views_of,
)
from loki_py.base.kernels.sandbox import Output, run
from loki_py.logql.exec.frame import AS_VIEWS
from loki_py.logql.patterns import Capture, PatternPart
from loki_py.logql.stages.label_cells import Cells, Mask
from loki_py.logql.template.bounds import check_labels
from loki_py.model.batch import joined_arrays
from loki_py.shapes.texts import Shapes

type Lines = pl.Series | pa.Array | Shapes
type Path = tuple[str | int, ...]
"""A JSON path: a sequence of object keys and array indices."""

ENTRY = ""
"""The field name under which `packed_fields` returns the line; no label is so named."""

SLICE_BYTES = 2 << 20
"""About this many bytes of lines go into one call, so they stay in the CPU cache."""

_ROW_BYTES = 64
"""The bytes added per row when sizing a slice, to account for the row's results."""
_GAP_BYTES_MAX = 512
"""The largest gap between two lines that are still copied as one byte range."""
_RANGE_ROWS_MIN = 32
"""The minimum average number of lines per byte range; below it, lines are gathered.

Copying one byte range costs about as much as gathering this many lines.
"""
_NAMES_FIRST = 1 << 10
"""The initial size of the name table; it grows if a slice needs more."""
_NAME_BYTES = 64
"""The average number of bytes reserved for each name in the name table."""
_CELL_BYTES = 24
"""The size of one extracted value's row number, name number and string view."""
_HASH_SEED = hash(__name__) % 2**32
"""The name table's hash seed.

It differs between processes, so that an attacker cannot precompute colliding keys.
"""

_END, _STRING, _NUMBER = range(3)
_NONE = 2**32 - 1

_ERROR_DETAILS = pl.Series(
    [
        None,  # no error
        None,  # NOT_JSON
        "expecting json object(6), but it is not",
        "Value looks like object, but can't find closing '}' symbol",
        "Value is array, but can't find closing ']' symbol",
        "Value is string, but can't find closing '\"' symbol",
        "Malformed JSON error",
        "Unknown value type",
        "Encountered an invalid escape sequence in a string",
        "unexpected '='",
        "unexpected '\"'",
        "unterminated quoted value",
        "invalid quoted value",
        "invalid key",
        None,  # NO_MATCH
    ]
)
"""Loki's messages, in the order of `enum error` in `fields.h`."""

NOT_JSON = 1
"""The error of `json_paths` for a line that does not even start like JSON."""


@dataclass(frozen=True, slots=True)
class Fields:
    """What a parser found in n lines.

    Attributes:
        cells: the values, in the order of the text.
        error: uint8[n], the kind of each line's error; 0 for none.
        error_at: uint32[n], the position of each error, if the parser reports one.
    """

    cells: Cells
    error: npt.NDArray[np.uint8]
    error_at: npt.NDArray[np.uint32] | None = None

    @classmethod
    def of_errors(cls, error: npt.NDArray[np.uint8]) -> Fields:
        none = np.zeros(0, np.uint32)
        return cls(Cells(len(error), (), none, none, none.reshape(0, 4), ()), error)

    @property
    def names(self) -> Sequence[str]:
        return self.cells.names

    @property
    def failed(self) -> Mask:
        """Which lines have an error; their fields before the error are kept."""
        failed: Mask = self.error != 0
        return failed

    def column(self, name: str) -> pl.Series:
        """Return the field's value in each line, null where it is missing."""
        return self.cells.column(name)

    def spread(self, rows: Mask) -> Fields:
        """Expand the result to all lines; `rows` is the mask of the parsed lines."""
        error, error_at = np.zeros(len(rows), np.uint8), np.zeros(len(rows), np.uint32)
        error[rows] = self.error
        if self.error_at is None:
            return Fields(self.cells.spread(rows), error)
        error_at[rows] = self.error_at
        return Fields(self.cells.spread(rows), error, error_at)

    def error_details(self) -> pl.Series:
        """Return Loki's message for each line, null if there is none."""
        details = _ERROR_DETAILS[pl.Series(self.error.astype(np.uint32))]
        if self.error_at is None:
            return details
        position = pl.Series(self.error_at).cast(pl.String)
        return "logfmt syntax error at pos " + position + " : " + details


class _Options(NamedTuple):
    """The options of `struct extraction`, in its order."""

    adds_names: bool = False
    stops_early: bool = False
    last_wins: bool = False
    is_strict: bool = False
    keeps_empty: bool = False
    has_marks: bool = False


def json_fields(
    lines: Lines,
    names: Sequence[str] | None = None,
    *,
    stops_early: bool = False,
    objects_of: Sequence[str] = (),
) -> Fields:
    """Return the scalars of JSON objects; nested keys are joined with `_`.

    If a line has two values with the same name, the first is used.

    Args:
        names: the distinct label names to extract; None for all.
        stops_early: stop parsing a line once all `names` are found; later errors are
            missed.
        objects_of: if given, a nested object is read only if its name is a prefix of
            one of these names. Errors in other objects are missed.
    """
    options = _Options(adds_names=names is None, stops_early=stops_early)
    return _extract("json_fields", lines, names or (), options, [*objects_of])


def json_paths(lines: Lines, paths: dict[str, Path]) -> Fields:
    """Return the value at each path, under the path's name.

    Strings are decoded, null is "", and anything else is its JSON.
    """
    steps: list[str | int | None] = []
    for before, path in pairwise([(), *paths.values()]):
        shared = sum(takewhile(bool, map(eq, before, path, strict=False)))
        steps += shared, *path, None
    return _extract("json_paths", lines, [*paths], _Options(), steps)


def packed_fields(lines: Lines, names: Sequence[str] | None = None) -> Fields:
    """Return the string fields of valid JSON objects that have an `_entry` key.

    The value of `_entry` is returned under the name ENTRY.
    """
    options = _Options(adds_names=names is None, last_wins=True)
    return _extract("packed_fields", lines, [ENTRY, *(names or ())], options)


def logfmt_fields(
    lines: Lines,
    names: Sequence[str] | None = None,
    *,
    strict: bool = False,
    keep_empty: bool = False,
) -> Fields:
    """Return the first value of each key, under its label name.

    Args:
        names: the distinct label names to extract; None for all.
        strict: a malformed pair is an error and stops the parsing of its line;
            otherwise the pair is skipped.
        keep_empty: also return empty values, and keys without a value.
    """
    options = _Options(
        adds_names=names is None,
        stops_early=names is not None and not strict,
        is_strict=strict,
        keeps_empty=keep_empty,
    )
    return _extract("logfmt_fields", lines, names or (), options)


def logfmt_keys(lines: Lines, names: Sequence[str], *, strict: bool) -> Fields:
    """Return the last value of each key, even an empty one, as `| logfmt key` does."""
    options = _Options(last_wins=True, is_strict=strict, keeps_empty=True)
    return _extract("logfmt_fields", lines, names, options)


def pattern_fields(
    lines: Lines, parts: Sequence[PatternPart], names: Sequence[str]
) -> Fields:
    """Return the captures that have these names.

    Without names, `failed` says which lines the pattern does not match as a whole.
    """
    numbers: dict[str | None, int] = {name: i for i, name in enumerate(names)}
    steps = [
        numbers.get(part.name, _NONE) if isinstance(part, Capture) else part
        for part in parts
    ]
    options = _Options(stops_early=bool(names))
    return _extract("pattern_fields", lines, names, options, steps)


def outlines_of(lines: Lines, parser: str, names: Sequence[str]) -> Fields:
    """Return a cell for each line: the line with only these fields.

    `failed` marks the lines that are unchanged instead; see `shaping.outlines`.
    """
    return _extract(f"{parser}_outlines", lines, names, _Options(), names)


def _extract(
    kernel: str,
    lines: Lines,
    names: Sequence[str],
    options: _Options,
    steps: Sequence[str | int | None] = (),
) -> Fields:
    """Run a kernel on one slice of the lines after the other.

    Raises: TemplatesTooLarge if names and values exceed the memory limit for labels.
    """
    if isinstance(lines, Shapes):
        lines = lines.texts
        options = options._replace(has_marks=True)
    extraction = _FieldCollector(kernel, names, options, steps)
    for lines_slice in _slices_of(lines):
        extraction.add(lines_slice)
    return extraction.fields()


class _LineSlice(NamedTuple):
    """Some lines, as views into the concatenation of `text`."""

    views: Views
    text: list[memoryview]

    @classmethod
    def of(cls, views: Views, buffers: Sequence[pa.Buffer]) -> _LineSlice:
        """Use the byte ranges of adjacent lines; gather scattered lines first."""
        is_long = views[:, 0] > INLINE_BYTES
        rows = slice(None) if is_long.all() else np.flatnonzero(is_long)
        size, _, buffer, start = views[rows].T
        if not len(size):
            return cls(views, [])
        end = start + size
        # If a line starts before the previous one ends, the unsigned difference wraps
        # around to a large gap, so a new byte range begins there too.
        breaks = (start[1:] - end[:-1] > _GAP_BYTES_MAX) | (buffer[1:] != buffer[:-1])
        edges = np.flatnonzero(np.concatenate([[True], breaks, [True]]))
        if len(edges) > 2 + len(size) // _RANGE_ROWS_MIN:
            lines = pa.Array.from_buffers(
                pa.string_view(), len(views), [None, pa.py_buffer(views), *buffers]
            )
            gathered = as_views(lines.cast(pa.large_string()))
            return cls(views_of(gathered), [memoryview(gathered.buffers()[2])])
        low, high = start[edges[:-1]], end[edges[1:] - 1]
        ranges = zip(
            buffer[edges[:-1]].tolist(), low.tolist(), high.tolist(), strict=True
        )
        shift = high - np.cumsum(high - low, dtype=np.uint32)
        moved = views.copy()
        moved[rows, 3] = start - shift.repeat(np.diff(edges))
        return cls(moved, [memoryview(buffers[i])[a:b] for i, a, b in ranges])


def _slices_of(lines: pl.Series | pa.Array) -> Iterator[_LineSlice]:
    """Yield the lines in at least one slice."""
    if not len(lines):
        yield _LineSlice(np.zeros((0, 4), np.uint32), [])
        return
    column = pl.Series(lines).rechunk().to_arrow(compat_level=AS_VIEWS)
    ends = np.cumsum(lengths_of(column) + _ROW_BYTES)
    cuts = ends.searchsorted(np.arange(SLICE_BYTES, ends[-1], SLICE_BYTES)).tolist()
    views, buffers = views_of(column), column.buffers()[2:]
    for start, end in pairwise(sorted({0, *cuts, len(column)})):
        yield _LineSlice.of(views[start:end], buffers)


def _encoded(steps: Sequence[str | int | None]) -> tuple[npt.NDArray[np.uint32], bytes]:
    """Encode steps for the kernel as an array of `struct step` and a text buffer.

    None is encoded as END, and a final END is appended.
    """
    encoded, text = [], bytearray()
    for step in (*steps, None):
        if step is None:
            encoded.append((_END, 0, 0))
        elif isinstance(step, str):
            string = step.encode(errors="surrogatepass")
            encoded.append((_STRING, len(text), len(string)))
            text += string
        else:
            encoded.append((_NUMBER, min(step, _NONE), 0))
    return np.array(encoded, np.uint32), bytes(text)


class _FieldCollector:
    """Collects a kernel's results over several slices, with one numbering of names."""

    def __init__(
        self,
        kernel: str,
        names: Sequence[str],
        options: _Options,
        steps: Sequence[str | int | None],
    ) -> None:
        self._kernel = kernel
        self._options = options
        self._steps = _encoded(steps)
        self._names = "".join(f"{name}\0" for name in names).encode()
        self._names_count = len(names)
        self._names_max = _NAMES_FIRST
        # How often a line's bytes may occur in the output, for sizing its buffer. Only
        # `json_paths` can output the same bytes in several values.
        self._copies = len(names) if kernel == "json_paths" else 1
        self._rows = 0
        self._columns: list[list[npt.NDArray[Any]]] = []
        self._buffers: list[pa.Buffer] = []

    def add(self, lines: _LineSlice) -> None:
        while True:
            names, row, name, views, values, error, error_at, totals = self._run(lines)
            cells, value_bytes, names_count, name_bytes, is_full = totals.tolist()
            if not is_full:
                break
            self._names_max *= 4
        self._names, self._names_count = names[:name_bytes].tobytes(), names_count
        found = row[:cells], name[:cells], views.reshape(-1, 4)[:cells], error, error_at
        self._columns.append([each.copy() for each in found])
        self._buffers.append(pa.py_buffer(values[:value_bytes].copy()))
        self._rows += len(lines.views)

    def _run(self, lines: _LineSlice) -> list[npt.NDArray[Any]]:
        rows, names_max = len(lines.views), self._names_max
        line_bytes = int(lines.views[:, 0].sum())
        name_bytes, value_bytes = names_max * _NAME_BYTES, line_bytes * self._copies
        cells = rows * self._names_count
        needed = name_bytes + value_bytes + _CELL_BYTES * cells
        if self._options.adds_names:
            # A field takes at least two bytes: a letter and a space. Output space that
            # is never written uses no memory.
            cells, needed = line_bytes // 2 + rows, name_bytes + value_bytes
        used = sum(buffer.size for buffer in self._buffers)
        check_labels(used + needed, lines=self._rows + rows)
        return run(
            self._kernel,
            *(lines.views.ravel(), rows, self._rows, lines.text),
            *(self._names, self._names_count, *self._steps, *self._options),
            *(names_max, name_bytes, _HASH_SEED, len(self._buffers)),
            Output(np.uint32, 2 * names_max),
            Output(np.uint32, 3 * names_max),
            Output(np.uint8, line_bytes),
            Output(np.uint8, name_bytes),
            *(Output(np.uint32, cells), Output(np.uint32, cells)),
            *(Output(np.uint32, 4 * cells), Output(np.uint8, value_bytes)),
            Output(np.uint8, rows),
            Output(np.uint32, rows if self._options.is_strict else 0),
            Output(np.uint32, 5),
        )[3:]

    def fields(self) -> Fields:
        columns = map(joined_arrays, zip(*self._columns, strict=True))
        row, name, views, error, error_at = columns
        names = self._names.decode().split("\0")[:-1]
        cells = Cells(self._rows, names, name, row, views, self._buffers)
        return Fields(cells, error, error_at if self._options.is_strict else None)
