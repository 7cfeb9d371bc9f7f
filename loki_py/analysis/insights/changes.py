"""Rank the features that are more common in a selected range than in a baseline.

The score is the G statistic of a feature's counts in the two samples, summed over the
strata (error lines and other lines). A pod that fails, or a route that is slow, may log
as many lines as before. So features are also scored within subsets of the lines, called
*scopes*: the error lines, and the lines in which a numeric field is unusually high.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import polars as pl

from loki_py.analysis.insights.conditions import Condition, filter_of
from loki_py.analysis.insights.features import features_of
from loki_py.analysis.insights.reservoir import ERROR_LEVELS, LEVEL, STRATA
from loki_py.analysis.insights.sample import SERVICE, Sample, example_of, services_of
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.exec.frame import Mask, Rows, true_in
from loki_py.model.results import Floats

SCORE_MIN = 20.0
"""The minimum score of a change; about one feature in 250,000 exceeds it by chance."""

RATIO_MIN = 1.5
SCOPED_DISCOUNT = 1.2
"""The divisor of scores that are computed within a scope, such as the error lines.

If a feature scores equally well over all lines, that simpler explanation wins.
"""

SCOPE_ROWS_MIN = 20
"""The minimum number of sampled baseline lines that must meet a scope's condition, such
as `duration > 2s`. With fewer, the scope is compared with all baseline lines that have
the condition's field (here `duration`)."""

OVERLAP_MIN = 0.8
"""Features whose lines overlap at least this much (Jaccard index) are one change."""

NUMERIC_SCOPES_MAX = 8
CANDIDATES_MAX = 200
RELATED_MAX = 5

_SELECTION, _BASELINE = 0, 1


@dataclass(frozen=True, slots=True)
class _Subset:
    """A scope: `mask` marks lines that meet a condition, `eligible` those that could.

    A line could meet the condition if it has the condition's field.
    """

    condition: Condition
    mask: Mask
    eligible: Mask


@dataclass(frozen=True, slots=True)
class _Change:
    """A feature that stands out, and its rows in both samples.

    Attributes:
        affected: the share of the feature's lines in the selection that meet the
            scope's condition, such as the share of one pod's lines that are errors.
            Lines without the condition's field are not counted.
    """

    score: float
    condition: Condition
    within: Condition | None
    rows: Rows
    affected: float = 0.0

    @property
    def conditions(self) -> tuple[Condition, ...]:
        return (self.condition, self.within) if self.within else (self.condition,)


def changes_of(
    selection: Sample, baseline: Sample, *, changes_max: int
) -> list[dict[str, Any]]:
    """Return the changes in the API's format, the best explanation first."""
    if not (len(selection.lines) and len(baseline.lines)):
        return []
    comparison = _Comparison(selection, baseline)
    groups = comparison.grouped(comparison.ranked())
    return [comparison.described(*group) for group in groups[:changes_max]]


class _Comparison:
    """Compares two samples in one table, with the selection's lines first."""

    def __init__(self, selection: Sample, baseline: Sample) -> None:
        self._selected = len(selection.lines)
        shifted = (pl.col("row") + self._selected).alias("row")
        self._lines = pl.concat([selection.lines, baseline.lines.with_columns(shifted)])
        cells = pl.concat([selection.cells, baseline.cells.with_columns(shifted)])
        cells = cells.with_columns(is_baseline=pl.col("row") >= self._selected)
        self._features = features_of(self._lines, cells)
        self._side = (np.arange(len(self._lines)) >= self._selected).astype(np.int64)
        self._weight = self._lines["weight"].to_numpy()
        self._weights = np.array([selection.weights, baseline.weights])
        self._totals = np.array([selection.total, baseline.total])

    def ranked(self) -> list[_Change]:
        """Return the features that stand out, each only once, in its best scope."""
        plain = list(self._changes(None))
        best: dict[tuple[str, str, str], _Change] = {}
        scoped = (
            each for scope in self._scopes(plain) for each in self._changes(scope)
        )
        for change in sorted((*plain, *scoped), key=lambda each: -each.score):
            each = change.condition
            operand = "" if each.operator == ">" else each.operand
            best.setdefault((each.name, each.operator, operand), change)
        return list(best.values())[:CANDIDATES_MAX]

    def _scopes(self, plain: list[_Change]) -> Iterator[_Subset]:
        errors = Condition(LEVEL, "=~", "|".join(ERROR_LEVELS))
        is_error = true_in(self._lines["level"].is_in(ERROR_LEVELS))
        yield _Subset(errors, is_error, np.ones_like(is_error))
        high = [each for each in plain if each.condition.operator == ">"]
        for change in high[:NUMERIC_SCOPES_MAX]:
            having = (
                self._features.fields[change.condition.name].cells["row"].to_numpy()
            )
            yield _Subset(change.condition, self._mask(change.rows), self._mask(having))

    def _mask(self, rows: Rows) -> Mask:
        mask = np.zeros(len(self._lines), np.bool_)
        mask[rows] = True
        return mask

    def _changes(self, scope: _Subset | None) -> Iterator[_Change]:
        """Yield the features that stand out, the highest score first."""
        checkpoint()
        counts = self._counts(scope.mask if scope else None)
        shares = (counts * self._weights).sum(axis=2) / self._totals
        score = _g_of(counts, self._totals[:, None] / self._weights)
        stands_out = shares[:, _SELECTION] >= RATIO_MIN * shares[:, _BASELINE]
        if scope:
            stands_out &= self._is_typical_of(scope)
        found = np.flatnonzero(stands_out & (score >= SCORE_MIN))
        for feature in found[(-score[found]).argsort(stable=True)][:CANDIDATES_MAX]:
            condition = self._features.condition(int(feature))
            rows = self._features.rows_with(int(feature))
            if scope is None:
                yield _Change(float(score[feature]), condition, None, rows)
            elif condition.name not in {"", scope.condition.name}:
                eligible = self._lines_in(rows[scope.eligible[rows]])[_SELECTION]
                rows = rows[scope.mask[rows]]
                affected = float(self._lines_in(rows)[_SELECTION] / eligible)
                discounted = float(score[feature]) / SCOPED_DISCOUNT
                yield _Change(discounted, condition, scope.condition, rows, affected)

    def _counts(self, mask: Mask | None) -> Rows:
        """Count sampled lines by feature, side (selection or baseline) and stratum."""
        features, strata = self._features, len(STRATA)
        group = self._side * strata + self._lines["stratum"].to_numpy()
        cell = features.feature * 2 * strata + group[features.row]
        if mask is not None:
            cell = cell[mask[features.row]]
        counts = np.bincount(cell, minlength=len(features.table) * 2 * strata)
        return counts.reshape(-1, 2, strata)

    def _is_typical_of(self, scope: _Subset) -> Mask:
        """Return a mask of the features whose share of the scope's lines has grown."""
        is_known = scope.mask[self._selected :].sum() >= SCOPE_ROWS_MIN
        now = self._shares(scope.mask)[:, _SELECTION]
        usual = self._shares(scope.mask if is_known else scope.eligible)[:, _BASELINE]
        return now >= RATIO_MIN * usual

    def _shares(self, mask: Mask) -> Floats:
        """Return each feature's share of the masked lines, in each of the samples."""
        lines = (self._counts(mask) * self._weights).sum(axis=2)
        return np.asarray(lines / self._lines_in(np.flatnonzero(mask)).clip(min=1))

    def _lines_in(self, rows: Rows) -> Floats:
        """Return how many selection lines and baseline lines the rows represent."""
        return np.bincount(self._side[rows], self._weight[rows], 2).astype(np.float64)

    def grouped(self, ranked: list[_Change]) -> list[list[_Change]]:
        """Group the changes that cover nearly the same lines, in order of rank."""
        groups: list[tuple[Mask, int, list[_Change]]] = []
        for change in ranked:
            checkpoint()
            rows = change.rows[change.rows < self._selected]
            for mask, count, members in groups:
                common = np.count_nonzero(mask[rows])
                if common >= OVERLAP_MIN * (count + len(rows) - common):
                    members.append(change)
                    break
            else:
                groups.append((self._mask(rows), len(rows), [change]))
        return [self._cause_first(members) for _, _, members in groups]

    def _cause_first(self, members: list[_Change]) -> list[_Change]:
        """Put the likeliest cause first in a group, and give it the group's top score.

        That is the change with the highest `affected`. For example, `pod=…` among the
        errors says where the fault is, while `status=503` on the same lines is only a
        symptom. But if the top-ranked feature is absent from the baseline, it stays
        first.
        """
        best = members[0]
        is_new = best.rows.max() < self._selected
        first = best if is_new else max(members, key=lambda each: each.affected)
        rest = (each for each in members if each is not first)
        return [replace(first, score=best.score), *rest]

    def described(self, change: _Change, *related: _Change) -> dict[str, Any]:
        name = change.condition.name
        counts = self._lines_in(change.rows)
        share, baseline_share = (counts / self._totals).tolist()
        lines = self._lines[change.rows[change.rows < self._selected]]
        return {
            "kind": {"": "pattern", SERVICE: "service"}.get(name, "field"),
            **_named(change.condition),
            "source": self._features.fields[name].source if name else "",
            "within": change.within and _named(change.within),
            "lines": round(counts[_SELECTION]),
            "share": share,
            "baselineLines": round(counts[_BASELINE]),
            "baselineShare": baseline_share,
            "ratio": share / baseline_share if baseline_share else None,
            "score": round(change.score, 1),
            "services": services_of(lines),
            "example": example_of(lines),
            "filter": filter_of(*change.conditions),
            "exclude": filter_of(*change.conditions, negated=True),
            "related": [
                {**_named(each.condition), "filter": filter_of(*each.conditions)}
                for each in related[:RELATED_MAX]
            ],
        }


def _named(condition: Condition) -> dict[str, str]:
    return {
        "name": condition.name,
        "operator": condition.operator,
        "value": condition.value,
    }


def _g_of(counts: Rows, exposure: Floats) -> Floats:
    """Return for each feature, such as a field's value, how significantly it grew.

    The result is the G statistic, summed over the strata (separately sampled groups of
    lines) in which the feature is more frequent than in the baseline.

    Args:
        counts: sampled lines by feature, side (selection or baseline) and stratum.
        exposure: the expected proportions of the counts if nothing has changed, by side
            and stratum.
    """
    expected = counts.sum(axis=1, keepdims=True) * (exposure / exposure.sum(axis=0))
    ratio = np.divide(counts, expected, out=np.ones(counts.shape), where=counts > 0)
    g = 2 * (counts * np.log(ratio)).sum(axis=1)
    return np.asarray((g * (ratio[:, _SELECTION] > 1)).sum(axis=1))
