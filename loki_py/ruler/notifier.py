"""Send firing and resolved alerts to every Alertmanager.

There is one queue for each pair of tenant and Alertmanager, so no queue delays another.
A failed request is retried with the newest state of its alerts.
"""

import asyncio
import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from urllib.parse import quote_plus

import msgspec

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import backoff_s, end_task, supervise
from loki_py.base.time_units import NS_PER_MS
from loki_py.client.connection import RequestFailed
from loki_py.config.limits import Limits
from loki_py.config.ruler_schema import (
    AlertmanagerConfig,
    RulerConfig,
    with_alertmanager,
)
from loki_py.errors import ConfigInvalid
from loki_py.logql.parser import parse
from loki_py.logql.printer import print_expr
from loki_py.model.results import Labels
from loki_py.ruler.alerts import Alert, labels_with
from loki_py.ruler.metrics import NotifierMetrics
from loki_py.ruler.receivers import Alertmanagers, Receiver, alertmanager_target
from loki_py.ruler.relabel import relabelled

BATCH_MAX = 256
"""Maximum notifications per request."""

_ENDS_AFTER = 4
"""Alertmanager considers an alert resolved when it has missed this many resends."""

_HTML = str.maketrans({"<": "\\u003c", ">": "\\u003e", "&": "\\u0026"})


@dataclass(frozen=True, slots=True)
class Notification:
    """An alert as it is sent to `POST /api/v2/alerts`.

    Attributes:
        ends_ns: when it was resolved, or when it expires unless it is sent again.
        link: a URL that opens the rule's query.
    """

    labels: Labels
    annotations: Labels
    starts_ns: int
    ends_ns: int
    link: str

    def as_json(self) -> Mapping[str, object]:
        return {
            "annotations": dict(self.annotations),
            "endsAt": _time_of(self.ends_ns),
            "startsAt": _time_of(self.starts_ns),
            "generatorURL": self.link,
            "labels": dict(self.labels),
        }


def notification_of(
    alert: Alert, link: str, *, at_ns: int, repeated_ns: int
) -> Notification:
    """Return the notification for a firing or resolved alert.

    Args:
        at_ns: the evaluation after which it is sent.
        repeated_ns: the minimum time until it is sent again.
    """
    ends_ns = alert.resolved_ns or at_ns + _ENDS_AFTER * repeated_ns
    return Notification(alert.labels, alert.annotations, alert.fired_ns, ends_ns, link)


def link_to(query: str, *, external_url: str, datasource_uid: str) -> str:
    """Return the URL that opens a query in Grafana's Explore view."""
    pane: dict[str, object] = {"expr": print_expr(parse(query)), "queryType": "range"}
    if datasource_uid:
        pane["datasource"] = {"type": "loki", "uid": datasource_uid}
    left = json.dumps({"queries": [pane]}, separators=(",", ":"), ensure_ascii=False)
    return f"{external_url}/explore?left={quote_plus(left.translate(_HTML))}"


def encode_notices(notices: Iterable[Notification]) -> bytes:
    return msgspec.json.encode([each.as_json() for each in notices])


def _time_of(time_ns: int) -> str:
    """Print a time with three decimals, as Prometheus does."""
    return print_time(time_ns).replace("Z", f".{time_ns // NS_PER_MS % 1000:03d}Z")


class NotificationQueue:
    """The newest unsent notification per alert; drops the oldest beyond `count_max`."""

    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        self._waiting: dict[Labels, Notification] = {}

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, notices: Iterable[Notification]) -> int:
        """Queue notifications, replacing older ones; return how many were dropped."""
        for notice in notices:
            self._waiting.pop(notice.labels, None)
            self._waiting[notice.labels] = notice
        return self._drop()

    def take(self) -> Sequence[Notification]:
        """Remove and return the oldest notifications, as many as fit a request."""
        labels = list(self._waiting)[:BATCH_MAX]
        return [self._waiting.pop(each) for each in labels]

    def requeue(self, notices: Iterable[Notification]) -> int:
        """Requeue notifications unless superseded; return how many were dropped."""
        self._waiting = {each.labels: each for each in notices} | self._waiting
        return self._drop()

    def _drop(self) -> int:
        dropped = list(self._waiting)[: max(len(self) - self._count_max, 0)]
        for labels in dropped:
            del self._waiting[labels]
        return len(dropped)


PAUSE_S_MIN, PAUSE_S_MAX = 0.2, 15.0
"""Bounds of the backoff between two attempts."""

RETRY_AFTER_S_MAX = 60.0
"""The longest `Retry-After` that is obeyed; waiting longer lets firing alerts
expire."""

SHUTDOWN_SEND_S = 2.0
"""How long sending may continue at shutdown; the next process resends the alerts."""

_HEADERS = {"Content-Type": "application/json"}
_log = logger_of("ruler")


def alertmanager_of(config: RulerConfig, limits: Limits) -> AlertmanagerConfig:
    """Return where the alerts of a tenant are sent; the tenant's overrides win."""
    return with_alertmanager(config, limits.rules_alertmanager)


class Notifier:
    """Sends the notifications of all tenants.

    Args:
        config_of: returns the settings of a tenant.
        external_labels: added to alerts that do not have them.
    """

    def __init__(
        self,
        config_of: Callable[[str], AlertmanagerConfig],
        external_labels: Mapping[str, str],
        clock: Clock,
        metrics: NotifierMetrics,
    ) -> None:
        self._alertmanagers = Alertmanagers(clock)
        self._config_of = config_of
        self._external = external_labels
        self._clock = clock
        self._metrics = metrics
        self._queues: dict[str, dict[str, _Queue]] = {}  # by tenant and URL

    async def start(self) -> None:
        """Do nothing: each queue starts with its first notification."""

    async def stop(self) -> None:
        queues = [queue for own in self._queues.values() for queue in own.values()]
        await asyncio.gather(*(queue.stop() for queue in queues))

    async def send(self, tenant: str, notices: Iterable[Notification]) -> None:
        """Queue notifications for each Alertmanager of the tenant."""
        config = self._config_of(tenant)
        try:
            changed = list(self._with_final_labels(notices, config))
        except ConfigInvalid as error:
            _log.error("alerts are not sent", tenant=tenant, error=str(error))
            return
        urls = await self._alertmanagers.urls_of(config)
        queues = self._queues.setdefault(tenant, {})
        for url in urls:
            if url not in queues:
                queues[url] = _Queue(tenant, url, config, self._clock, self._metrics)
            queues[url].config = config
            queues[url].add(changed)
        for removed in [queues.pop(url) for url in queues.keys() - urls]:
            self._metrics.forget(*removed.label)
            await removed.close()

    async def forget(self, tenant: str) -> None:
        """Stop the queues of a tenant that has no groups here any more."""
        for url, queue in self._queues.pop(tenant, {}).items():
            await queue.stop()
            # Keep the metrics if the tenant got a new queue while this one stopped.
            if url not in self._queues.get(tenant, ()):
                self._metrics.forget(*queue.label)

    def _with_final_labels(
        self, notices: Iterable[Notification], config: AlertmanagerConfig
    ) -> Iterable[Notification]:
        """Yield the notifications with external labels and relabelling applied."""
        for notice in notices:
            own = labels_with(tuple(self._external.items()), notice.labels)
            labels = relabelled(own, config.alert_relabel_configs)
            if labels:
                yield replace(notice, labels=labels)


class _Queue:
    """The notifications of one tenant for one Alertmanager."""

    def __init__(
        self,
        tenant: str,
        url: str,
        config: AlertmanagerConfig,
        clock: Clock,
        metrics: NotifierMetrics,
    ) -> None:
        self.config = config
        self._waiting = NotificationQueue(config.queue_max)
        self._receiver = Receiver(
            lambda: alertmanager_target(
                url,
                self.config.alertmanager_client,
                tenant=tenant,
                timeout_ns=self.config.request_ns_max,
            ),
            clock,
            refresh_ns=config.refresh_ns,
        )
        self.label = label = tenant, url.rpartition("@")[2]
        self._sent = metrics.sent.labels(*label)
        self._errors = metrics.errors.labels(*label)
        self._dropped = metrics.dropped.labels(*label)
        metrics.waiting.labels(*label).set_function(lambda: len(self._waiting))
        self._sending = asyncio.Lock()
        self._added = asyncio.Event()
        self._task = supervise(self._run, "notifier", is_essential=False)

    def add(self, notices: Iterable[Notification]) -> None:
        self._dropped.inc(self._waiting.add(notices))
        self._added.set()

    async def stop(self) -> None:
        """Try for SHUTDOWN_SEND_S to send the queued notifications, then close."""
        try:
            async with asyncio.timeout(SHUTDOWN_SEND_S):
                await self._send_all()
        except TimeoutError:
            _log.info("alerts are sent after the next start", count=len(self._waiting))
        await self.close()

    async def close(self) -> None:
        await end_task(self._task)
        self._receiver.close()

    async def _run(self) -> None:
        while True:
            await self._send_all()
            await self._added.wait()

    async def _send_all(self) -> None:
        async with self._sending:
            self._added.clear()
            failures = 0
            while notices := self._waiting.take():
                retry_after_s = await self._send(notices, is_first=not failures)
                if retry_after_s is None:
                    failures = 0
                    continue
                failures += 1
                pause_s = backoff_s(failures, min_s=PAUSE_S_MIN, max_s=PAUSE_S_MAX)
                await asyncio.sleep(max(pause_s, min(retry_after_s, RETRY_AFTER_S_MAX)))

    async def _send(
        self, notices: Sequence[Notification], *, is_first: bool
    ) -> float | None:
        """Send a request; if it must be retried, return the minimum delay."""
        try:
            await self._receiver.post(encode_notices(notices), _HEADERS)
        except RequestFailed as error:
            self._errors.inc(len(notices))
            if is_first:
                _log.warning("alerts were not sent", error=str(error))
            if 400 <= error.status < 500 and error.status != 429:
                self._dropped.inc(len(notices))
                return None
            self._dropped.inc(self._waiting.requeue(notices))
            return error.retry_after_s or 0.0
        self._sent.inc(len(notices))
        return None
