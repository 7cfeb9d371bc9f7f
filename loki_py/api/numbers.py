"""Sample values and times as the text that Loki's answers have."""

from collections.abc import Sequence
from decimal import Decimal

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.model.batch import offsets_of
from loki_py.model.results import Floats, Indices, Matrix

_NAMED = {"nan": "NaN", "inf": "+Inf", "-inf": "-Inf"}
_EXACT_MAX = 2.0**53
_SAMPLE_VALUES = 512
_TEXT = pa.large_string()

FEW_POINTS = 500
"""Up to this many points are encoded one by one, which is faster than calling Arrow."""


def texts_of(values: Floats) -> list[str]:
    """Return each value with as few digits as identify it, without an exponent.

    Source: Go's strconv.FormatFloat(v, 'f', -1, 64).
    """
    if len(values) == 0:
        return []
    column, at = distinct_texts_of(values)
    texts: list[str] = column.to_pylist()
    return texts if at is None else np.array(texts, object)[at].tolist()


def distinct_texts_of(values: Floats) -> "tuple[pa.StringArray, Indices | None]":
    """Return distinct texts, and for each value the position of its text.

    If few values are equal, return a text for each value, and None.

    Args:
        values: one or more.
    """
    sample = values[:: max(len(values) // _SAMPLE_VALUES, 1)]
    if len(values) > _SAMPLE_VALUES and len(np.unique(sample)) < len(sample) // 2:
        # By bits, so that 0 and -0 stay two.
        bits = pa.array(np.ascontiguousarray(values).view(np.int64)).dictionary_encode()
        distinct = bits.dictionary.to_numpy().view(np.float64)
        return _texts(distinct), bits.indices.to_numpy()
    return _texts(values), None


def _texts(values: Floats) -> "pa.StringArray":
    with np.errstate(invalid="ignore"):
        whole = bool(np.all((np.abs(values) < _EXACT_MAX) & (values == values.round())))
    if whole and not np.any(np.signbit(values) & (values == 0)):
        return pa.array(values.astype(np.int64)).cast(pa.string())
    column = pa.array(values).cast(pa.string())
    odd = pc.match_substring_regex(column, "[ein]").to_numpy(zero_copy_only=False)
    if not odd.any():
        return column
    texts = column.to_pylist()
    for row in np.flatnonzero(odd).tolist():
        text = texts[row]
        texts[row] = _NAMED.get(text) or format(Decimal(text), "f")
    return pa.array(texts, pa.string())


def text_of(value: float) -> str:
    """Return one value as `texts_of` does."""
    return texts_of(np.array([value]))[0]


def seconds_of(timestamp_ns: Indices) -> list[int | float]:
    """Return unix seconds with millisecond fractions, whole ones as integers."""
    ms = timestamp_ns // 1_000_000
    if not np.any(ms % 1_000):
        whole: list[int | float] = (ms // 1_000).tolist()
        return whole
    return [m // 1_000 if m % 1_000 == 0 else m / 1_000 for m in ms.tolist()]


def points_of(matrix: Matrix) -> Sequence[bytes | memoryview]:
    """Return the points of each series as JSON: `[time,"value"],[time,"value"]`."""
    if matrix.values.size <= FEW_POINTS:
        return _few_points_of(matrix)
    return _many_points_of(matrix)


def _few_points_of(matrix: Matrix) -> list[bytes]:
    times = np.array(seconds_of(matrix.timestamp_ns), object)
    texts = iter(texts_of(matrix.values[matrix.present]))
    return [
        msgspec.json.encode(list(zip(times[row].tolist(), texts, strict=False)))[1:-1]
        for row in matrix.present
    ]


def _many_points_of(matrix: Matrix) -> Sequence[memoryview]:
    """Return the same; each distinct time and value is printed once."""
    present = matrix.present
    is_whole = bool(present.all())
    values = matrix.values.ravel() if is_whole else matrix.values[present]
    if not len(values):
        return [memoryview(b"")] * len(matrix.labels)
    times = msgspec.json.encode(seconds_of(matrix.timestamp_ns))[1:-1].split(b",")
    before = _joined("[", pa.array(times, _TEXT), ',"')
    texts, at = distinct_texts_of(values)
    after = _joined("", texts.cast(_TEXT), '"],')
    order = np.empty((len(values), 2), np.int64)
    order[:, 0] = (
        np.tile(np.arange(len(times)), len(present))
        if is_whole
        else np.nonzero(present)[1]
    )
    order[:, 1] = len(times) + (np.arange(len(values)) if at is None else at)
    chain = pa.concat_arrays([before, after]).take(pa.array(order.ravel()))
    ends = offsets_of(chain)[2 * np.cumsum(present.sum(axis=1))].tolist()
    points = memoryview(chain.buffers()[2])
    # Without the comma after the last point.
    return [
        points[start : max(end - 1, start)]
        for start, end in zip([0, *ends], ends, strict=False)
    ]


def _joined(left: str, texts: "pa.LargeStringArray", right: str) -> "pa.Array":
    scalars = (pa.scalar(text, _TEXT) for text in (left, right, ""))
    before, after, between = scalars
    return pc.binary_join_element_wise(before, texts, after, between)
