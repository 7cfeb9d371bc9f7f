"""What a stage declares in order to run on shapes, and how its doubts are resolved."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.exec.frame import Frame, Mask
from loki_py.model.batch import (
    Rows,
    array_of,
    bytes_of,
    null_mask_of,
    numbers_of,
    total_bytes_of,
    value_bytes_of,
)
from loki_py.shapes.alphabets import MARK
from loki_py.shapes.texts import EVERY_CLASS, NEEDS_VALUES, Doubts, Shapes

type Errors = npt.NDArray[np.uint8]

FILLS_MAX = 3
"""How often values are filled in for one stage. They can raise doubts about others."""

FILLED_SHARE = 1 / 2
"""Lines are read instead if the filled texts exceed this share of one for each row."""

FILLED_BYTES_MIN = 64 << 10
FILLED_BYTES_MAX = 8 << 20

TRIAL_BYTES_MIN = 1 << 20
TRIAL_ROWS = 32
UNKNOWN_SHARE_MAX = 0.9
"""With this many bytes of texts, a stage is first tried on a few rows."""


class Reading(NamedTuple):
    """A stage's result for each text. It holds for all lines of a text without doubts.

    Attributes:
        error: a parser's kind of error, or 1 if a line filter rejects the text; else 0.
        columns: the fields. A mark in a field stands for the value of its variable.
    """

    doubts: Doubts
    error: Errors
    columns: Mapping[str, pa.LargeStringArray] = {}


type Read = Callable[[Shapes, Sequence[str]], Reading]
"""Runs a stage on shapes, for some of the names of its rule."""


class ShapeRule(NamedTuple):
    """How a stage that reads lines does without them.

    Attributes:
        names: the fields that the query may need.
        apply: does to a frame what the stage would, given each row's fields and error.
    """

    read: Read
    names: Sequence[str] = ()
    apply: Callable[[Frame, Mapping[str, pl.Series], Errors], None] = lambda *_: None


def _read_nothing(shapes: Shapes, _: Sequence[str]) -> Reading:
    none = np.zeros(len(shapes.texts), np.bool_)
    return Reading(shapes.doubting(none), none.view(np.uint8))


DOES_NOTHING = ShapeRule(_read_nothing)


class Outcome(NamedTuple):
    """A stage's result for each row; meaningless where it is unknown."""

    is_unknown: Mask
    error: Errors
    columns: Mapping[str, pa.DictionaryArray]


def outcome_of(read: Read, shapes: Shapes, names: Sequence[str] = ()) -> Outcome:
    """Run a stage on shapes, unless a trial shows that it would decide few rows.

    Raises: Undecodable.
    """
    count = len(shapes.row)
    if total_bytes_of(shapes.texts) >= TRIAL_BYTES_MIN and count > TRIAL_ROWS:
        some = shapes.take(np.arange(TRIAL_ROWS) * count // TRIAL_ROWS)
        if _lacks_values(some, read(some, names)).mean() > UNKNOWN_SHARE_MAX:
            return Outcome(np.ones(count, np.bool_), np.zeros(count, np.uint8), {})
    return _resolved(read, shapes, names)


def _lacks_values(shapes: Shapes, reading: Reading) -> Mask:
    """Mark the rows whose result depends on a variable that is not stored."""
    doubts = reading.doubts
    for cells in filter(has_marks, reading.columns.values()):
        doubts |= shapes.with_texts(cells).doubts_with(EVERY_CLASS)
    return doubts.is_unknown.take(shapes.code)


def _resolved(read: Read, shapes: Shapes, names: Sequence[str]) -> Outcome:
    """Run a stage, again and again with the stored values that it doubts filled in."""
    reading = read(shapes, names)
    is_unknown = reading.doubts.is_unknown
    for _ in range(FILLS_MAX):
        if not _needs_values(shapes, reading.doubts):
            break
        checkpoint()
        rest = shapes.emptied(is_unknown)
        all_bytes = value_bytes_of(rest.texts).take(rest.code).sum()
        bytes_max = min(FILLED_SHARE * all_bytes + FILLED_BYTES_MIN, FILLED_BYTES_MAX)
        filled = rest.filled(reading.doubts.matters, bytes_max=int(bytes_max))
        if filled is None:
            break
        shapes, source = filled
        reading = read(shapes, names)
        is_unknown = is_unknown.take(source) | reading.doubts.is_unknown
    is_unknown = is_unknown | (reading.doubts.verdict > 0)
    columns = {}
    for name, cells in reading.columns.items():
        columns[name], lacks_values = _column_of(shapes.with_texts(cells))
        is_unknown |= lacks_values
    return Outcome(
        is_unknown.take(shapes.code), reading.error.take(shapes.code), columns
    )


def _needs_values(shapes: Shapes, doubts: Doubts) -> bool:
    texts = doubts.verdict == NEEDS_VALUES
    return bool(texts.any() and shapes.is_used[texts].any())


def has_marks(texts: pa.LargeStringArray) -> bool:
    return bool((bytes_of(texts) == MARK).any())


def _column_of(cells: Shapes) -> tuple[pa.DictionaryArray, Mask]:
    """Return each row's value of a field, and the texts for which that is unknown."""
    texts = cells.texts
    code = cells.code
    if not has_marks(texts):
        return _spread(texts, code), np.zeros(len(texts), np.bool_)
    doubts = cells.doubts_with(EVERY_CLASS)
    filled = None
    if _needs_values(cells, doubts):
        known = cells.emptied(doubts.is_unknown)
        filled = known.filled(doubts.matters, bytes_max=FILLED_BYTES_MAX)
    if filled is None:
        return _spread(texts, code), doubts.verdict > 0
    cells, source = filled
    values = cells.texts
    if texts.null_count:
        values = pc.if_else(pa.array(null_mask_of(texts).take(source)), None, values)
    return _spread(values, cells.code), doubts.is_unknown


def _spread(values: pa.Array, code: Rows) -> pa.DictionaryArray:
    coded = values.dictionary_encode(null_encoding="encode")
    indices = array_of(pa.int32(), numbers_of(coded.indices, np.int32).take(code))
    return pa.DictionaryArray.from_arrays(indices, coded.dictionary, safe=False)
