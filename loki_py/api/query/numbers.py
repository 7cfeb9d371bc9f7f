"""Sample values and times as strings, formatted as in Loki's responses."""

from decimal import Decimal
from itertools import pairwise

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.base.kernels.sandbox import Output, run
from loki_py.base.time_units import NS_PER_MS
from loki_py.model.batch import buffers_of, value_bytes_of
from loki_py.model.results import Floats, Indices, Matrix
from loki_py.model.runs import run_starts

_NAMED = {"nan": "NaN", "inf": "+Inf", "-inf": "-Inf"}
_EXACT_MAX = 2.0**53
_SAMPLE_VALUES = 512

POINTS_AT_ONCE = 1 << 16
"""The approximate number of points that `response_json.c` prints per call.

A series is never split between calls.
"""

_POINT_BYTES_MAX = len(f',[-9223372036.854,"{2**53}"]')
_NO_STRINGS = pa.array([], pa.large_string())


def strings_of(values: Floats) -> list[str]:
    """Format each value with the fewest digits that round-trip, without an exponent.

    Source: Go's strconv.FormatFloat(v, 'f', -1, 64).
    """
    if len(values) == 0:
        return []
    column, at = distinct_strings_of(values)
    strings: list[str] = column.to_pylist()
    return strings if at is None else np.array(strings, object)[at].tolist()


def distinct_strings_of(values: Floats) -> tuple[pa.StringArray, Indices | None]:
    """Format each distinct value once; return the strings and each value's index.

    If few values repeat, return one string per value, and None instead of the indices.

    Args:
        values: must not be empty.
    """
    sample = values[:: max(len(values) // _SAMPLE_VALUES, 1)]
    if len(values) > _SAMPLE_VALUES and len(np.unique(sample)) < len(sample) // 2:
        # Compare bit patterns, so that 0 and -0 stay distinct.
        bits = pa.array(np.ascontiguousarray(values).view(np.int64)).dictionary_encode()
        distinct = bits.dictionary.to_numpy().view(np.float64)
        return _strings(distinct), bits.indices.to_numpy()
    return _strings(values), None


def _strings(values: Floats) -> pa.StringArray:
    with np.errstate(invalid="ignore"):
        whole = bool(np.all((np.abs(values) < _EXACT_MAX) & (values == values.round())))
    if whole and not np.any(np.signbit(values) & (values == 0)):
        return pa.array(values.astype(np.int64)).cast(pa.string())
    column = pa.array(values).cast(pa.string())
    needs_rewrite = pc.match_substring_regex(column, "[ein]").to_numpy(
        zero_copy_only=False
    )
    if not needs_rewrite.any():
        return column
    strings = column.to_pylist()
    for row in np.flatnonzero(needs_rewrite).tolist():
        text = strings[row]
        strings[row] = _NAMED.get(text) or format(Decimal(text), "f")
    return pa.array(strings, pa.string())


def text_of(value: float) -> str:
    """Format a single value as `strings_of` does."""
    return strings_of(np.array([value]))[0]


def seconds_of(timestamp_ns: Indices) -> list[int | float]:
    """Return unix seconds with millisecond precision; whole seconds are ints."""
    ms = timestamp_ns // NS_PER_MS
    if not np.any(ms % 1_000):
        whole: list[int | float] = (ms // 1_000).tolist()
        return whole
    return [m // 1_000 if m % 1_000 == 0 else m / 1_000 for m in ms.tolist()]


def points_of(matrix: Matrix) -> list[memoryview]:
    """Return the points of each series as JSON: `[time,"value"],[time,"value"]`."""
    times = msgspec.json.encode(seconds_of(matrix.timestamp_ns))[1:-1] + b","
    commas = np.flatnonzero(np.frombuffer(times, np.uint8) == ord(","))
    time_start = np.append(0, commas + 1).astype(np.uint32)
    cuts = run_starts(matrix.offsets[:-1] // POINTS_AT_ONCE)
    found = []
    for first, last in pairwise([*cuts.tolist(), len(matrix.labels)]):
        offsets = matrix.offsets[first : last + 1]
        own = slice(offsets[0], offsets[-1])
        code, strings = _coded(matrix.value[own])
        longest = int(value_bytes_of(strings).max(initial=0))
        printed, end = run(
            "print_points",
            *(last - first, np.diff(offsets), times, time_start),
            *(matrix.step[own].astype(np.uint32), code),
            *buffers_of(strings),
            Output(np.uint8, len(code) * (_POINT_BYTES_MAX + longest)),
            Output(np.uint32, last - first),
        )
        points = memoryview(printed[: end[-1]].tobytes())
        found += [points[a + 1 : b] for a, b in pairwise([0, *end.tolist()])]
    return found


def _coded(values: Floats) -> tuple[Indices, pa.LargeStringArray]:
    """Return an integer code for each value, and the strings that the codes refer to.

    If all values are non-negative integers, each value is its own code. Otherwise each
    code is `~index`, where `index` is the position of the value's string.
    """
    with np.errstate(invalid="ignore"):
        is_count = (
            (np.rint(values) == values) & (values < _EXACT_MAX) & ~np.signbit(values)
        )
    if is_count.all():
        return values.astype(np.int64), _NO_STRINGS
    strings, at = distinct_strings_of(values)
    number = np.arange(len(values)) if at is None else at.astype(np.int64)
    return ~number, strings.cast(pa.large_string())
