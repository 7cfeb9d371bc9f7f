"""The most frequent patterns of a query's lines."""

from typing import Any

import numpy as np
import polars as pl

from loki_py.analysis.insights.conditions import Condition, filter_of
from loki_py.analysis.insights.key_patterns import key_patterns_of
from loki_py.analysis.insights.sample import services_by
from loki_py.analysis.patterns.counts import Counts, whole_counts
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.querier.plan.sampling import INTERVALS


def top_patterns(counts: Counts, *, patterns_max: int) -> dict[str, Any]:
    """Return the patterns of counted keys with the most lines, in the API's format."""
    weights = counts.lines.group_by("id").agg(pl.sum("weight"))
    keys = counts.messages.join(weights, "id").sort(-pl.col("weight"), "text")
    patterns = key_patterns_of(keys["text"], keys["weight"])
    keys = keys.with_columns(template=patterns.templates)
    totals = keys.group_by("template").agg(
        pl.sum("weight"),
        pl.col("example").sort_by("first_ns", "example").drop_nulls().first(),
        pl.min("first_ns"),
        pl.max("last_ns"),
    )
    top = totals.sort(-pl.col("weight"), "template").head(patterns_max)
    shown = keys.join(top, "template", "semi").select("id", "template")
    lines = counts.lines.join(shown, "id")
    lines_of = lines.partition_by("template", as_dict=True)
    services, total = services_by(lines, pl.col("template")), counts.total
    return {
        "lines": round(total),
        "sampleLines": counts.rows_masked,
        "sampled": not counts.is_exact,
        "distinct": len(totals),
        "patterns": [
            {
                **_described(
                    patterns.condition_of(template), lines_of[template,], example
                ),
                "share": weight / total,
                "services": services[template],
                "firstSeen": str(first_ns),
                "lastSeen": str(last_ns),
            }
            for template, weight, example, first_ns, last_ns in top.iter_rows()
        ],
    }


def with_examples(counts: Counts, sample: Counts) -> Counts:
    """Return the counts, with the examples that they lack and a sample has."""
    examples = sample.messages.select("id", "example")
    return counts._replace(messages=counts.messages.update(examples, "id"))


def _described(
    condition: Condition, lines: pl.DataFrame, example: str | None
) -> dict[str, Any]:
    checkpoint()
    steps, weights = lines["step"].to_numpy(), lines["weight"].to_numpy()
    counts = whole_counts(np.bincount(steps, weights, INTERVALS))
    levels = lines["level"].unique()
    return {
        "pattern": condition.value,
        "lines": int(counts.sum()),
        "level": levels[0] if len(levels) == 1 else "",
        "example": condition.value if example is None else example,
        "counts": counts.tolist(),
        "filter": filter_of(condition),
        "exclude": filter_of(condition, negated=True),
    }
