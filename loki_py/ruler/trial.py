"""Backtest a rule group: when would it have fired, and what does it cost?

One range query gives the results that instant queries would have had at all evaluation
times. If the range query fails, its range is halved repeatedly to find the evaluations
that fail.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

import numpy as np

from loki_py.base.runtime.tasks import in_own_thread
from loki_py.errors import RequestRejected, ValidationFailed
from loki_py.logql import ast
from loki_py.logql.parser import parse
from loki_py.model.results import Data, Labels, Matrix
from loki_py.ruler.alerts import Alert, Alerts, AlertState, RuleFailed
from loki_py.ruler.evaluation import (
    NOT_A_VECTOR,
    AlertRule,
    Sample,
    recorded,
)
from loki_py.ruler.groups import Rule, RuleGroup
from loki_py.ruler.templates import TemplateContext, TemplateExpander

EVALUATIONS_MAX = 11_000
"""Maximum evaluations per rule."""

VALUES_MAX = 200_000
"""Maximum total values that a rule's query may return across all evaluations."""

FAILURES_MAX = 30
"""After this many failed queries, a failing range is no longer halved, and all its
evaluations count as failed."""

FIRINGS_MAX = 1_000
"""Maximum alerts listed per rule; further alerts are only counted."""


@dataclass(frozen=True, slots=True)
class RunCost:
    """The cost of one evaluation of a rule, measured where its result was largest."""

    duration_ns: int = 0
    read_bytes: int = 0
    lines_count: int = 0


class RuleQuerier(Protocol):
    """Runs metric queries under the limits of their tenant; raises LokiError."""

    async def over(
        self, tenant: str, query: str, *, start_ns: int, end_ns: int, step_ns: int
    ) -> Data:
        """Run a range query from start to end, both inclusive."""

    async def cost(self, tenant: str, query: str, *, at_ns: int) -> RunCost:
        """Return the cost of one evaluation."""


type Found = Mapping[int, Sequence[Sample] | str]
"""The result or error message of a rule's query, by evaluation time."""


@dataclass(slots=True)
class TriedRule:
    """What a rule would have done.

    Attributes:
        evaluations_count: how often it was evaluated.
        failed_count: how often it would have failed.
        error: the error of the first failed evaluation.
        series_count: distinct series that it would have recorded.
        pending_count: pending alerts that ended before they fired.
        firings: alerts that fired, in their last state.
        firings_count: how many fired, including those beyond `FIRINGS_MAX`.
    """

    rule: Rule
    evaluations_count: int
    cost: RunCost = field(default_factory=RunCost)
    failed_count: int = 0
    error: str = ""
    series_count: int = 0
    pending_count: int = 0
    firings: list[Alert] = field(default_factory=list)
    firings_count: int = 0


@dataclass(frozen=True, slots=True)
class RuleTrials:
    """Backtests the groups of all tenants.

    Attributes:
        interval_ns: the default for groups without an interval.
    """

    querier: RuleQuerier
    interval_ns: int
    context: TemplateContext

    async def run(
        self, tenant: str, group: RuleGroup, *, start_ns: int, end_ns: int
    ) -> Sequence[TriedRule]:
        """Return what the rules of a group would have done from start to end.

        Raises: ValidationFailed if the range has too many evaluations, or none;
            Unavailable.
        """
        times = times_of(
            group.interval_ns or self.interval_ns, start_ns=start_ns, end_ns=end_ns
        )
        return [await self._tried(tenant, group, rule, times) for rule in group.rules]

    async def _tried(
        self, tenant: str, group: RuleGroup, rule: Rule, times: range
    ) -> TriedRule:
        offset_ns = group.query_offset_ns
        query_times = range(times.start - offset_ns, times.stop - offset_ns, times.step)
        cost = RunCost()
        if isinstance(parse(rule.expr), ast.LogQuery):
            found: Found = dict.fromkeys(query_times, NOT_A_VECTOR)
        else:
            found = await self._found(tenant, rule.expr, query_times)
            with suppress(RequestRejected):  # `found` has the error
                largest_at_ns = max(
                    query_times, key=lambda at_ns: _size_of(found[at_ns])
                )
                cost = await self.querier.cost(tenant, rule.expr, at_ns=largest_at_ns)
        by_time = {at_ns: found[at_ns - offset_ns] for at_ns in times}
        replay = partial(_replayed, group, rule, by_time, self.context)
        tried = await in_own_thread(replay, name="rule-trial")
        tried.cost = cost
        return tried

    async def _found(self, tenant: str, query: str, times: range) -> Found:
        """Return a query's result at each time, with as few queries as possible.

        Raises: ValidationFailed if the results have too many values; Unavailable.
        """
        found: dict[int, Sequence[Sample] | str] = {}
        waiting, failures, values = [times], 0, 0
        while waiting:
            part = waiting.pop()
            try:
                data = await self.querier.over(
                    tenant, query, start_ns=part[0], end_ns=part[-1], step_ns=part.step
                )
            except RequestRejected as error:
                failures += 1
                if len(part) > 1 and failures < FAILURES_MAX:
                    middle = len(part) // 2
                    waiting += [part[middle:], part[:middle]]
                else:
                    text = f"rule evaluation failed: {error}"
                    found |= dict.fromkeys(part, text)
                continue
            assert isinstance(data, Matrix)
            values += int(data.present.sum())
            if values > VALUES_MAX:
                raise ValidationFailed(
                    f"a rule finds {values} or more values; limit is {VALUES_MAX}: try "
                    "a shorter time"
                )
            found |= dict.fromkeys(part, ()) | dict(_samples_in(data))
        return found


def times_of(interval_ns: int, *, start_ns: int, end_ns: int) -> range:
    """Return when a group is evaluated from start to end.

    Raises: ValidationFailed if that is too often, or never.
    """
    first_ns = -(-start_ns // interval_ns) * interval_ns
    times = range(first_ns, end_ns + 1, interval_ns)
    if not times:
        raise ValidationFailed("no evaluation falls in this time range")
    if len(times) > EVALUATIONS_MAX:
        raise ValidationFailed(
            f"the group is evaluated {len(times)} times; limit is {EVALUATIONS_MAX}"
        )
    return times


def _size_of(found: Sequence[Sample] | str) -> float:
    """Return the sum of a result's positive values, or -1 for an error message.

    The sum estimates how much the query had to read. It is used only to choose the
    evaluation whose cost is measured.
    """
    if isinstance(found, str):
        return -1
    return sum(value for _, value in found if value > 0)


def _samples_in(data: Matrix) -> Iterator[tuple[int, Sequence[Sample]]]:
    for place, at_ns in enumerate(data.timestamp_ns.tolist()):
        present = np.flatnonzero(data.present[:, place]).tolist()
        values = data.values[present, place].tolist()
        labels = [data.labels[number] for number in present]
        yield at_ns, list(zip(labels, values, strict=True))


def _replayed(
    group: RuleGroup, rule: Rule, found: Found, context: TemplateContext
) -> TriedRule:
    """Replay a rule's evaluations on the results of its query."""
    tried = TriedRule(rule, len(found))
    labels, alerting = group.labels_of(rule), AlertRule.of(group, rule)
    series: set[Labels] = set()
    alerts: Alerts = {}
    for at_ns, samples in found.items():
        try:
            present = _samples_or_raise(samples)
            if rule.record:
                new = recorded(rule.record, labels, present, limit=group.limit)
                series.update(labels for labels, _ in new.samples)
                continue
            expander = TemplateExpander(rule.alert, context, at_ns)
            after = alerting.evaluated(alerts, present, expander).alerts
        except RuleFailed as error:
            tried.failed_count += 1
            tried.error = tried.error or str(error)
        else:
            _note_changes(tried, alerts, after, at_ns)
            alerts = after
    for alert in alerts.values():
        if alert.state is AlertState.FIRING:
            _note_firing(tried, alert)
    tried.series_count = len(series)
    tried.firings.sort(key=lambda alert: (alert.fired_ns, alert.labels))
    return tried


def _samples_or_raise(samples: Sequence[Sample] | str) -> Sequence[Sample]:
    if isinstance(samples, str):
        raise RuleFailed(samples)
    return samples


def _note_changes(tried: TriedRule, before: Alerts, after: Alerts, at_ns: int) -> None:
    for labels, alert in before.items():
        now = after.get(labels)
        if alert.state is AlertState.PENDING and now is None:
            tried.pending_count += 1
        elif now is not None and now.resolved_ns == at_ns:
            _note_firing(tried, now)


def _note_firing(tried: TriedRule, alert: Alert) -> None:
    tried.firings_count += 1
    if len(tried.firings) < FIRINGS_MAX:
        tried.firings.append(alert)
