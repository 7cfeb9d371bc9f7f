"""Format the state of rules as Prometheus's API does, for Grafana. Pure."""

from collections.abc import Collection, Iterable, Sequence
from functools import lru_cache
from math import isfinite
from typing import Any

import numpy as np

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import QueryInvalid
from loki_py.logql.literals import print_float
from loki_py.logql.parser import parse_syntax
from loki_py.logql.printer import print_expr
from loki_py.ruler.alerts import Alert
from loki_py.ruler.catalog import GroupStatus
from loki_py.ruler.group_run import RuleState
from loki_py.ruler.groups import Rule, RuleGroup
from loki_py.ruler.trial import TriedRule

QUERIES_CACHED_MAX = 16_384
"""The maximum number of queries whose canonical form is cached, across all tenants."""

_NEVER = "0001-01-01T00:00:00Z"


def groups_shown(
    groups: Iterable[GroupStatus],
    *,
    interval_ns: int,
    kind: str = "",
    namespaces: Collection[str] = (),
    groups_named: Collection[str] = (),
    names: Collection[str] = (),
) -> Sequence[dict[str, Any]]:
    """Return the groups that have a rule matching the filters.

    Args:
        interval_ns: the default for groups without an interval.
        kind: `alert` or `record`; "" for both.
        namespaces, groups_named, names: the namespaces, group names and rule names to
            include; an empty collection includes all.
    """
    found = []
    for each in sorted(groups, key=lambda each: each.named.place):
        group = each.named.group
        if namespaces and each.named.namespace not in namespaces:
            continue
        if groups_named and group.name not in groups_named:
            continue
        rules = [
            _rule_shown(group, rule, status)
            for rule, status in zip(group.rules, each.rules, strict=True)
            if (not kind or getattr(rule, kind)) and (not names or rule.name in names)
        ]
        if rules:
            found.append(_group_shown(each, rules, interval_ns))
    return found


def alerts_shown(groups: Iterable[GroupStatus]) -> Sequence[dict[str, Any]]:
    """Return all alerts that are pending or firing."""
    in_order = sorted(groups, key=lambda each: each.named.place)
    return [a for group in in_order for rule in group.rules for a in _active(rule)]


def trial_shown(group: RuleGroup, rules: Sequence[TriedRule]) -> dict[str, Any]:
    """Return the JSON for a dry run of a rule group: each rule's outcome and cost."""
    return {"name": group.name, "rules": [_tried_shown(tried) for tried in rules]}


def _tried_shown(tried: TriedRule) -> dict[str, Any]:
    rule, cost = tried.rule, tried.cost
    fields = {
        "name": rule.name,
        "type": "alerting" if rule.alert else "recording",
        "query": _normal_form(rule.expr),
        "evaluations": tried.evaluations_count,
        "failed": tried.failed_count,
        "lastError": tried.error,
        "cost": {
            "seconds": cost.duration_ns / NS_PER_S,
            "bytes": cost.read_bytes,
            "lines": cost.lines_count,
        },
    }
    if rule.record:
        return {**fields, "series": tried.series_count}
    return {
        **fields,
        "pendingOnly": tried.pending_count,
        "fired": tried.firings_count,
        "alerts": [
            {
                "labels": dict(alert.labels),
                "annotations": dict(alert.annotations),
                "value": _scientific(alert.value),
                "activeAt": _time(alert.active_ns),
                "firedAt": _time(alert.fired_ns),
                "resolvedAt": _time(alert.resolved_ns) if alert.resolved_ns else None,
            }
            for alert in tried.firings
        ],
    }


def _group_shown(
    each: GroupStatus, rules: Sequence[dict[str, Any]], interval_ns: int
) -> dict[str, Any]:
    group = each.named.group
    return {
        "name": group.name,
        "file": each.named.namespace,
        "rules": rules,
        "interval": _seconds(group.interval_ns or interval_ns),
        "limit": group.limit,
        "lastEvaluation": _time(each.evaluated_ns),
        "evaluationTime": _seconds(each.duration_ns),
    }


def _rule_shown(group: RuleGroup, rule: Rule, status: RuleState) -> dict[str, Any]:
    last = {
        "health": status.health,
        "lastError": status.error or "",
        "type": "alerting" if rule.alert else "recording",
        "lastEvaluation": _time(status.evaluated_ns),
        "evaluationTime": _seconds(status.duration_ns),
    }
    labels = dict(sorted(group.labels_of(rule).items()))
    query = _normal_form(rule.expr)
    if rule.record:
        return {"name": rule.record, "query": query, "labels": labels, **last}
    keep_ns = rule.keep_firing_for_ns
    return {
        "state": status.state,
        "name": rule.alert,
        "query": query,
        "duration": _seconds(rule.for_ns),
        **({"keepFiringFor": _seconds(keep_ns)} if keep_ns else {}),
        "labels": labels,
        "annotations": dict(sorted(rule.annotations.items())),
        "alerts": _active(status),
        **last,
    }


def _active(rule: RuleState) -> list[dict[str, Any]]:
    return [_alert_shown(alert) for alert in rule.alerts.values() if alert.is_active]


def _alert_shown(alert: Alert) -> dict[str, Any]:
    return {
        "labels": dict(alert.labels),
        "annotations": dict(alert.annotations),
        "state": alert.state.value,
        "activeAt": _time(alert.active_ns),
        "value": _scientific(alert.value),
    }


@lru_cache(maxsize=QUERIES_CACHED_MAX)
def _normal_form(query: str) -> str:
    try:
        return print_expr(parse_syntax(query))
    except QueryInvalid:
        return query


def _scientific(value: float) -> str:
    """Format a number as Go's FormatFloat(v, 'e', -1, 64) does."""
    if not isfinite(value):
        return print_float(value)
    return np.format_float_scientific(value, trim="-")


def _seconds(duration_ns: int) -> float:
    """Return the duration in seconds, as an int if it has no fraction."""
    whole, rest = divmod(duration_ns, NS_PER_S)
    return whole if rest == 0 else duration_ns / NS_PER_S


def _time(time_ns: int) -> str:
    return print_time(time_ns, fraction=True) if time_ns else _NEVER
