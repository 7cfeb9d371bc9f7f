"""The state machine of a rule's alerts.

Pure: `after` takes the previous alerts and the result of the rule's expression, and
returns the new alerts. An alert is identified by its labels.

    series in the result  -> PENDING, and FIRING once it was active for `for_ns`
    series missing        -> a PENDING alert is dropped; a FIRING one keeps firing for
                             `keep_firing_ns`, and then is RESOLVED for RESOLVED_NS
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum

from loki_py.base.time_units import MINUTE_NS
from loki_py.errors import RequestRejected
from loki_py.model.results import Labels

ALERT_NAME = "alertname"

RESOLVED_NS = 15 * MINUTE_NS
"""How long a resolved alert is retained, so that every Alertmanager is notified."""

RESTART_NS = 10 * MINUTE_NS
"""An outage up to this long counts as a restart, which does not change alerts."""


class RuleFailed(RequestRejected):
    """A rule cannot be evaluated; the API shows the message as its last error."""


class AlertState(Enum):
    """The states of an alert; the values are the names that API clients expect."""

    PENDING = "pending"
    FIRING = "firing"
    RESOLVED = "inactive"


@dataclass(frozen=True, slots=True)
class AlertSeries:
    """A series of a rule's result, with the labels and annotations of its alert."""

    labels: Labels
    annotations: Labels
    value: float


@dataclass(frozen=True, slots=True)
class Alert:
    """An alert; times are those of evaluations, 0 for never.

    Attributes:
        active_ns: the first evaluation that returned its series.
        fired_ns: when it started firing.
        missing_ns: the first evaluation that no longer returned its series.
        resolved_ns: when it stopped firing.
        sent_ns: the last evaluation that sent it to Alertmanager.
    """

    labels: Labels
    annotations: Labels
    value: float
    active_ns: int
    fired_ns: int = 0
    missing_ns: int = 0
    resolved_ns: int = 0
    sent_ns: int = 0

    @property
    def state(self) -> AlertState:
        if self.resolved_ns:
            return AlertState.RESOLVED
        return AlertState.FIRING if self.fired_ns else AlertState.PENDING

    @property
    def is_active(self) -> bool:
        """Whether it is pending or firing."""
        return not self.resolved_ns


Alerts = Mapping[Labels, Alert]
"""The alerts of a rule by their labels."""


@dataclass(frozen=True, slots=True)
class AlertPolicy:
    """When the alerts of a rule fire.

    Attributes:
        for_ns: how long a series must be present before its alert fires.
        keep_firing_ns: how long an alert keeps firing after its series disappears.
        limit: the maximum number of active alerts; 0 or less for no limit.
    """

    for_ns: int = 0
    keep_firing_ns: int = 0
    limit: int = 0


def alert_labels(series: Labels, added: Iterable[tuple[str, str]], name: str) -> Labels:
    """Return an alert's labels: the series' labels, the rule's, and `alertname`."""
    return labels_with(series, (*added, (ALERT_NAME, name)))


def labels_with(series: Labels, added: Iterable[tuple[str, str]]) -> Labels:
    """Return the series' labels, overridden by `added`; "" removes a label."""
    labels = {**dict(series), **dict(added)}
    return tuple(sorted(pair for pair in labels.items() if pair[1]))


def after(
    before: Alerts, found: Sequence[AlertSeries], policy: AlertPolicy, *, at_ns: int
) -> dict[Labels, Alert]:
    """Return the alerts after an evaluation.

    Raises: RuleFailed if two alerts have the same labels, or the limit is exceeded.
    """
    present = {each.labels: each for each in found}
    if len(present) < len(found):
        raise RuleFailed(
            "vector contains metrics with the same labelset after applying alert labels"
        )
    alerts: dict[Labels, Alert] = {}
    for labels, series in present.items():
        known = before.get(labels)
        if known is None or not known.is_active:
            known = Alert(labels, series.annotations, series.value, at_ns)
        is_due = at_ns - known.active_ns >= policy.for_ns
        alerts[labels] = replace(
            known,
            annotations=series.annotations,
            value=series.value,
            missing_ns=0,
            fired_ns=known.fired_ns or (at_ns if is_due else 0),
        )
    for labels, alert in before.items():
        if labels not in present:
            missed = _after_missing(alert, policy, at_ns)
            if missed is not None:
                alerts[labels] = missed
    check_limit(sum(each.is_active for each in alerts.values()), policy.limit, "alerts")
    return alerts


def _after_missing(alert: Alert, policy: AlertPolicy, at_ns: int) -> Alert | None:
    """Return the next state of an alert whose series is missing; None drops it."""
    if alert.resolved_ns:
        return None if at_ns - alert.resolved_ns > RESOLVED_NS else alert
    if not alert.fired_ns:
        return None
    missing_ns = alert.missing_ns or at_ns
    if at_ns - missing_ns < policy.keep_firing_ns:
        return replace(alert, missing_ns=missing_ns)
    return replace(alert, missing_ns=missing_ns, resolved_ns=at_ns)


def check_limit(count: int, limit: int, what: str) -> None:
    """Raise RuleFailed if a rule has more results than its group allows."""
    if 0 < limit < count:
        raise RuleFailed(f"exceeded limit of {limit} with {count} {what}")


def under_policy(before: Alerts, policy: AlertPolicy, *, as_of_ns: int) -> Alerts:
    """Return the alerts of a changed rule; if `for` grew, they may be pending again.

    Args:
        as_of_ns: the time of the evaluation that produced the alerts.
    """
    return {
        labels: replace(alert, fired_ns=0, sent_ns=0)
        if alert.is_active and alert.active_ns + policy.for_ns > as_of_ns
        else alert
        for labels, alert in before.items()
    }


def after_outage(
    alerts: Alerts,
    policy: AlertPolicy,
    outage_ns: range,
    *,
    grace_ns: int,
    tolerated_ns: int,
) -> Alerts:
    """Return the alerts after a time in which no ruler evaluated their group.

    An outage of up to RESTART_NS changes nothing. A longer outage does not count
    towards `for`, and pending alerts stay pending for at least `grace_ns`. After an
    outage longer than `tolerated_ns`, all alerts are dropped.
    """
    if len(outage_ns) <= RESTART_NS:
        return alerts
    if len(outage_ns) > tolerated_ns:
        return {}
    earliest_ns = outage_ns.stop + grace_ns - policy.for_ns

    def shifted(alert: Alert) -> Alert:
        if alert.state is not AlertState.PENDING:
            return alert
        active_ns = max(alert.active_ns + len(outage_ns), earliest_ns)
        return replace(alert, active_ns=min(active_ns, outage_ns.stop))

    return {labels: shifted(alert) for labels, alert in alerts.items()}


def due_for_sending(alert: Alert, *, at_ns: int, resend_ns: int) -> bool:
    """Return whether this evaluation sends the alert to Alertmanager."""
    if alert.state is AlertState.PENDING:
        return False
    return alert.resolved_ns > alert.sent_ns or at_ns > alert.sent_ns + resend_ns
