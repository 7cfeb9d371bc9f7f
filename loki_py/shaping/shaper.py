"""Choose how much of a service's lines is masked.

The less is masked, the more queries the shapes can decide. So each of these is tried
only if the one before leaves too many shapes:

1. numbers and ids;
2. also the text that has many values, such as paths and names;
3. also the text that has a few values;
4. outlines.
"""

from collections.abc import Iterator
from contextlib import suppress

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.errors import RequestRejected
from loki_py.logql.stages.fields import logfmt_fields
from loki_py.model.batch import Rows, bytes_of, total_bytes_of
from loki_py.shapes.masked import (
    EVERY_NAME,
    NO_SHAPE,
    Detail,
    MaskedLines,
    Outline,
    name_bits_of,
)
from loki_py.shaping.columns import stored_values_of
from loki_py.shaping.masking import NO_KEYS, Limits, Masking, masking_of, variety_of
from loki_py.shaping.outlines import outlined

VARIETY_BITS = (2, 0.2)
"""In steps 2 and 3, text is masked if its entropy is above this many bits."""

SHAPES_SHARE = 1 / 8
SHAPE_BYTES_SHARE = 1 / 3
"""The most shapes and their size, relative to the lines. More would save little."""

FEW_SHAPES = 128
FEW_SHAPE_BYTES = 32 << 10
"""This much is allowed besides: it costs a query less than one row group."""

COLUMN_RATIO = 1.5
"""A column is given up once its distinct values are this many times the budget."""

NAMES_MAX = 4_096
"""With more names in logfmt pairs, the shapes get no filters of names."""


def masked_lines_of(lines: pa.LargeStringArray, budget_bytes: int) -> MaskedLines:
    """Return the shapes of the lines; a `chunks.pack.shape_writer.Shaper`.

    Args:
        budget_bytes: how large the shapes and values should be after compression.
    """
    limits = Limits(
        int(SHAPES_SHARE * len(lines)) + FEW_SHAPES,
        int(SHAPE_BYTES_SHARE * total_bytes_of(lines)) + FEW_SHAPE_BYTES,
        int(COLUMN_RATIO * budget_bytes),
    )
    with suppress(RequestRejected):  # the fields need more memory than a query may use
        for outline, source, keys in _attempts(lines):
            checkpoint()
            masking = masking_of(source, keys, limits)
            left_bytes = budget_bytes - _compressed_bytes_of(masking) if masking else -1
            if masking is None or left_bytes < 0:
                continue
            detail = Detail.FIELDS if outline or len(keys) else Detail.WORDS
            return MaskedLines(
                detail,
                outline,
                masking.texts,
                _logfmt_names_of(lines, masking, detail),
                masking.code,
                masking.column,
                masking.columns["alphabet"],
                *stored_values_of(
                    masking, budget_bytes=budget_bytes, left_bytes=left_bytes
                ),
            )
    return MaskedLines.without_shapes(len(lines))


def _attempts(
    lines: pa.LargeStringArray,
) -> Iterator[tuple[Outline | None, pa.LargeStringArray, Rows]]:
    """Yield what to mask, and the keys of its text variables."""
    yield None, lines, NO_KEYS
    keys, bits = variety_of(lines)
    tried = NO_KEYS
    for bits_min in VARIETY_BITS:
        if len(chosen := keys[bits > bits_min]) > len(tried):
            yield None, lines, chosen
            tried = chosen
    for outline, outlines in outlined(lines):
        keys, bits = variety_of(outlines)
        yield outline, outlines, keys[bits > VARIETY_BITS[-1]]


def _compressed_bytes_of(masking: Masking) -> int:
    return len(pa.compress(bytes_of(masking.texts), codec="zstd"))


def _logfmt_names_of(
    lines: pa.LargeStringArray, masking: Masking, detail: Detail
) -> npt.NDArray[np.uint64]:
    """Return each shape's filter of names; masked numbers alone hide no pair."""
    cells = logfmt_fields(lines).cells if detail is Detail.FIELDS else None
    if cells is None or len(cells.names) > NAMES_MAX:
        return np.full(len(masking.texts), EVERY_NAME, np.uint64)
    bits = np.array([*map(name_bits_of, cells.names)], np.uint64)
    filters = np.zeros(len(masking.texts) + 1, np.uint64)
    np.bitwise_or.at(filters, masking.code[cells.row] - NO_SHAPE, bits[cells.name])
    return filters[1:]
