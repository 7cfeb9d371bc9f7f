"""Group the changes between a selection and a baseline into findings, and rank them.

One fault changes many features: a service, its pods, a status and a message. The
*excess* of a change is how many lines it has beyond the prediction; that of a stop is
its lines in the baseline. Changes that share their excess are one finding.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import polars as pl

from loki_py.analysis.insights.candidates import Change, ChangeFinder
from loki_py.analysis.insights.conditions import Condition, filter_of
from loki_py.analysis.insights.evidence import Evidence
from loki_py.analysis.insights.features import Features, features_of
from loki_py.analysis.insights.sample import Sample, example_of, services_of
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.exec.frame import Mask, Rows, true_in
from loki_py.model.results import Floats

OVERLAP_MIN = 0.8
"""A change is explained by others if they have this share of its excess."""

MORE_AFFECTED_MIN = 2
"""A pod or a route is named instead of its service if it is this many times as affected
as the rest of the service."""

FINDINGS_MAX = 200
WEAKER_MAX = 5
RELATED_MAX = 5


@dataclass(slots=True)
class _Finding:
    """Changes with the `same` excess, and the patterns that are `parts` of it.

    `mask` and `excess` are those of the first change, without the tracebacks that are
    findings of their own.
    """

    mask: Mask
    excess: float
    same: list[Change]
    parts: list[Change] = field(default_factory=list)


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
    ranked = _ranked(
        report.findings(each for each in changes if each.category != "stopped")
        + report.findings(each for each in changes if each.category == "stopped")
    )
    significant = [each for each in ranked if each[0].is_significant]
    listed = significant[:changes_max] + ranked[len(significant) :][:WEAKER_MAX]
    return [report.described(*each) for each in listed]


def _tier(change: Change) -> tuple[bool, int]:
    """Order faults, then what a deployment also causes, then the mix of traffic."""
    tier = {"new": 1, "shift": 2}.get(change.category, 0)
    if change.category == "stopped" and change.kind == "field":
        tier = 1
    return not change.is_significant, tier


def _distinct(changes: Iterable[Change]) -> list[Change]:
    """Sort the changes, and keep each value of a field only in its best scope."""

    def order(change: Change) -> tuple[object, ...]:
        # A silent service explains its patterns, even if they were steadier than it.
        is_silent = (change.category, change.kind) == ("stopped", "service")
        return _tier(change), not is_silent, -change.score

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


def _ranked(findings: list[list[Change]]) -> list[list[Change]]:
    """Sort by tier. Within a tier the categories alternate, so none buries another."""
    places = Counter[object]()

    def order(finding: list[Change]) -> tuple[object, ...]:
        tier, category = _tier(finding[0]), finding[0].category
        places[tier, category] += 1
        return tier, places[tier, category], category != "errors"

    return sorted(sorted(findings, key=lambda each: -each[0].score), key=order)


class _Report:
    """Groups and describes changes."""

    def __init__(self, features: Features) -> None:
        self._features = features
        self._is_baseline = true_in(features.lines["is_baseline"])
        self._weight = features.lines["weight"].to_numpy()
        self._totals = np.bincount(self._is_baseline, self._weight, 2).clip(min=1)
        self._exceptions = set(features.lines["exception"].drop_nulls())
        self._has_exception = true_in(features.lines["has_exception"])

    def findings(self, changes: Iterable[Change]) -> list[list[Change]]:
        """Return the changes of each finding, the likeliest cause first."""
        findings: list[_Finding] = []
        covered, in_tracebacks = np.zeros((2, len(self._weight)), np.bool_)
        # Several exceptions of one service are not a single finding.
        for change in sorted(
            changes, key=lambda c: (_tier(c), not self._is_exception(c))
        ):
            checkpoint()
            rows, excess = change.rows, self._excess_of(change)
            needed = OVERLAP_MIN * excess.sum()
            if findings and excess @ covered[rows] >= needed:
                common = [excess @ each.mask[rows] for each in findings]
                nearest = findings[np.argmax(common)]
                if max(common) >= max(needed, OVERLAP_MIN * nearest.excess):
                    nearest.same.append(change)
                elif change.kind == "pattern":
                    nearest.parts.append(change)
            elif len(findings) < FINDINGS_MAX:
                mask, is_own = np.zeros_like(covered), ~in_tracebacks[rows]
                mask[rows[is_own]] = covered[rows] = True
                in_tracebacks[rows] |= self._is_exception(change)
                findings.append(_Finding(mask, excess[is_own].sum(), [change]))
        return [self._in_order(each) for each in findings]

    def _in_order(self, finding: _Finding) -> list[Change]:
        first, *related = *self._cause_first(finding.same), *finding.parts
        return [
            first,
            *sorted(
                related,
                key=lambda each: (
                    not self._is_exception(each),
                    not self._is_unseen(each),
                ),
            ),
        ]

    def _excess_of(self, change: Change) -> Floats:
        """Return what each row of a change adds to its excess."""
        before, now = (1.0, 0) if change.category == "stopped" else (-change.ratio, 1)
        factor = np.where(self._is_baseline[change.rows], before, now)
        return np.asarray(factor * self._weight[change.rows])

    def _cause_first(self, same: list[Change]) -> list[Change]:
        """Put the likeliest cause first, and give it the finding's top score.

        An exception, or something that the baseline never had, says what is wrong.
        Otherwise, the most affected feature says where: `pod=…` among the errors is a
        cause, while `status=503` on the same lines is only a symptom.
        """
        first = best = same[0]
        rivals = [each for each in same if _tier(each) == _tier(best)]
        unseen = [each for each in rivals if self._is_unseen(each)]
        located = [each for each in rivals if each.affected]
        if exceptions := [*filter(self._is_exception, rivals)]:
            first = exceptions[0]
        elif unseen:
            first = min(unseen, key=lambda each: each.kind != "pattern")
        elif located:
            first = self._most_affected(located)
        elif best.conditions[0].title:
            first = min(rivals, key=lambda each: bool(each.conditions[0].title))
        rest = (each for each in same if each is not first)
        return [replace(first, score=best.score), *rest]

    def _most_affected(self, located: list[Change]) -> Change:
        def order(change: Change) -> tuple[float, int]:
            # On the same lines, a pod says more than a cluster: it has more values.
            cells = self._features.fields[change.conditions[0].name].cells
            return change.affected, cells["value"].n_unique()

        part = max(located, key=order)
        service = next((each for each in located if each.kind == "service"), part)
        own, whole = (
            self._weight[each.rows] @ ~self._is_baseline[each.rows]
            for each in (part, service)
        )
        rest = whole / service.affected - own / part.affected
        stands_out = MORE_AFFECTED_MIN * max(whole - own, 1) < part.affected * rest
        return part if stands_out else service

    def _is_exception(self, change: Change) -> bool:
        return change.conditions[0].operand in self._exceptions

    def _is_unseen(self, change: Change) -> bool:
        """Return whether a change is a value or a pattern that the baseline lacks."""
        is_plain = not (change.affected or change.conditions[0].is_numeric)
        return is_plain and not self._is_baseline[change.rows].any()

    def _with_exception(self, rows: Rows) -> Rows:
        """Return the rows that show the exception; all of a side that has none."""
        shows, side = self._has_exception[rows], self._is_baseline[rows]
        lacks = np.bincount(side, shows, 2) == 0
        return np.asarray(rows[shows | lacks[side.astype(np.intp)]])

    def described(self, change: Change, *related: Change) -> dict[str, Any]:
        (first, *within), rows = change.conditions, change.rows
        if self._is_exception(change):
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
            "services": services_of(lines),
            "example": example_of(_telling_first(lines)),
            "filter": filter_of(*change.conditions),
            "exclude": filter_of(*change.conditions, negated=True),
            "related": [
                {**_named(each.conditions[0]), "filter": filter_of(*each.conditions)}
                for each in related[:RELATED_MAX]
            ],
        }


def _telling_first(lines: pl.DataFrame) -> pl.DataFrame:
    """Sort exceptions before other lines, and those before the frames of tracebacks."""
    return lines.sort(~pl.col("has_exception"), "is_mute", maintain_order=True)


def _named(condition: Condition) -> dict[str, str]:
    return {
        "name": condition.title or condition.name,
        "operator": condition.operator,
        "value": condition.value,
    }
