"""Immutable data classes for rules and rule groups."""

import base64
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

type RuleId = tuple[str, tuple[tuple[str, str], ...]]
"""Identifies a rule across edits of its group: its name and its unexpanded labels."""


def rule_id(name: str, labels: Mapping[str, str]) -> RuleId:
    return name, tuple(sorted(labels.items()))


@dataclass(frozen=True, slots=True)
class Rule:
    """A query whose result is recorded as series, or raises alerts.

    Exactly one of `record` and `alert` is set.

    Attributes:
        record: the name of the series.
        alert: the name of the alerts.
        expr: the query as it was written.
        for_ns: how long a series must be present before its alert fires.
        keep_firing_for_ns: how long an alert keeps firing without its series.
        labels: added to series or alerts; templates in an alerting rule.
        annotations: templates of an alert's annotations.
    """

    record: str = ""
    alert: str = ""
    expr: str = ""
    for_ns: int = 0
    keep_firing_for_ns: int = 0
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return self.record or self.alert


@dataclass(frozen=True, slots=True)
class RuleGroup:
    """Rules that are evaluated together, one after the other.

    Attributes:
        interval_ns: the time between two evaluations, 0 for the configured one.
        limit: the maximum series or alerts per rule, 0 for no limit.
        query_offset_ns: how far the query time is before the evaluation.
        labels: added to each rule; a rule's own labels take precedence.
    """

    name: str
    interval_ns: int = 0
    limit: int = 0
    query_offset_ns: int = 0
    labels: Mapping[str, str] = field(default_factory=dict)
    rules: tuple[Rule, ...] = ()

    def labels_of(self, rule: Rule) -> Mapping[str, str]:
        """Return the labels that a rule adds, including those of the group."""
        return {**self.labels, **rule.labels}

    def rule_ids(self) -> Sequence[RuleId]:
        return [rule_id(rule.name, self.labels_of(rule)) for rule in self.rules]


@dataclass(frozen=True, slots=True)
class NamedGroup:
    namespace: str
    group: RuleGroup

    @property
    def place(self) -> tuple[str, str]:
        return self.namespace, self.group.name


def in_order(groups: Iterable[NamedGroup]) -> Sequence[NamedGroup]:
    """Sort groups as Loki does when it lists groups from its object store."""
    return sorted(groups, key=_place_of)


def _place_of(each: NamedGroup) -> tuple[str, bytes]:
    # Loki's object keys contain the group name in base64.
    return each.namespace, base64.urlsafe_b64encode(each.group.name.encode())
