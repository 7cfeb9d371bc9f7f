"""Turn the result of a rule's query into recorded series, or into alerts.

Pure, except for templates that run queries of their own. A recording rule produces
series. An alerting rule produces alerts, which are also recorded as series: `ALERTS`
lists the active alerts, and `ALERTS_FOR_STATE` has the time at which each became
active.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Self

from loki_py.base.time_units import NS_PER_S
from loki_py.model.results import Data, Labels, Scalar, Vector
from loki_py.ruler.alerts import (
    AlertPolicy,
    Alerts,
    AlertSeries,
    RuleFailed,
    after,
    alert_labels,
    check_limit,
    labels_with,
)
from loki_py.ruler.groups import Rule, RuleGroup
from loki_py.ruler.templates import TemplateExpander

NAME = "__name__"
NOT_A_VECTOR = "rule result is not a vector or scalar"

EXPANDED_CHARS_MAX = 16 * 1024 * 1024
"""Maximum total length of the expanded templates of all alerts of a rule."""

type Sample = tuple[Labels, float]
"""The labels of a series, and its value at the time of an evaluation."""


@dataclass(frozen=True, slots=True)
class RuleOutcome:
    """The result of evaluating a rule: samples of distinct series, and its alerts."""

    samples: Sequence[Sample]
    alerts: Alerts


def samples_of(data: Data) -> list[Sample]:
    """Return a query result as samples; a scalar is a sample without labels.

    Raises: RuleFailed if the result is not a vector or scalar.
    """
    match data:
        case Vector():
            return list(zip(data.labels, data.values.tolist(), strict=True))
        case Scalar():
            return [((), data.value)]
    raise RuleFailed(NOT_A_VECTOR)


def recorded(
    record: str, labels: Mapping[str, str], found: Sequence[Sample], *, limit: int
) -> RuleOutcome:
    """Return the series that a rule records.

    Raises: RuleFailed.
    """
    added = (*labels.items(), (NAME, record))
    samples = {labels_with(series, added): value for series, value in found}
    if len(samples) < len(found):
        raise RuleFailed(
            "vector contains metrics with the same labelset after applying rule labels"
        )
    check_limit(len(samples), limit, "series")
    return RuleOutcome(tuple(samples.items()), {})


@dataclass(frozen=True, slots=True)
class AlertRule:
    """An alerting rule; its labels and annotations are templates."""

    name: str
    labels: Mapping[str, str]
    annotations: Mapping[str, str]
    policy: AlertPolicy

    @classmethod
    def of(cls, group: RuleGroup, rule: Rule) -> Self:
        policy = AlertPolicy(rule.for_ns, rule.keep_firing_for_ns, group.limit)
        return cls(rule.alert, group.labels_of(rule), rule.annotations, policy)

    @property
    def has_templates(self) -> bool:
        """Whether its templates have to be expanded, which may take long."""
        templates = (*self.labels.values(), *self.annotations.values())
        return any("{{" in text for text in templates)

    def evaluated(
        self, before: Alerts, samples: Sequence[Sample], expander: TemplateExpander
    ) -> RuleOutcome:
        """Return samples and alerts after an evaluation at `expander.at_ns`.

        Raises: RuleFailed.
        """
        found = list(self._found(samples, expander))
        alerts = after(before, found, self.policy, at_ns=expander.at_ns)
        return RuleOutcome(tuple(alert_samples(alerts)), alerts)

    def _found(
        self, samples: Sequence[Sample], expander: TemplateExpander
    ) -> Iterator[AlertSeries]:
        size = 0
        for series, value in samples:
            added = expander.expanded(self.labels, series, value)
            annotations = expander.expanded(self.annotations, series, value)
            size += sum(map(len, (*added.values(), *annotations.values())))
            if size > EXPANDED_CHARS_MAX:
                raise RuleFailed(
                    f"expanded templates have {size} or more characters; limit is "
                    f"{EXPANDED_CHARS_MAX}"
                )
            yield AlertSeries(
                alert_labels(series, added.items(), self.name),
                tuple(sorted(annotations.items())),
                value,
            )


def alert_samples(alerts: Alerts) -> Iterator[Sample]:
    """Yield the `ALERTS` and `ALERTS_FOR_STATE` samples of the active alerts."""
    for alert in alerts.values():
        if alert.is_active:
            state = (NAME, "ALERTS"), ("alertstate", alert.state.value)
            yield labels_with(alert.labels, state), 1.0
            since = ((NAME, "ALERTS_FOR_STATE"),)
            active_s = alert.active_ns // NS_PER_S
            yield labels_with(alert.labels, since), float(active_s)
