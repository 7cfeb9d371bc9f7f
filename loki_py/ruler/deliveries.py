"""Decide what webhooks have to be sent about the alerts of a group.

Pure. Alertmanager expects every alert again and again, and removes repeats itself. A
webhook gets each change once. So a `Delivery` records what it was sent, from the time
that an alert fires until the webhook has its resolution. Deliveries are stored with the
alerts, and so outlast restarts, outages of the webhook, and the rule itself.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from loki_py.config.ruler_schema import WebhookConfig
from loki_py.model.results import Labels
from loki_py.ruler.alerts import ALERT_NAME, Alert, Alerts, AlertState
from loki_py.ruler.groups import Rule, RuleGroup

WEBHOOK_LABEL = "webhook"
"""The label of a rule that chooses among its tenant's webhooks."""

type DeliveryKey = tuple[str, Labels]


@dataclass(frozen=True, slots=True)
class Delivery:
    """An alert for one webhook.

    Attributes:
        expr, query_ns: the rule's query, and the last time for which it had the series.
        series: the alert's labels that came from the query.
        sent_ns: when the webhook last accepted it as firing; 0 for never.
    """

    webhook: str
    alert: Alert
    expr: str
    series: Labels
    query_ns: int
    sent_ns: int = 0

    @property
    def key(self) -> DeliveryKey:
        return self.webhook, self.alert.labels

    @property
    def subject(self) -> tuple[str, bool]:
        """The rule's name and whether it fires; one message has one subject."""
        return dict(self.alert.labels)[ALERT_NAME], self.alert.is_active

    def is_due(self, config: WebhookConfig, now_ns: int) -> bool:
        if not (self.sent_ns and self.alert.is_active):
            return True
        return 0 < config.repeat_ns <= now_ns - self.sent_ns


def firing_deliveries(
    group: RuleGroup, rule: Rule, alerts: Alerts, webhooks: Sequence[str], *, at_ns: int
) -> Iterator[Delivery]:
    """Yield a delivery for each firing alert of a rule, and each webhook that gets it.

    If the rule names no webhook that exists, all get it, so that it is not lost.
    """
    added = {ALERT_NAME, *group.labels_of(rule)}
    for alert in alerts.values():
        if alert.state is not AlertState.FIRING:
            continue
        series = tuple(pair for pair in alert.labels if pair[0] not in added)
        query_ns = (alert.missing_ns or at_ns) - group.query_offset_ns
        # Only the rule chooses: a label of the series comes from the logs.
        named = WEBHOOK_LABEL in added and dict(alert.labels).get(WEBHOOK_LABEL)
        for webhook in [name for name in webhooks if name == named] or webhooks:
            yield Delivery(webhook, alert, rule.expr, series, query_ns)


def reconciled(
    before: Mapping[DeliveryKey, Delivery],
    firing: Iterable[Delivery],
    webhooks: Mapping[str, WebhookConfig],
    *,
    at_ns: int,
) -> dict[DeliveryKey, Delivery]:
    """Return the deliveries after an evaluation, the known ones first.

    An alert that is no longer firing is resolved, also if its rule is gone.
    """
    after, new = {}, {each.key: each for each in firing}
    for key, known in before.items():
        config, alert = webhooks.get(known.webhook), known.alert
        if key in new:
            sent_ns = known.sent_ns if alert.is_active else 0
            after[key] = replace(new.pop(key), sent_ns=sent_ns)
        elif config and (config.send_resolved or not known.sent_ns):
            resolved = replace(alert, resolved_ns=alert.resolved_ns or at_ns)
            after[key] = replace(known, alert=resolved)
    return after | new
