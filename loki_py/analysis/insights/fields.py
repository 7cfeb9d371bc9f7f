"""The fields of a sample, with their most frequent values and their percentiles."""

from dataclasses import dataclass
from typing import Any

import numpy as np
import polars as pl

from loki_py.analysis.insights.conditions import Condition, filter_of, parser_stages
from loki_py.analysis.insights.sample import Sample
from loki_py.base.runtime.checkpoints import checkpoint

VALUE_CHARS_MAX = 2_000
"""The maximum length of a listed value; longer values are only counted."""

TYPE_SHARE_MIN = 0.9
"""A field is numeric if at least this share of its values are."""

_HAS_VALUE = ~pl.col("value").is_in(["-", "null", "None", "N/A"])
"""Placeholders, as in access logs, do not count for a field's type."""

PERCENTILES = {"min": 0.0, "p50": 0.5, "p90": 0.9, "p99": 0.99, "max": 1.0}


@dataclass(frozen=True, slots=True)
class SampledField:
    """A field, with its cells: its value in each sampled line that has the field.

    Attributes:
        source: `label`, `metadata` or `parsed`. If the field has several sources, the
            one that comes last in this list.
    """

    name: str
    source: str
    parsers: tuple[str, ...]
    type: str
    cells: pl.DataFrame

    @property
    def numbers(self) -> pl.DataFrame:
        """The cells that have a number of the field's type."""
        return self.cells.filter(type=self.type).drop_nulls("number")


def commonest_fields(cells: pl.DataFrame, count: int) -> list[SampledField]:
    """Return the `count` fields that occur in the most lines."""
    types = pl.col("type").filter(_HAS_VALUE)
    summary = (
        cells.group_by("name")
        .agg(
            pl.col("weight").sum().round(),
            pl.max("source"),
            pl.col("parser").unique().sort(),
            types.mode().min(),
            share=(types.unique_counts().max() / _HAS_VALUE.sum()).fill_null(0),
        )
        .sort("weight", "name", descending=[True, False])
        .head(count)
    )
    wanted = cells.join(summary, "name", "semi", maintain_order="left")
    by_name = wanted.partition_by("name", as_dict=True)
    return [
        SampledField(
            name,
            source,
            tuple(filter(None, parsers)),
            kind if share >= TYPE_SHARE_MIN else "string",
            by_name[name,],
        )
        for name, _, source, parsers, kind, share in summary.iter_rows()
    ]


def quantiles_of(numbers: pl.DataFrame, shares: list[float]) -> list[float]:
    """Return weighted quantiles of the column `number`, which must not be empty."""
    values, weights = numbers["number"].to_numpy(), numbers["weight"].to_numpy()
    found = np.quantile(values, shares, weights=weights, method="inverted_cdf")
    return [float(each) for each in found]


def top_values(
    sample: Sample, *, name: str, fields_max: int, values_max: int
) -> list[dict[str, Any]]:
    """Return the most common fields, or the named one, in the API's format."""
    cells = sample.cells.filter(name=name) if name else sample.cells
    fields = commonest_fields(cells, fields_max)
    return [_described(each, sample.total, values_max) for each in fields]


def _described(field: SampledField, total: float, values_max: int) -> dict[str, Any]:
    checkpoint()
    sums = field.cells.group_by("value").agg(pl.sum("weight"))
    listed = sums.filter(pl.col("value").str.len_chars() <= VALUE_CHARS_MAX)
    top = listed.sort("weight", "value", descending=[True, False]).head(values_max)
    values = []
    for value, lines in top.iter_rows():
        condition = Condition(field.name, "=", value, field.parsers)
        values.append(
            {
                "value": value,
                "lines": round(lines),
                "share": lines / total,
                "filter": filter_of(condition),
                "exclude": filter_of(condition, negated=True),
            }
        )
    numbers, percentiles = field.numbers, None
    if len(numbers) >= TYPE_SHARE_MIN * len(field.cells.filter(_HAS_VALUE)) > 0:
        found = quantiles_of(numbers, list(PERCENTILES.values()))
        percentiles = dict(zip(PERCENTILES, found, strict=True))
    return {
        "name": field.name,
        "source": field.source,
        "parsers": field.parsers,
        "stages": parser_stages(field.parsers),
        "type": field.type,
        "lines": round(sums["weight"].sum()),
        "distinct": len(sums),
        "percentiles": percentiles,
        "values": values,
    }
