"""Features of numbers: the lines in which one is unusually high or low.

Thresholds come from the baseline. A field is compared over all services and within
each, because services use one name for numbers of different scales. A number in a
message is compared with those at the same place of the same pattern. Access logs have
no levels, so the server errors among HTTP statuses count as high numbers.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from http import HTTPStatus

import numpy as np
import polars as pl

from loki_py.analysis.insights.conditions import Condition, Operator, raw_string
from loki_py.analysis.insights.fields import SampledField, quantiles_of
from loki_py.analysis.insights.message_numbers import (
    NUMBER,
    number_regex_of,
    numbers_in,
    title_of,
)
from loki_py.analysis.insights.reservoir import SERVICE
from loki_py.analysis.insights.sample import with_numbers
from loki_py.logql.exec.frame import Rows

HIGH_QUANTILES = [0.9, 0.99]
QUANTILE_VALUES_MIN = 20
"""The distinct values that the baseline needs for its quantiles to be thresholds."""

JUMP_FACTOR = 2
"""A number has jumped if it is beyond the baseline's 10th or 90th percentile by this
factor. The extremes would not do, because the jump may begin within the baseline."""

JUMP_BASELINE_ROWS_MIN = 10
JUMP_VALUES_MIN = 3
"""A number with fewer distinct values is a code or an identifier, not a measure."""

JUMPS_MAX = 100
CLOCK_CORRELATION_MIN = 0.9

_UNITS = {"number": "", "duration": "s", "bytes": "B"}
_CLIENT_ERROR_MAX = 499.0
_HTTP_STATUSES = [*map(float, HTTPStatus), _CLIENT_ERROR_MAX]
_BEFORE = pl.col("number").filter("is_baseline")

RISES_WITH_TIME = (
    pl.corr(_BEFORE.rank(), pl.col("timestamp_ns").filter("is_baseline").rank())
    .fill_nan(None)
    .fill_null(0)
    > CLOCK_CORRELATION_MIN
)
"""Whether the column `number` is a counter or a time in the baseline."""


@dataclass(frozen=True, slots=True)
class Outliers:
    """The `rows` beyond a threshold, among the `eligible` ones with the number."""

    conditions: tuple[Condition, ...]
    rows: Rows
    eligible: Rows


def outliers_of(
    lines: pl.DataFrame, fields: Mapping[str, SampledField]
) -> Iterator[Outliers]:
    """Yield the features of the numbers in fields and in messages."""
    numeric = [field for field in fields.values() if field.type in _UNITS]
    for field in numeric:
        yield from _high(field)
    if numeric:
        cells = pl.concat(field.numbers for field in numeric)
        cells = cells.with_columns(lines["service"][cells["row"]])
        for (name, service), test, *rows in _jumps(cells, "name", "service"):
            condition = Condition(name, *test, fields[name].parsers)
            yield Outliers((condition, Condition(SERVICE, "=", service)), *rows)
    words = with_numbers(numbers_in(lines["message"])).drop_nulls("number")
    words = words.hstack(lines["template", "is_baseline", "timestamp_ns"][words["row"]])
    for (template, word), test, *rows in _jumps(words, "template", "word"):
        parser = f"regexp {raw_string(number_regex_of(template, int(word)))}"
        title = title_of(template, int(word))
        yield Outliers((Condition(NUMBER, *test, (parser,), title, template),), *rows)


def _high(field: SampledField) -> Iterator[Outliers]:
    numbers = field.numbers
    before = numbers.filter("is_baseline")
    if before["number"].n_unique() < QUANTILE_VALUES_MIN:
        return
    quantiles, rows = quantiles_of(before, HIGH_QUANTILES), numbers["row"].to_numpy()
    for threshold in sorted({float(f"{each:.2g}") for each in quantiles}):
        operand = _printed(threshold, field.type)
        condition = Condition(field.name, ">", operand, field.parsers)
        is_high = numbers["number"].to_numpy() > threshold
        yield Outliers((condition,), rows[is_high], rows)


def _jumps(
    numbers: pl.DataFrame, *keys: str
) -> Iterator[tuple[list[str], tuple[Operator, str], Rows, Rows]]:
    """Yield key, comparison, outliers and all rows of each group that has outliers."""
    number = pl.col("number")
    top, bottom = _BEFORE.quantile(0.9), _BEFORE.quantile(0.1)
    high = pl.max_horizontal(top * JUMP_FACTOR, top / JUMP_FACTOR).round_sig_figs(2)
    low = pl.min_horizontal(bottom * JUMP_FACTOR, bottom / JUMP_FACTOR)
    is_status = number.is_in(_HTTP_STATUSES).all()
    high = pl.when(is_status).then(_CLIENT_ERROR_MAX).otherwise(high)
    keys = (*keys, "type")
    measures = numbers.filter(
        pl.col("is_baseline").sum().over(keys) >= JUMP_BASELINE_ROWS_MIN,
        (is_status | (number.n_unique() >= JUMP_VALUES_MIN)).over(keys),
    )
    thresholds = measures.group_by(keys).agg(
        high=high, low=low.round_sig_figs(2), is_clock=RISES_WITH_TIME
    )
    thresholds = thresholds.filter(~pl.col("is_clock"))
    measures = measures.join(thresholds, keys, maintain_order="left")
    tests: list[tuple[Operator, str, pl.Expr]] = [
        (">", "high", number > pl.col("high")),
        ("<", "low", number < pl.col("low")),
    ]
    for operator, column, is_beyond in tests:
        groups = measures.group_by(*keys, column, maintain_order=True).agg(
            count=(is_beyond & ~pl.col("is_baseline")).sum(),
            beyond=pl.col("row").filter(is_beyond),
            eligible="row",
        )
        groups = groups.filter(pl.col("count") > 1)
        groups = groups.sort("count", descending=True, maintain_order=True)
        for *key, kind, threshold, _, rows, eligible in groups[:JUMPS_MAX].iter_rows():
            test = operator, _printed(threshold, kind)
            yield key, test, np.array(rows), np.array(eligible)


def _printed(number: float, kind: str) -> str:
    return np.format_float_positional(float(f"{number:.3g}"), trim="-") + _UNITS[kind]
