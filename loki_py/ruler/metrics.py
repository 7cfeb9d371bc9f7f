"""The ruler's metrics, under the names that Loki's dashboards and alerts use."""

from typing import Any

from prometheus_client import CollectorRegistry, Counter, Gauge


class Family:
    """Makes metrics that have the same labels, and removes their series together."""

    def __init__(self, registry: CollectorRegistry, prefix: str, *labels: str) -> None:
        self._registry, self._prefix, self._labels = registry, prefix, labels
        self._metrics: list[Counter | Gauge] = []

    def add(self, name: str, text: str, *, prefix: str = "") -> Any:
        """Return a new counter if the name ends in `_total`, else a gauge."""
        kind = Counter if name.endswith("_total") else Gauge
        name = (prefix or self._prefix) + name
        self._metrics.append(kind(name, text, self._labels, registry=self._registry))
        return self._metrics[-1]

    def forget(self, *values: str) -> None:
        for metric in self._metrics:
            metric.remove(*values)


class GroupMetrics(Family):
    """Evaluation metrics; `rule_group` is the namespace and the name of the group."""

    def __init__(self, registry: CollectorRegistry) -> None:
        super().__init__(registry, "loki_prometheus_rule_", "user", "rule_group")
        add = self.add
        self.evaluations = add("evaluations_total", "Evaluations of rules.")
        self.failures = add(
            "evaluation_failures_total", "Evaluations of rules that failed."
        )
        self.iterations = add(
            "group_iterations_total",
            "Evaluations of groups that were due, missed ones included.",
        )
        self.missed = add(
            "group_iterations_missed_total",
            "Evaluations that were skipped because an earlier one took too long.",
        )
        self.interval = add(
            "group_interval_seconds", "The time between two evaluations."
        )
        self.duration = add(
            "group_last_duration_seconds", "How long the last evaluation took."
        )
        self.evaluated_at = add(
            "group_last_evaluation_timestamp_seconds", "When the last evaluation was."
        )
        self.samples = add(
            "group_last_evaluation_samples",
            "Samples that the last evaluation produced.",
        )
        self.rules = add("group_rules", "The rules of the group.")
        self.delay = add(
            "group_last_delay_seconds",
            "How much later than it was due the last evaluation ended.",
            prefix="loki_py_rule_",
        )
        self.read = Family(registry, "loki_ruler_", "user").add(
            "config_last_reload_successful",
            "Whether the rules of the tenant could be read the last time.",
        )


class NotifierMetrics(Family):
    def __init__(self, registry: CollectorRegistry) -> None:
        prefix, add = "loki_prometheus_notifications_", self.add
        super().__init__(registry, prefix, "user", "alertmanager")
        self.sent = add("sent_total", "Alerts that Alertmanager accepted.")
        self.errors = add(
            "errors_total", "Alerts in requests that failed; most are sent again."
        )
        self.dropped = add(
            "dropped_total",
            "Alerts that were not sent: they were refused, or too many waited.",
        )
        self.waiting = add("queue_length", "Alerts that wait to be sent.")


class WebhookMetrics(Family):
    def __init__(self, registry: CollectorRegistry) -> None:
        super().__init__(registry, "loki_py_ruler_webhook_", "webhook")
        self.sent = self.add("sent_total", "Messages that the webhook accepted.")
        self.failed = self.add("failed_total", "Requests that failed; all are retried.")


class WriterMetrics(Family):
    """Remote write metrics, by receiver; those in `tenants` are by tenant only."""

    def __init__(self, registry: CollectorRegistry) -> None:
        prefix, add = "loki_ruler_wal_prometheus_remote_storage_", self.add
        super().__init__(registry, prefix, "tenant", "remote_name", "url")
        self.tenants = Family(registry, "loki_ruler_wal_", "tenant")
        self.ready = self.tenants.add(
            "appender_ready", "1 if samples of the tenant can be kept on disk, else 0."
        )
        self.appended = self.tenants.add(
            "samples_appended_total", "Samples kept on disk until they are sent."
        )
        self.newest = self.tenants.add(
            "highest_timestamp_in_seconds",
            "The time of the newest samples.",
            prefix=prefix,
        )
        self.sent = add("samples_total", "Samples that the receiver accepted.")
        self.failed = add(
            "samples_failed_total", "Samples that the receiver rejected permanently."
        )
        self.retried = add(
            "samples_retried_total", "Samples in requests that were repeated."
        )
        self.dropped = add(
            "samples_dropped_total",
            "Samples that were not sent because they were too old, or too many waited.",
        )
        self.pending = add("samples_pending", "Samples that wait to be sent.")
        self.sent_newest = add(
            "queue_highest_sent_timestamp_seconds",
            "The time of the newest samples that were sent.",
        )
