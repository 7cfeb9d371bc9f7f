"""Evaluate the rules of one group in order, and send their samples and alerts.

If a rule fails, it keeps its alerts and the other rules still run. The failed rule's
alerts are still resent for up to `outage_ns_max`, so that Alertmanager does not resolve
them. For webhooks they keep firing until the rule works again.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.tasks import in_own_thread, report_failure
from loki_py.base.time_units import MINUTE_NS, NS_PER_S
from loki_py.config.ruler_schema import RulerConfig
from loki_py.errors import LokiError
from loki_py.logql import ast
from loki_py.logql.parser import parse
from loki_py.model.results import Data, Labels
from loki_py.ruler.alert_store import GroupAlerts, matched, stored_rules
from loki_py.ruler.alerts import (
    Alerts,
    RuleFailed,
    after_outage,
    due_for_sending,
    under_policy,
)
from loki_py.ruler.deliveries import Delivery, firing_deliveries
from loki_py.ruler.evaluation import (
    NOT_A_VECTOR,
    AlertRule,
    RuleOutcome,
    Sample,
    recorded,
    samples_of,
)
from loki_py.ruler.groups import NamedGroup, Rule, RuleId
from loki_py.ruler.notifier import Notifier, link_to, notification_of
from loki_py.ruler.outbox import Outbox
from loki_py.ruler.remote_write import RemoteWriter
from loki_py.ruler.templates import TemplateContext, TemplateExpander
from loki_py.ruler.webhooks import Webhooks

INTERVAL_NS_MIN = NS_PER_S
"""The minimum interval that a rule group may set; shorter intervals are raised to
it."""

TEMPLATES_NS_MAX = MINUTE_NS
"""The time after which a rule's templates may start no more queries."""

type RunQuery = Callable[[str, str, int], Awaitable[Data]]
"""Runs an instant query, given tenant, query and timestamp. Raises: LokiError."""


@dataclass(frozen=True, slots=True)
class RuleContext:
    """The settings and services that all groups of a ruler share for evaluation."""

    config: RulerConfig
    run_query: RunQuery
    notifier: Notifier
    writer: RemoteWriter
    clock: Clock
    webhooks: Webhooks


@dataclass(slots=True)
class RuleState:
    """The result of a rule's last evaluation.

    Attributes:
        error: why it failed; "" if it did not, None if there was no evaluation yet.
        evaluated_ns: when it ran; 0 for never.
        series: the series that the rule recorded last.
        good_ns: the last evaluation that did not fail.
    """

    rule: Rule
    alerts: Alerts = field(default_factory=dict)
    error: str | None = None
    evaluated_ns: int = 0
    duration_ns: int = 0
    series: frozenset[Labels] = frozenset()
    good_ns: int = 0

    @property
    def health(self) -> str:
        return {None: "unknown", "": "ok"}.get(self.error, "err")

    @property
    def state(self) -> str:
        """The state of the rule's most urgent alert."""
        states = {alert.state.value for alert in self.alerts.values()}
        idle = "unknown" if self.error is None else "inactive"
        return next((each for each in ("firing", "pending") if each in states), idle)


class GroupRun:
    """A tenant's group and the result of its last evaluation.

    Args:
        of_tenant: see `Outbox`.

    Attributes:
        evaluated_ns, duration_ns, samples_count: of the last evaluation.
    """

    def __init__(
        self,
        tenant: str,
        named: NamedGroup,
        evaluator: RuleContext,
        of_tenant: Callable[[], Iterable[Delivery]] = tuple,
    ) -> None:
        self.tenant, self.named, self.group = tenant, named, named.group
        self.rules = [RuleState(rule) for rule in named.group.rules]
        self.evaluated_ns = self.duration_ns = self.samples_count = 0
        self.clock, self._config = evaluator.clock, evaluator.config
        self._evaluator = evaluator
        self.outbox = Outbox(tenant, evaluator.webhooks, of_tenant)
        # The series that the group recorded before its rules were edited.
        self._former_series: frozenset[Labels] = frozenset()

    @property
    def interval_ns(self) -> int:
        if self.group.interval_ns:
            return max(self.group.interval_ns, INTERVAL_NS_MIN)
        return self._config.evaluation_ns

    def by_id(self) -> Sequence[tuple[RuleId, RuleState]]:
        return list(zip(self.group.rule_ids(), self.rules, strict=True))

    def restore(self, stored: GroupAlerts, *, now_ns: int) -> None:
        """Continue with the alerts that the group's previous ruler stored."""
        self.outbox.deliveries = {each.key: each for each in stored.deliveries}
        found = stored_rules(stored, self.group.rule_ids())
        for state, known in zip(self.rules, found, strict=True):
            if state.rule.alert:
                policy = AlertRule.of(self.group, state.rule).policy
                state.alerts = after_outage(
                    under_policy(known.by_labels(), policy, as_of_ns=stored.at_ns),
                    policy,
                    range(stored.at_ns, now_ns),
                    grace_ns=self._config.grace_ns,
                    tolerated_ns=self._config.outage_ns_max,
                )
                state.good_ns = stored.at_ns

    def take_over(self, before: GroupRun) -> None:
        """Continue with the state of an earlier version of the group."""
        self.evaluated_ns, self.duration_ns = before.evaluated_ns, before.duration_ns
        self._former_series = before.series() | before._former_series
        found = matched(
            ((key, state.rule.alert) for key, state in self.by_id()),
            (((key, state.rule.alert), state) for key, state in before.by_id()),
        )
        for state, old in zip(self.rules, found, strict=True):
            if old is None:
                continue
            policy = AlertRule.of(self.group, state.rule).policy
            state.alerts = under_policy(old.alerts, policy, as_of_ns=self.evaluated_ns)
            state.series, state.good_ns = old.series, old.good_ns
            if old.rule.expr == state.rule.expr:
                state.error, state.duration_ns = old.error, old.duration_ns
                state.evaluated_ns = old.evaluated_ns

    def series(self) -> frozenset[Labels]:
        return frozenset().union(*(state.series for state in self.rules))

    def marks(self, *, with_health: bool = False) -> frozenset[tuple[object, ...]]:
        """Return a value that changes when the state has to be stored again."""
        health = {(n, bool(state.error)) for n, state in enumerate(self.rules)}
        deliveries = self.outbox.deliveries.values()
        sent = {(each.key, each.subject, each.sent_ns) for each in deliveries}
        return (
            frozenset(health if with_health else ())
            | sent
            | {
                (n, *labels, each.active_ns, each.fired_ns, each.missing_ns, each.state)
                for n, state in enumerate(self.rules)
                for labels, each in state.alerts.items()
            }
        )

    async def evaluate(self, at_ns: int) -> None:
        started_ns = self.clock.monotonic_ns()
        before, self._former_series = self.series() | self._former_series, frozenset()
        samples: dict[Labels, float | None] = {}
        for state in self.rules:
            # If two rules record the same series, the first one wins.
            for labels, value in await self._evaluate_rule(state, at_ns):
                samples.setdefault(labels, value)
        self.samples_count = len(samples)
        for ended in before - self.series():
            samples.setdefault(ended, None)
        for state in self.rules:
            await self._notify(state, at_ns)
        self.outbox.update(self._firing(), at_ns=at_ns)
        await self._evaluator.writer.write(self.tenant, [*samples.items()], at_ns=at_ns)
        self.evaluated_ns = at_ns
        self.duration_ns = self.clock.monotonic_ns() - started_ns

    async def end_series(self, at_ns: int) -> None:
        """Mark all series as stale, because the group was deleted."""
        ended = [(labels, None) for labels in self.series() | self._former_series]
        await self._evaluator.writer.write(self.tenant, ended, at_ns=at_ns)

    async def _evaluate_rule(self, state: RuleState, at_ns: int) -> Sequence[Sample]:
        """Evaluate a rule; return its samples, none if it fails."""
        started_ns = self.clock.monotonic_ns()
        samples: Sequence[Sample] = ()
        try:
            outcome = await self._outcome(state, at_ns)
        except RuleFailed as error:
            state.error = str(error)
        except LokiError as error:
            state.error = f"rule evaluation failed: {error}"
        except Exception as error:  # noqa: BLE001  # the other rules still run
            state.error = f"rule evaluation failed: {type(error).__name__}"
            report_failure("rule", error, tenant=self.tenant, group=self.group.name)
        else:
            samples = outcome.samples
            state.error, state.good_ns, state.alerts = "", at_ns, outcome.alerts
            state.series = frozenset(labels for labels, _ in samples)
        state.evaluated_ns = at_ns
        state.duration_ns = self.clock.monotonic_ns() - started_ns
        return samples

    async def _outcome(self, state: RuleState, at_ns: int) -> RuleOutcome:
        rule, group = state.rule, self.group
        if isinstance(parse(rule.expr), ast.LogQuery):
            raise RuleFailed(NOT_A_VECTOR)
        found = await self._query(rule.expr, at_ns - group.query_offset_ns)
        if rule.record:
            return recorded(rule.name, group.labels_of(rule), found, limit=group.limit)
        alerting = AlertRule.of(group, rule)
        expander = TemplateExpander(rule.alert, self._template_context(at_ns), at_ns)
        evaluated = partial(alerting.evaluated, state.alerts, found, expander)
        if not found or not alerting.has_templates:
            return evaluated()
        # Templates may take long, and run queries of their own.
        return await in_own_thread(evaluated, name="rule-templates")

    async def _query(self, query: str, at_ns: int) -> Sequence[Sample]:
        return samples_of(await self._evaluator.run_query(self.tenant, query, at_ns))

    def _template_context(self, at_ns: int) -> TemplateContext:
        loop, config = asyncio.get_running_loop(), self._config
        until_ns = self.clock.monotonic_ns() + TEMPLATES_NS_MAX

        def run_query(query: str) -> Sequence[Sample]:
            if self.clock.monotonic_ns() > until_ns:
                raise RuleFailed(
                    f"templates take longer than {TEMPLATES_NS_MAX / NS_PER_S} s"
                )
            found = asyncio.run_coroutine_threadsafe(self._query(query, at_ns), loop)
            return found.result()

        return TemplateContext(config.external_labels, config.external_url, run_query)

    def _firing(self) -> Iterator[Delivery]:
        webhooks = self._config.webhooks_of(self.tenant)
        for state in self.rules if webhooks else ():
            yield from firing_deliveries(
                self.group, state.rule, state.alerts, webhooks, at_ns=state.good_ns
            )

    async def _notify(self, state: RuleState, at_ns: int) -> None:
        """Send the due alerts of a rule to Alertmanager."""
        config = self._config
        due = {
            labels: replace(alert, sent_ns=at_ns)
            for labels, alert in state.alerts.items()
            if due_for_sending(alert, at_ns=at_ns, resend_ns=config.resend_ns)
        }
        if not due or at_ns - state.good_ns > config.outage_ns_max:
            return
        state.alerts = {**state.alerts, **due}
        link = link_to(
            state.rule.expr,
            external_url=config.external_url,
            datasource_uid=config.datasource_uid,
        )
        repeated_ns = max(self.interval_ns, config.resend_ns)
        notice = partial(
            notification_of, link=link, at_ns=at_ns, repeated_ns=repeated_ns
        )
        await self._evaluator.notifier.send(self.tenant, map(notice, due.values()))
