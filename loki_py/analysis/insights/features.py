"""The features that can explain a change: field values, high numbers and patterns.

Times, counters and identifiers differ between any two ranges, and so are left out.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

import numpy as np
import polars as pl

from loki_py.analysis.insights.conditions import Condition, Operator
from loki_py.analysis.insights.fields import (
    VALUE_CHARS_MAX,
    SampledField,
    commonest_fields,
    quantiles_of,
)
from loki_py.analysis.insights.templates import masked, messages_of, templates_of
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.exec.frame import Rows

FIELDS_MAX = 300
THRESHOLD_QUANTILES = [0.9, 0.99]
"""A number is high if it is above one of these quantiles of the baseline."""

MANY_VALUES = 20
"""The number of distinct values that a field needs to be treated as a numeric measure
or as an identifier."""

CLOCK_CORRELATION_MIN = 0.9
IDENTIFIER_SHARE_MAX = 0.2
"""A value of an identifier field is a feature only if it occurs in more than this share
of the lines that have the field."""

_IS_TIME = r"^.{0,17}(?:\d{4}[-/]\d\d[-/]\d\d|\d\d:\d\d:\d\d).{0,30}$"
_UNITS = {"number": "", "duration": "s", "bytes": "B"}


@dataclass(frozen=True, slots=True)
class Features:
    """Which lines have which feature.

    Attributes:
        table: `name`, `operator` and `operand` of each feature.
        feature, row: parallel arrays, with one element for each feature of each line.
    """

    table: pl.DataFrame
    feature: Rows
    row: Rows
    fields: Mapping[str, SampledField]

    def condition(self, feature: int) -> Condition:
        name, operator, operand = self.table.row(feature)
        parsers = self.fields[name].parsers if name else ()
        return Condition(name, operator, operand, parsers)

    def rows_with(self, feature: int) -> Rows:
        start, end = np.searchsorted(self.feature, [feature, feature + 1])
        return self.row[start:end]


def features_of(lines: pl.DataFrame, cells: pl.DataFrame) -> Features:
    """Return the features of two samples; their cells have a column `is_baseline`."""
    fields = commonest_fields(cells, FIELDS_MAX)
    templates = templates_of(messages_of(lines["line"]))
    pairs = [_pairs("", "|>", templates, lines["row"])]
    for field in fields:
        checkpoint()
        if not _is_clock(field, lines["timestamp_ns"]):
            pairs += [*_values(field), *_texts(field), *_high_numbers(field)]
    keys = ["name", "operator", "operand"]
    grouped = pl.concat(pairs).group_by(keys, maintain_order=True).agg("row")
    # Most features occur in only one line, and so are never significant.
    grouped = grouped.filter(pl.col("row").list.len() > 1)
    flat = grouped.select("row", feature=pl.int_range(pl.len())).explode("row")
    return Features(
        grouped.select(keys),
        flat["feature"].to_numpy(),
        flat["row"].to_numpy(),
        {field.name: field for field in fields},
    )


def _pairs(
    name: str, operator: Operator, operand: pl.Series | str, row: pl.Series
) -> pl.DataFrame:
    return row.to_frame("row").with_columns(
        name=pl.lit(name), operator=pl.lit(operator), operand=pl.lit(operand)
    )


def _is_clock(field: SampledField, timestamp_ns: pl.Series) -> bool:
    """Return whether a field holds timestamps, or numbers that rise over time."""
    if field.type == "string":
        is_time = field.cells["value"].str.contains(_IS_TIME)
        return 2 * int(is_time.sum()) > len(is_time)
    before = field.cells.filter("is_baseline")
    ranks = before.select(
        value=pl.coalesce("number", pl.col("value").cast(pl.Float64, strict=False)),
        time=timestamp_ns[before["row"]],
    )
    correlation = ranks.select(pl.corr("value", "time", method="spearman")).item()
    return bool(correlation is not None and correlation > CLOCK_CORRELATION_MIN)


def _values(field: SampledField) -> Iterator[pl.DataFrame]:
    """Yield the field's values as features.

    If most values are absent from the baseline, the field holds identifiers, and only
    its dominant values are yielded.
    """
    cells = field.cells.filter(pl.col("value").str.len_chars() <= VALUE_CHARS_MAX)
    now = cells.filter(~pl.col("is_baseline"))
    new = now.join(cells.filter("is_baseline"), "value", "anti")["value"]
    is_identifier = 2 * len(new) > len(now) and new.n_unique() >= MANY_VALUES
    if is_identifier and field.source != "label":
        cells = cells.filter(pl.len().over("value") > IDENTIFIER_SHARE_MAX * len(now))
    yield _pairs(field.name, "=", cells["value"], cells["row"])


def _texts(field: SampledField) -> Iterator[pl.DataFrame]:
    """Yield features for a field that holds sentences, such as error messages.

    Each feature is a template: a sentence in which words with digits are wildcards.
    """
    cells = field.cells.filter(pl.col("value").str.contains(" ", literal=True))
    if len(cells):
        cells = cells.with_columns(template=masked(cells["value"]))
        cells = cells.filter(pl.col("value").n_unique().over("template") > 1)
        yield _pairs(field.name, "|>", cells["template"], cells["row"])


def _high_numbers(field: SampledField) -> Iterator[pl.DataFrame]:
    if field.type not in _UNITS:
        return
    numbers = field.numbers
    before = numbers.filter("is_baseline")
    if before["number"].n_unique() < MANY_VALUES:
        return
    quantiles = quantiles_of(before, THRESHOLD_QUANTILES)
    for threshold in sorted({float(f"{each:.2g}") for each in quantiles}):
        operand = np.format_float_positional(threshold, trim="-") + _UNITS[field.type]
        high = numbers.filter(pl.col("number") > threshold)
        yield _pairs(field.name, ">", operand, high["row"])
