"""Group the changes that are about the same lines, and choose the most telling. Pure.

One fault changes many features: a service, its pods, a status and a message. The
*excess* of a change is how many lines it has beyond the prediction; that of a stop is
its lines in the baseline. The most telling changes become findings first, and a later
one becomes a finding only if they leave most of its excess unexplained.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from enum import IntEnum, auto
from http import HTTPMethod

import numpy as np

from loki_py.analysis.insights.candidates import Change
from loki_py.analysis.insights.features import Features
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.exec.frame import Mask, Rows, true_in
from loki_py.logql.messages.keys import is_error_field
from loki_py.model.results import Floats

EXPLAINED_MIN = 0.5
"""A change is no finding if earlier ones have more than this share of its excess."""

OVERLAP_MIN = 0.8
"""A change includes another if it has this share of the other's excess."""

MORE_AFFECTED_MIN = 2
"""A pod or a route is named instead of its service if it is this many times as affected
as the rest of the service."""

MESSAGES_MAX = 8
"""If more error messages of one service have changed, they are probably variants of
few, and do not precede the service."""

FINDINGS_MAX = 200


class _Telling(IntEnum):
    """What a change says about a fault, the most telling first.

    A *place* is a value, such as a pod or a route, that fails far more often than the
    rest of its service. Labels, and fields with nearly all errors, are main places.
    """

    EXCEPTION = auto()
    NEW_ERROR_TEXT = auto()
    NEW_ERROR_MESSAGE = auto()
    MAIN_PLACE = auto()
    ERROR_TEXT = auto()
    PLACE = auto()
    ERROR_MESSAGE = auto()
    OTHER = auto()


@dataclass(frozen=True, slots=True)
class Finding:
    """The `cause` that names a finding, and other changes of its lines.

    Attributes:
        is_own: marks its lines, except those that a more telling finding has.
    """

    cause: Change
    related: Sequence[Change]
    is_own: Mask


@dataclass(slots=True)
class _Group:
    """Changes with the `same` excess, patterns that are its `parts`, and `wider` ones.

    `mask` and `excess` are those of the first change, without earlier groups' lines.
    """

    mask: Mask
    excess: float
    same: list[Change]
    parts: list[Change] = field(default_factory=list)
    wider: list[Change] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class _Share:
    """Some `lines` of the selection, and how many of them are `affected` by a fault."""

    affected: float
    lines: float

    def stands_out_in(self, whole: _Share) -> bool:
        """Return whether these lines are far more affected than the rest of `whole`."""
        rest = _Share(max(whole.affected - self.affected, 1), whole.lines - self.lines)
        own, others = self.affected * rest.lines, rest.affected * self.lines
        return own > MORE_AFFECTED_MIN * others


class Grouping:
    """Turns changes, which are sorted by their strength, into findings."""

    def __init__(self, features: Features, changes: Sequence[Change]) -> None:
        self._features, lines = features, features.lines
        self._is_baseline = true_in(lines["is_baseline"])
        self._is_error = true_in(lines["is_error"])
        self._weight = lines["weight"].to_numpy()
        self._service = lines["service"].rank("dense").to_numpy()
        self._messages = Counter(
            self._service[each.rows[0]]
            for each in changes
            if _is_error_message(each) and each.is_significant
        )
        self._telling = {each: self._telling_of(each) for each in changes}

    def findings(self) -> list[Finding]:
        groups: list[_Group] = []
        covered = np.zeros(len(self._weight), np.bool_)
        for change in sorted(self._telling, key=lambda c: (c.tier, self._telling[c])):
            checkpoint()
            rows, excess = change.rows, self._excess_of(change)
            if groups and excess @ covered[rows] > EXPLAINED_MIN * excess.sum():
                _attach(change, excess, groups)
            elif len(groups) < FINDINGS_MAX:
                mask, is_own = np.zeros_like(covered), ~covered[rows]
                mask[rows[is_own]] = covered[rows] = True
                groups.append(_Group(mask, excess[is_own].sum(), [change]))
        return [self._finding_of(each) for each in groups]

    def _telling_of(self, change: Change) -> _Telling:
        first, is_new = change.conditions[0], self._is_unseen(change)
        if first.is_exception:
            return _Telling.EXCEPTION
        if first.error:
            return _Telling.NEW_ERROR_TEXT if is_new else _Telling.ERROR_TEXT
        if _is_error_message(change):
            if self._messages[self._service[change.rows[0]]] <= MESSAGES_MAX:
                return _Telling.NEW_ERROR_MESSAGE if is_new else _Telling.ERROR_MESSAGE
        elif (change.category, change.kind) == ("errors", "field") and change.affected:
            return self._telling_of_place(change)
        return _Telling.OTHER

    def _telling_of_place(self, change: Change) -> _Telling:
        is_around = np.isin(self._service, self._failing_services(change))
        around = self._weight * (is_around & ~self._is_baseline)
        whole = _Share(around[self._is_error].sum(), around.sum())
        part = _Share(around[change.rows].sum(), around[change.unscoped_rows].sum())
        # An HTTP method fails more often than the others whenever some route does.
        is_method = change.conditions[0].operand in HTTPMethod.__members__
        if is_method or not part.stands_out_in(whole):
            return _Telling.OTHER
        if self._is_label(change) or part.affected >= OVERLAP_MIN * whole.affected:
            return _Telling.MAIN_PLACE
        return _Telling.PLACE

    def _failing_services(self, change: Change) -> Rows:
        """Return the services within which a place is compared with other places.

        If one has nearly all of the excess, the others are left out: their healthy
        lines elsewhere would blame a zone for a service that merely runs in it.
        """
        services: Rows = self._service[change.rows]
        excess = np.bincount(services, self._excess_of(change))
        if excess.max() >= OVERLAP_MIN * excess.sum():
            return np.array([excess.argmax()])
        return services[~self._is_baseline[change.rows]]

    def _finding_of(self, group: _Group) -> Finding:
        """Name a group after its likeliest cause, which gets its top score."""
        best_tier = group.same[0].tier
        rivals = [change for change in group.same if change.tier == best_tier]
        cause = self._cause_among(rivals)
        related = [
            change
            for change in (*group.same, *group.parts, *group.wider)
            if change is not cause and not _repeats(change, cause)
        ]
        related.sort(
            key=lambda other: (self._telling[other], not self._is_unseen(other))
        )
        score = max(rival.score for rival in rivals)
        return Finding(replace(cause, score=score), related, group.mask)

    def _cause_among(self, same: list[Change]) -> Change:
        """Return the likeliest cause; the changes are sorted by what they tell.

        An error's text, or something that the baseline never had, says what is wrong.
        Otherwise, the most affected feature says where: `pod=…` among the errors is a
        cause, while `status=503` on the same lines is only a symptom.
        """
        first, telling = same[0], self._telling[same[0]]
        if telling < _Telling.MAIN_PLACE:
            return first
        located = [c for c in same if c.affected and self._telling[c] is telling]
        texts = [each for each in same if each.conditions[0].error]
        if texts and not any(map(self._is_label, located)):
            return texts[0]
        if unseen := [each for each in same if self._is_unseen(each)]:
            return min(unseen, key=lambda each: each.kind != "pattern")
        if located:
            return self._most_affected(located)
        return min(same, key=lambda each: bool(each.conditions[0].title))

    def _most_affected(self, located: list[Change]) -> Change:
        def order(change: Change) -> tuple[float, int]:
            # On the same lines, a pod says more than a cluster: it has more values.
            cells = self._features.fields[change.conditions[0].name].cells
            return change.affected, cells["value"].n_unique()

        part = max(located, key=order)
        service = next((each for each in located if each.kind == "service"), part)
        stands_out = self._share_of(part).stands_out_in(self._share_of(service))
        return part if stands_out else service

    def _is_label(self, change: Change) -> bool:
        return self._features.fields[change.conditions[0].name].source == "label"

    def _share_of(self, change: Change) -> _Share:
        affected = float(self._weight[change.rows] @ ~self._is_baseline[change.rows])
        return _Share(affected, affected / change.affected)

    def _excess_of(self, change: Change) -> Floats:
        """Return what each row of a change adds to its excess."""
        before, now = (1.0, 0) if change.category == "stopped" else (-change.ratio, 1)
        factor = np.where(self._is_baseline[change.rows], before, now)
        return np.asarray(factor * self._weight[change.rows])

    def _is_unseen(self, change: Change) -> bool:
        """Return whether a change is a value or a pattern that the baseline lacks."""
        is_plain = not (change.affected or change.conditions[0].is_numeric)
        return is_plain and not self._is_baseline[change.rows].any()


def _attach(change: Change, excess: Floats, groups: Sequence[_Group]) -> None:
    """Add an explained change to the groups that it includes, or that include it."""
    for group in groups:
        common = excess @ group.mask[change.rows]
        includes = common >= OVERLAP_MIN * group.excess > 0
        is_included = common >= OVERLAP_MIN * excess.sum() > 0
        if includes:
            (group.same if is_included else group.wider).append(change)
        elif is_included and change.kind == "pattern":
            group.parts.append(change)


def _is_error_message(change: Change) -> bool:
    is_message = change.kind == "pattern" and not change.conditions[0].error
    return is_message and change.category == "errors"


def _repeats(change: Change, cause: Change) -> bool:
    """Return whether a change is only the message or the error of a cause's pattern."""
    own, pattern = change.conditions[0], cause.conditions[0]
    if pattern.error and (not own.name or is_error_field(own.name)):
        return True
    return not pattern.name and not own.error and own.operand == pattern.operand
