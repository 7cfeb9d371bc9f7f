"""The features that can explain a change: field values, numbers and patterns.

Times, counters and identifiers differ between any two ranges, and so are left out. So
are levels, because errors are compared for each service.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import polars as pl

from loki_py.analysis.insights.conditions import Condition, Operator
from loki_py.analysis.insights.fields import (
    VALUE_CHARS_MAX,
    SampledField,
    commonest_fields,
)
from loki_py.analysis.insights.key_patterns import KeyPatterns, key_patterns_of
from loki_py.analysis.insights.numbers import RISES_WITH_TIME, Outliers, outliers_of
from loki_py.analysis.insights.sample import Sample
from loki_py.analysis.insights.tracebacks import tracebacks_in
from loki_py.analysis.patterns.grouping import templates_of
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.exec.frame import Mask, Rows, true_in
from loki_py.logql.messages.keys import ERROR_MARK
from loki_py.logql.messages.masking import masked, messages_of
from loki_py.model.levels import ERROR_LEVELS

FIELDS_MAX = 300

IDENTIFIER_VALUES_MIN = 20
"""The number of new or short-lived values that a field needs to be an identifier."""

SHORT_LIVED_SHARE = 0.1
"""A value is short-lived if its lines are within this share of the field's time."""

IDENTIFIER_SHARE_MAX = 0.5
"""A value of an identifier field is a feature only if it occurs in more than this share
of the lines that have the field."""

_IS_TIME = r"^.{0,17}(?:\d{4}[-/]\d\d[-/]\d\d|\d\d:\d\d:\d\d).{0,30}$"
_IS_LEVEL = pl.col("name").str.contains("(?i)level|lvl|severity")
_IS_ERROR_OR_UNKNOWN = pl.col("value").str.contains(f"^unknown$|^(?:{ERROR_LEVELS})")


@dataclass(frozen=True, slots=True)
class Features:
    """Which lines have which feature.

    Attributes:
        lines: those of the selection, then those of the baseline, with the additional
            columns `is_baseline`, `message`, `template`, `error` (its template in
            `errors`) and those of `tracebacks_in`.
        table: `name`, `operator` and `operand` of each value and pattern.
        outliers: the features of numbers, which are numbered after those of `table`.
        feature, row: parallel arrays, with one element for each feature of each line.
    """

    lines: pl.DataFrame
    table: pl.DataFrame
    outliers: Sequence[Outliers]
    feature: Rows
    row: Rows
    fields: Mapping[str, SampledField]
    errors: KeyPatterns

    def __len__(self) -> int:
        return len(self.table) + len(self.outliers)

    def conditions(self, feature: int) -> tuple[Condition, ...]:
        if feature >= len(self.table):
            return self.outliers[feature - len(self.table)].conditions
        name, operator, operand = self.table.row(feature)
        if not name and ERROR_MARK in operand:
            return (self.errors.condition_of(operand),)
        if not name:
            return (Condition(name, operator, operand),)
        return (Condition(name, operator, operand, self.fields[name].parsers),)

    def rows_with(self, feature: int) -> Rows:
        start, end = np.searchsorted(self.feature, [feature, feature + 1])
        return self.row[start:end]

    def named(self, *names: str) -> Mask:
        """Return a mask of the values of some fields, or for "" of the patterns."""
        is_named = true_in(self.table["name"].is_in(names))
        return np.pad(is_named, (0, len(self.outliers)))


def features_of(selection: Sample, baseline: Sample) -> Features:
    """Return the features of the lines of both samples."""
    count = len(selection.lines)
    shifted = pl.col("row") + count
    lines = pl.concat([selection.lines, baseline.lines.with_columns(shifted)])
    lines = lines.with_columns(is_baseline=pl.col("row") >= count)
    lines, patterns = _with_patterns(lines)
    cells = pl.concat([selection.cells, baseline.cells.with_columns(shifted)])
    cells = cells.hstack(lines["is_baseline", "timestamp_ns"][cells["row"]])
    errors = key_patterns_of(lines["key"], lines["weight"])
    # A traceback is already named after its exception.
    has_error = pl.col("exception").is_null() & pl.col("key").str.contains(ERROR_MARK)
    lines = lines.with_columns(error=pl.when(has_error).then(errors.templates))
    patterns = patterns.vstack(lines.select("row", template="error").drop_nulls())
    fields, pairs = {}, [_pairs("", "|>", patterns["template"], patterns["row"])]
    for field in commonest_fields(
        cells.filter(~(_IS_LEVEL & _IS_ERROR_OR_UNKNOWN)), FIELDS_MAX
    ):
        checkpoint()
        if not _is_clock(field):
            fields[field.name] = field
            pairs += [*_values(field), *_texts(field)]
    keys = ["name", "operator", "operand"]
    grouped = pl.concat(pairs).group_by(keys, maintain_order=True).agg("row")
    # Most features occur in only one line, and so are never significant.
    grouped = grouped.filter(pl.col("row").list.len() > 1)
    outliers = list(outliers_of(lines, fields))
    more = [each.rows for each in outliers]
    sizes = np.array([*grouped["row"].list.len(), *map(len, more)], np.int64)
    feature = np.repeat(np.arange(len(sizes)), sizes)
    row = np.concatenate([grouped["row"].explode().to_numpy(), *more])
    return Features(lines, grouped.select(keys), outliers, feature, row, fields, errors)


def _with_patterns(lines: pl.DataFrame) -> tuple[pl.DataFrame, pl.DataFrame]:
    """Return the lines with their messages, and the `row`s of each `template`.

    All lines of a traceback have the template of its exception. Those that say
    something else have their own too.
    """
    messages = messages_of(lines["line"])
    lines = lines.with_columns(message=messages, template=templates_of(messages))
    lines = lines.hstack(tracebacks_in(lines))
    is_mute = pl.col("is_mute").mean().over("template") > 0.5
    own = lines.filter(~is_mute).select("row", "template")
    traced = lines.select("row", template="exception").drop_nulls()
    lines = lines.with_columns(
        template=pl.coalesce("exception", "template"),
        # The numbers of frames are no measurements.
        message=pl.when(pl.col("exception").is_null())
        .then("message")
        .otherwise(pl.lit("")),
    )
    return lines, pl.concat([own, traced])


def _pairs(
    name: str, operator: Operator, operand: pl.Series | str, row: pl.Series
) -> pl.DataFrame:
    return row.to_frame("row").with_columns(
        name=pl.lit(name), operator=pl.lit(operator), operand=pl.lit(operand)
    )


def _is_clock(field: SampledField) -> bool:
    """Return whether a field holds timestamps, or numbers that rise over time."""
    if field.type == "string":
        is_time = field.cells["value"].str.contains(_IS_TIME)
        return 2 * int(is_time.sum()) > len(is_time)
    number = pl.coalesce("number", pl.col("value").cast(pl.Float64, strict=False))
    return bool(field.cells.with_columns(number).select(RISES_WITH_TIME).item())


def _values(field: SampledField) -> Iterator[pl.DataFrame]:
    """Yield the field's values as features.

    If most values are new or short-lived, the field holds identifiers, and only its
    dominant values are yielded.
    """
    cells = field.cells.filter(pl.col("value").str.len_chars() <= VALUE_CHARS_MAX)
    now = cells.filter(~pl.col("is_baseline"))
    new = now.join(cells.filter("is_baseline"), "value", "anti")["value"]
    span = pl.max("timestamp_ns") - pl.min("timestamp_ns")
    brief = cells.filter(span.over("value") < SHORT_LIVED_SHARE * span)["value"]
    is_identifier = any(
        2 * len(values) > len(whole) and values.n_unique() >= IDENTIFIER_VALUES_MIN
        for values, whole in ((new, now), (brief, cells))
    )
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
