"""Select the features that changed, and say in which way.

A pod that fails, or a route that is slow, may log as many lines as before. So features
are also scored within subsets of the lines, called *scopes*: the error lines, and the
lines in which a number is unusual.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Literal

import numpy as np

from loki_py.analysis.insights.conditions import Condition
from loki_py.analysis.insights.evidence import (
    BASELINE,
    GROWTH_MIN,
    SELECTION,
    Counts,
    Evidence,
    Scores,
)
from loki_py.analysis.insights.features import Features
from loki_py.analysis.insights.reservoir import SERVICE
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.exec.frame import Mask, Rows, true_in
from loki_py.logql.messages.keys import is_error_field
from loki_py.model.levels import DETECTED_LEVEL, ERROR_LEVELS
from loki_py.model.results import Floats

SCORE_MIN = 30.0
"""The score from which a change is significant. Thousands of features are tested, and
their bursts are only estimates."""

JUMP_SCORE_MIN = 20.0
"""The same for the features of numbers, which are fewer, and within their scopes."""

FAULT_SCORE_MIN = 15.0
"""The same for the few features that usually mean a fault: the errors of a service or
with one message, and a service that stopped."""

NEW_ERRORS_SCORE_MIN, NEW_ERROR_LINES_MIN = 4.0, 5
"""The same for such errors if the baseline has none, and the lines that they need."""

WEAK_SHARE = 0.4
"""From this share of the significant score, a change is listed as a weaker signal."""

SCOPED_DISCOUNT = 1.2
"""Divides a score within a scope, so that an equally good simpler explanation wins."""

SCOPE_ROWS_MIN = 20
"""The minimum number of sampled baseline lines that must meet a scope's condition, such
as `duration > 2s`. With fewer, the scope is compared with all baseline lines that have
the condition's field (here `duration`)."""

NUMERIC_SCOPES_MAX = 8
CANDIDATES_MAX = 200
"""The most changes of one category in one scope."""

Category = Literal["errors", "jump", "stopped", "new", "shift"]


@dataclass(frozen=True, slots=True, eq=False)
class Change:
    """A feature that stands out, and its rows in both samples.

    Attributes:
        conditions: those of the feature, then those of its scope.
        ratio: the lines predicted for the selection, per line of the baseline.
        is_exact: whether both samples have all lines of this kind.
        affected: the share of the feature's lines in the selection that meet the
            scope's condition, such as the share of one pod's lines that are errors.
            Lines without the condition's field are not counted. 0 without a scope.
        unscoped_rows: the feature's rows in the selection, inside its scope or not.
    """

    category: Category
    score: float
    is_significant: bool
    conditions: tuple[Condition, ...]
    rows: Rows
    ratio: float
    is_exact: bool
    affected: float = 0.0
    unscoped_rows: Rows | None = None

    @property
    def kind(self) -> str:
        return {"": "pattern", SERVICE: "service"}.get(self.conditions[0].name, "field")

    @property
    def tier(self) -> tuple[bool, int]:
        """Orders faults, then what a deployment also causes, then shifts of traffic."""
        tier = {"new": 1, "shift": 2}.get(self.category, 0)
        if self.category == "stopped" and self.kind == "field":
            tier = 1
        elif self.category == "new" and self.conditions[0].error:
            tier = 0  # causes are often logged as warnings
        return not self.is_significant, tier


@dataclass(frozen=True, slots=True)
class _Scope:
    """`mask` marks the lines that meet the conditions, `eligible` those that could."""

    category: Category
    conditions: tuple[Condition, ...]
    mask: Mask
    eligible: Mask


class ChangeFinder:
    """Tests all features: over all lines, and in each scope."""

    def __init__(self, features: Features, evidence: Evidence) -> None:
        self._features, self._evidence = features, evidence
        self._is_baseline = true_in(features.lines["is_baseline"])
        self._weight = features.lines["weight"].to_numpy()
        self._is_service, self._is_pattern = features.named(SERVICE), features.named("")
        self._is_number = np.arange(len(features)) >= len(features.table)

    def changes(self) -> list[Change]:
        counts = self._evidence.counts()
        found = [*self._grown(counts), *self._stopped(counts)]
        for scope in list(self._scopes(found)):
            found += self._grown_within(scope)
        return found

    def _grown(self, counts: Counts) -> Iterator[Change]:
        scores, needed = self._evidence.growth(counts), self._needed_by(counts)
        is_other = ~counts.is_error & ~self._is_number
        is_new = counts.lines[:, BASELINE] == 0
        tested: dict[Category, Mask] = {
            "errors": counts.is_error,
            "jump": self._is_number & ~counts.is_error,
            "new": is_other & is_new,
            "shift": is_other & ~is_new & (scores.score >= needed),
        }
        for category, mask in tested.items():
            yield from self._selected(category, mask, scores, needed)

    def _stopped(self, counts: Counts) -> Iterator[Change]:
        needed = np.where(self._is_service, FAULT_SCORE_MIN, SCORE_MIN)
        scores = self._evidence.stop(counts)
        fields = self._features.fields.values()
        measures = (
            f.name for f in fields if f.type != "string" and f.source != "label"
        )
        tested = ~self._is_number & ~self._features.named(*measures)
        return self._selected("stopped", tested, scores, needed)

    def _needed_by(self, counts: Counts) -> Floats:
        """Return the score from which each feature's growth is significant."""
        now, before = counts.lines.T
        messages = filter(is_error_field, self._features.fields)
        is_fault = counts.is_error & self._features.named(SERVICE, "", *messages)
        is_new = (before == 0) & (
            now / counts.weight[:, SELECTION] >= NEW_ERROR_LINES_MIN
        )
        faults = np.where(is_new, NEW_ERRORS_SCORE_MIN, FAULT_SCORE_MIN)
        others = np.where(self._is_number, JUMP_SCORE_MIN, SCORE_MIN)
        return np.where(is_fault, faults, others)

    def _selected(
        self, category: Category, tested: Mask, scores: Scores, needed: Floats
    ) -> Iterator[Change]:
        """Yield the tested features that have a high score, the clearest first."""
        checkpoint()
        strength = scores.score / needed
        # Errors that began just before the selection look like a usual burst.
        is_listed = (strength >= WEAK_SHARE) | (scores.independent >= needed)
        found = np.flatnonzero(tested & is_listed)
        found = found[(-strength[found]).argsort(stable=True)][:CANDIDATES_MAX]
        for feature in found.tolist():
            yield Change(
                category,
                float(scores.score[feature]),
                bool(strength[feature] >= 1),
                self._features.conditions(feature),
                self._features.rows_with(feature),
                float(scores.ratio[feature]),
                bool(scores.counts.weight[feature].max() == 1),
            )

    def _scopes(self, changes: list[Change]) -> Iterator[_Scope]:
        errors = Condition(DETECTED_LEVEL, "=~", ERROR_LEVELS)
        is_error = true_in(self._features.lines["is_error"])
        yield _Scope("errors", (errors,), is_error, np.ones_like(is_error))
        outliers = self._features.outliers
        eligible_rows = {outlier.conditions: outlier.eligible for outlier in outliers}
        jumps = [change for change in changes if change.category == "jump"]
        for jump in jumps[:NUMERIC_SCOPES_MAX]:
            is_eligible = self._mask(eligible_rows[jump.conditions])
            yield _Scope("jump", jump.conditions, self._mask(jump.rows), is_eligible)

    def _grown_within(self, scope: _Scope) -> Iterator[Change]:
        counts = self._evidence.counts(scope.mask)
        tested = self._is_typical_of(scope, counts) & ~self._is_number
        tested &= ~self._is_pattern & ~self._features.named(scope.conditions[0].name)
        if scope.category == "errors":
            tested |= self._is_service
        usual = self._evidence.usual_lines(scope.mask, scope.eligible)
        scores, needed = self._evidence.growth(counts, usual), self._needed_by(counts)
        if scope.category == "jump":
            needed = np.full_like(needed, JUMP_SCORE_MIN)
        for change in self._selected(scope.category, tested, scores, needed):
            now = change.rows[~self._is_baseline[change.rows]]
            weight = self._weight[now]
            yield replace(
                change,
                score=change.score / SCOPED_DISCOUNT,
                conditions=(*change.conditions, *scope.conditions),
                rows=change.rows[scope.mask[change.rows]],
                affected=weight @ scope.mask[now] / (weight @ scope.eligible[now]),
                unscoped_rows=now,
            )

    def _is_typical_of(self, scope: _Scope, counts: Counts) -> Mask:
        """Return a mask of the features whose share of the scope's lines has grown."""
        usual, usual_counts = scope.mask, counts
        if np.count_nonzero(usual & self._is_baseline) < SCOPE_ROWS_MIN:
            usual, usual_counts = scope.eligible, self._evidence.counts(scope.eligible)
        now = max(self._weight[scope.mask & ~self._is_baseline].sum(), 1)
        before = max(self._weight[usual & self._is_baseline].sum(), 1)
        usual_share = usual_counts.lines[:, BASELINE] / before
        return np.asarray(counts.lines[:, SELECTION] / now >= GROWTH_MIN * usual_share)

    def _mask(self, rows: Rows) -> Mask:
        mask = np.zeros(len(self._weight), np.bool_)
        mask[rows] = True
        return mask
