"""The most frequent patterns of a sample."""

from typing import Any

import numpy as np
import polars as pl

from loki_py.analysis.insights.conditions import Condition, filter_of
from loki_py.analysis.insights.error_texts import error_patterns_of
from loki_py.analysis.insights.sample import Sample, example_of, services_by
from loki_py.analysis.patterns.counts import NO_COUNTS, whole_counts
from loki_py.analysis.patterns.messages import masked, messages_of
from loki_py.analysis.patterns.templates import grouped
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.exec.frame import Rows
from loki_py.querier.plan.sampling import INTERVALS


def top_patterns(sample: Sample, *, patterns_max: int) -> list[dict[str, Any]]:
    """Return the patterns with the most lines, in the API's format."""
    messages = messages_of(sample.lines["line"])
    counted = (sample.counts or NO_COUNTS).unframed
    templates = grouped(pl.concat([masked(messages), counted["masked"]]))
    lines = sample.lines.with_columns(
        message=messages,
        template=templates[: len(messages)],
        step=intervals_of(sample.lines, sample.start_ns, sample.end_ns),
    )
    errors = error_patterns_of(lines, sample.cells)
    lines = lines.with_columns(error=errors.keys)
    if sample.counts and sample.is_sampled:
        counted = counted.select("id", template=templates[len(messages) :])
        lines = _with_counts(lines, sample.counts.lines.join(counted, "id"))
    lines = lines.with_columns(template=pl.coalesce("error", "template"))
    sums = lines.group_by("template").agg(pl.sum("weight"))
    top = sums.sort("weight", "template", descending=[True, False]).head(patterns_max)
    shown = lines.join(top, "template", "semi", maintain_order="left")
    lines_of = shown.partition_by("template", as_dict=True)
    services = services_by(shown, pl.col("template"))
    condition_of = errors.exclusive_condition_of
    return [
        _described(sample, condition_of(each), lines_of[each,], services[each])
        for each in top["template"]
    ]


def intervals_of(lines: pl.DataFrame, start_ns: int, end_ns: int) -> Rows:
    """Return in which of a range's `INTERVALS` each line is."""
    after_ns = lines["timestamp_ns"].to_numpy().astype(np.float64) - start_ns
    interval = after_ns * INTERVALS / max(end_ns - start_ns, 1)
    return interval.astype(np.int64).clip(0, INTERVALS - 1)


def _with_counts(lines: pl.DataFrame, counts: pl.DataFrame) -> pl.DataFrame:
    """Replace sampled lines by the counts of their templates.

    Only the sample shows errors. So the lines of a template with errors are retained,
    with weights that add up to its count.
    """
    weight = pl.col("weight")
    totals = counts.group_by("template").agg(total=weight.sum())
    lines = lines.join(totals, "template", "left", maintain_order="left")
    is_needed = pl.col("error").is_not_null() | pl.col("total").is_null()
    factor = (pl.col("total") / weight.sum().over("template")).fill_null(1)
    retained = lines.filter(is_needed.any().over("template"))
    examples = lines.group_by("template").agg(pl.first("line"))
    counts = counts.join(retained, "template", "anti").join(
        examples, "template", "left"
    )
    return pl.concat([retained.with_columns(weight * factor), counts], how="diagonal")


def _described(
    sample: Sample, condition: Condition, lines: pl.DataFrame, services: list[str]
) -> dict[str, Any]:
    checkpoint()
    weights = lines["weight"].to_numpy()
    counts = whole_counts(np.bincount(lines["step"].to_numpy(), weights, INTERVALS))
    levels = lines["level"].unique()
    return {
        "pattern": condition.value,
        "lines": int(counts.sum()),
        "share": float(weights.sum()) / sample.total,
        "level": levels[0] if len(levels) == 1 else "",
        "services": services,
        "example": example_of(lines["line"].fill_null(condition.value).to_frame()),
        "counts": counts.tolist(),
        "filter": filter_of(condition),
        "exclude": filter_of(condition, negated=True),
    }
