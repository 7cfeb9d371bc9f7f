"""Convert columns of label values to numbers, durations and sizes.

Common formats are converted a column at a time. Each remaining distinct string is
parsed once by the exact parsers in `logql.literals`.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass

import numpy as np
import polars as pl

from loki_py.base.encoding.string_views import views_of
from loki_py.base.kernels.sandbox import Output, run
from loki_py.logql.exec.frame import AS_VIEWS, Mask, present_in, true_in
from loki_py.logql.literals import (
    NS_PER,
    SIZE_UNITS,
    TextInvalid,
    parse_float,
    parse_go_duration,
    parse_size,
)
from loki_py.model.labels import quote
from loki_py.model.results import Floats

_BETWEEN_DIGITS = re.compile(r"(?<=[0-9])_(?=[0-9])")
_NUMBER_CHARS = "0123456789.+-eE"
_NS_PER_UNIT = {unit: float(size) for unit, size in NS_PER.items()}


def _spelled(units: Mapping[str, int]) -> dict[str, float]:
    """Return the units in lower, upper and mixed case."""
    plain = {unit: size for unit, size in units.items() if unit}
    upper = {unit.upper(): size for unit, size in plain.items()}
    mixed = {f"{u[0].upper()}{u[1:-1]}B": s for u, s in plain.items() if u[-1] == "b"}
    spelled = {"": 1, **plain, **upper, **mixed}
    return {unit: float(size) for unit, size in spelled.items()}


_SPELLED_SIZES = _spelled(SIZE_UNITS)
_SIZE_MAX = 2.0**64
_DURATION_MAX = 2.0**43
"""The limit, in nanoseconds, for converting durations with float arithmetic.

Longer durations need more digits than a float has, and use the exact parser.
"""

_RELATIVE_TOLERANCE = 1e-15
"""The relative error that float arithmetic may leave in a duration (number * unit).

A duration this close to a whole nanosecond is rounded to it; others are rounded down.
"""


@dataclass(frozen=True, slots=True)
class Converted:
    """A column of strings as numbers.

    Attributes:
        values: float64[n]; meaningless where bad or missing.
        bad: a mask of the strings that are not numbers.
        details: the error message of each bad row; null elsewhere.
    """

    values: Floats
    bad: Mask
    details: pl.Series | None


def floats_of(strings: pl.Series) -> Converted:
    """Return Go's strconv.ParseFloat of each string."""
    values, plain = scaled_numbers(strings, {"": 1.0})
    longer = ~plain & present_in(strings)
    if longer.any():
        rest = strings.filter(pl.Series(longer))
        numbers = rest.cast(pl.Float64, strict=False)
        is_plain = (rest.str.strip_chars(_NUMBER_CHARS) == "") & numbers.is_finite()
        values[longer] = numbers.to_numpy()
        plain[longer] = true_in(is_plain)
    return _converted(strings, values, plain, parse_value)


def parse_value(text: str) -> float:
    """Parse a label value as a number; `_` is allowed between digits.

    Raises: TextInvalid.
    """
    plain = _BETWEEN_DIGITS.sub("", text) if "_" in text else text
    try:
        return parse_float(plain)
    except TextInvalid as error:
        raise TextInvalid(str(error).replace(quote(plain), quote(text))) from None


def durations_ns_of(strings: pl.Series) -> Converted:
    """Return Go's time.ParseDuration of each string, in nanoseconds."""
    values, plain = scaled_numbers(strings, _NS_PER_UNIT)
    plain &= values < _DURATION_MAX
    whole = np.rint(values)
    is_whole = np.abs(values - whole) <= _RELATIVE_TOLERANCE * values
    values = np.where(is_whole, whole, np.floor(values))
    return _converted(strings, values, plain, parse_go_duration)


def sizes_of(strings: pl.Series) -> Converted:
    """Parse each string as a size in bytes: `5KB`, `1.5 MiB`, `42`."""
    values, plain = scaled_numbers(strings, _SPELLED_SIZES)
    plain &= values < _SIZE_MAX
    return _converted(strings, np.floor(values), plain, parse_size)


def scaled_numbers(
    strings: pl.Series, units: Mapping[str, float]
) -> tuple[Floats, Mask]:
    """Parse strings such as `5ms` with `units.c`, as the number times the unit.

    Return the values, and a mask of the strings that the kernel could parse.
    """
    column = strings.rechunk().to_arrow(compat_level=AS_VIEWS)
    names = np.array([unit.encode() for unit in units], "S8").view(np.uint64)
    (values,) = run(
        "scale_numbers",
        *(len(column), views_of(column).ravel()),
        *(len(units), names, np.array([*units.values()], np.float64)),
        Output(np.float64, len(column)),
    )
    return values.copy(), ~np.isnan(values) & present_in(strings)


def _converted(
    strings: pl.Series, values: Floats, plain: Mask, parse: Callable[[str], float]
) -> Converted:
    """Keep `values` where `plain` is set; convert the other strings with `parse`."""
    bad = np.zeros(len(strings), dtype=np.bool_)
    left = ~plain & present_in(strings)
    if not left.any():
        return Converted(values, bad, None)
    rest = strings.filter(pl.Series(left)).to_arrow().dictionary_encode()
    code = rest.indices.to_numpy()
    numbers, messages = zip(
        *(_parsed(text, parse) for text in rest.dictionary.to_pylist()), strict=True
    )
    values = values.copy()
    values[left] = np.array(numbers)[code]
    bad[left] = np.array([message is not None for message in messages])[code]
    if not bad.any():
        return Converted(values, bad, None)
    which = np.zeros(len(strings), np.uint32)
    which[left] = code + 1
    details = pl.Series([None, *messages], dtype=pl.String)[pl.Series(which)]
    return Converted(values, bad, details)


def _parsed(text: str, parse: Callable[[str], float]) -> tuple[float, str | None]:
    """Return the number, or NaN and the error message."""
    try:
        return float(parse(text)), None
    except TextInvalid as error:
        return np.nan, str(error)
