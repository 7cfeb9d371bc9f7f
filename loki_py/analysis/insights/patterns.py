"""The most frequent patterns of a sample."""

from typing import Any

import numpy as np
import polars as pl

from loki_py.analysis.insights.conditions import Condition, filter_of
from loki_py.analysis.insights.error_texts import error_patterns_of
from loki_py.analysis.insights.sample import Sample, example_of, services_of
from loki_py.analysis.insights.templates import messages_of, templates_of
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.exec.frame import Rows

INTERVALS = 20
"""A pattern's lines are counted in this many equal parts of the range."""


def top_patterns(sample: Sample, *, patterns_max: int) -> list[dict[str, Any]]:
    """Return the patterns with the most lines, in the API's format."""
    messages = messages_of(sample.lines["line"])
    lines = sample.lines.with_columns(message=messages, template=templates_of(messages))
    errors = error_patterns_of(lines, sample.cells)
    lines = lines.with_columns(template=errors.keys.fill_null(lines["template"]))
    sums = lines.group_by("template").agg(pl.sum("weight"))
    top = sums.sort("weight", "template", descending=[True, False]).head(patterns_max)
    return [
        _described(
            sample,
            errors.exclusive_condition_of(template),
            lines.filter(template=template),
        )
        for template in top["template"]
    ]


def intervals_of(lines: pl.DataFrame, start_ns: int, end_ns: int) -> Rows:
    """Return in which of a range's `INTERVALS` each line is."""
    after_ns = lines["timestamp_ns"].to_numpy().astype(np.float64) - start_ns
    interval = after_ns * INTERVALS / max(end_ns - start_ns, 1)
    return interval.astype(np.int64).clip(0, INTERVALS - 1)


def _described(
    sample: Sample, condition: Condition, lines: pl.DataFrame
) -> dict[str, Any]:
    checkpoint()
    weights = lines["weight"].to_numpy()
    interval = intervals_of(lines, sample.start_ns, sample.end_ns)
    levels = lines["level"].unique()
    return {
        "pattern": condition.value,
        "lines": round(weights.sum()),
        "share": float(weights.sum()) / sample.total,
        "level": levels[0] if len(levels) == 1 else "",
        "services": services_of(lines),
        "example": example_of(lines),
        "counts": [round(each) for each in np.bincount(interval, weights, INTERVALS)],
        "filter": filter_of(condition),
        "exclude": filter_of(condition, negated=True),
    }
