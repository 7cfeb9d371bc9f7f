"""Rank and describe the findings between a selection and a baseline."""

import math
from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import numpy as np
import polars as pl

from loki_py.analysis.insights.candidates import Change, ChangeFinder
from loki_py.analysis.insights.conditions import Condition, filter_of
from loki_py.analysis.insights.evidence import Evidence
from loki_py.analysis.insights.features import Features, features_of
from loki_py.analysis.insights.findings import Finding, Grouping
from loki_py.analysis.insights.sample import Sample, example_of, services_by
from loki_py.logql.exec.frame import Mask, Rows, true_in

ERRORS_PER_TURN = 5
"""After the first finding of each category, this many errors precede each other one:
errors tend to be causes, and jumps their symptoms."""

ERROR_TEXT_FACTOR = 3
"""Multiplies the score of an error's text for the ranking. The line that ends each
failed request would otherwise outrank all of their causes."""

SERVICE_EXCESS_MIN, SERVICE_GROWTH_MIN = 0.1, 5
"""A finding lists a service that has this fraction of the largest excess, or this many
times its predicted lines. Others merely share the zone or the error's text."""

WEAKER_MAX = 5
RELATED_MAX = 5


def changes_of(
    selection: Sample, baseline: Sample, *, changes_max: int, now_ns: int
) -> list[dict[str, Any]]:
    """Return the significant findings, then a few weaker ones, in the API's format."""
    # Nothing is missing from the future, unless a sender's clock is ahead.
    known_ns = selection.lines["timestamp_ns"].to_numpy().max(initial=now_ns)
    selection = replace(selection, end_ns=min(selection.end_ns, int(known_ns) + 1))
    if not len(baseline.lines) or selection.end_ns <= selection.start_ns:
        return []
    features = features_of(selection, baseline)
    finder = ChangeFinder(features, Evidence(features, selection, baseline))
    changes, report = _distinct(finder.changes()), _Report(features)
    grown = [each for each in changes if each.category != "stopped"]
    stopped = [each for each in changes if each.category == "stopped"]
    ranked = _ranked(
        Grouping(features, grown).findings() + Grouping(features, stopped).findings()
    )
    significant = [each for each in ranked if each.cause.is_significant]
    listed = significant[:changes_max] + ranked[len(significant) :][:WEAKER_MAX]
    return [report.described(each) for each in listed]


def _distinct(changes: Iterable[Change]) -> list[Change]:
    """Sort the changes, and keep each value of a field only in its best scope."""

    def order(change: Change) -> tuple[object, ...]:
        # A silent service explains its patterns, even if they were steadier than it.
        is_silent = (change.category, change.kind) == ("stopped", "service")
        return change.tier, not is_silent, -change.score

    best: dict[object, Change] = {}
    for change in sorted(changes, key=order):
        first, *rest = change.conditions
        key: object = first
        if first.is_numeric:
            key = replace(first, operand=""), *rest
        elif change.kind == "service":
            key = first, change.category
        best.setdefault(key, change)
    return list(best.values())


def _ranked(findings: list[Finding]) -> list[Finding]:
    """Sort by tier. Within a tier the categories alternate, so none buries another."""
    places = Counter[object]()

    def order(finding: Finding) -> tuple[object, ...]:
        tier, category = finding.cause.tier, finding.cause.category
        per_turn = ERRORS_PER_TURN if category == "errors" else 1
        turn = math.ceil(places[tier, category] / per_turn)
        places[tier, category] += 1
        return tier, turn, category != "errors"

    return sorted(sorted(findings, key=_importance_of, reverse=True), key=order)


def _importance_of(finding: Finding) -> float:
    cause = finding.cause
    return cause.score * (ERROR_TEXT_FACTOR if cause.conditions[0].error else 1)


class _Report:
    """Describes findings in the API's format."""

    def __init__(self, features: Features) -> None:
        self._features = features
        self._is_baseline = true_in(features.lines["is_baseline"])
        self._weight = features.lines["weight"].to_numpy()
        self._totals = np.bincount(self._is_baseline, self._weight, 2).clip(min=1)
        self._has_exception = true_in(features.lines["has_exception"])

    def _with_exception(self, rows: Rows) -> Rows:
        """Return the rows that show the exception; all of a side that has none."""
        shows, side = self._has_exception[rows], self._is_baseline[rows]
        lacks = np.bincount(side, shows, 2) == 0
        return np.asarray(rows[shows | lacks[side.astype(np.intp)]])

    def _excess_by_service(self, change: Change, rows: Rows) -> pl.DataFrame:
        """Return the services that changed, weighted by the lines gained or lost."""
        lines = self._features.lines.select("service", "weight", "is_baseline")[rows]
        weight, is_baseline = pl.col("weight"), pl.col("is_baseline")
        if change.category == "stopped":
            return lines.filter(is_baseline)
        now = weight.filter(~is_baseline).sum()
        usual = weight.filter(is_baseline).sum() * change.ratio
        services = lines.group_by("service").agg(
            weight=now - usual, has_grown=now >= SERVICE_GROWTH_MIN * usual
        )
        is_large = weight >= SERVICE_EXCESS_MIN * weight.max()
        return services.filter(is_large | pl.col("has_grown"))

    def described(self, finding: Finding) -> dict[str, Any]:
        change = finding.cause
        (first, *within), rows = change.conditions, change.rows
        if first.is_exception:
            rows = self._with_exception(rows)  # the lines that the filter finds
        is_baseline = self._is_baseline[rows]
        counts = np.bincount(is_baseline, self._weight[rows], 2)
        share, baseline_share = (counts / self._totals).tolist()
        lines = self._features.lines[
            rows[is_baseline == (change.category == "stopped")]
        ]
        times_ns = self._features.lines["timestamp_ns"].to_numpy()[rows]
        sampled_field = self._features.fields.get(first.name)
        return {
            "category": change.category,
            "significant": change.is_significant,
            "kind": "pattern" if first.title else change.kind,
            **_named(first),
            "source": sampled_field.source if sampled_field else "",
            "within": _named(within[0]) if within else None,
            "lines": round(counts[0]),
            "expectedLines": round(float(counts[1]) * change.ratio, 1),
            "share": share,
            "baselineLines": round(counts[1]),
            "baselineShare": baseline_share,
            "ratio": share / baseline_share if baseline_share else None,
            "exact": change.is_exact,
            "lastSeen": str(times_ns.max()),
            "score": round(change.score, 1),
            "services": services_by(self._excess_by_service(change, rows), pl.lit(0))[
                0
            ],
            "example": example_of(_telling_first(lines, finding.is_own)),
            "filter": filter_of(*change.conditions),
            "exclude": filter_of(*change.conditions, negated=True),
            "related": [
                {**_named(each.conditions[0]), "filter": filter_of(*each.conditions)}
                for each in finding.related[:RELATED_MAX]
            ],
        }


def _telling_first(lines: pl.DataFrame, is_own: Mask) -> pl.DataFrame:
    """Sort the lines of other findings last; else exceptions first, and frames last."""
    is_shared = pl.Series(~is_own[lines["row"].to_numpy()])
    order = is_shared, ~pl.col("has_exception"), "is_mute"
    return lines.sort(order, maintain_order=True)


def _named(condition: Condition) -> dict[str, str]:
    return {
        "name": condition.title or condition.name,
        "operator": condition.operator,
        "value": condition.value,
    }
