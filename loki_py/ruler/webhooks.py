"""Post alerts to the configured webhooks, each with sample lines and a link."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.client.connection import RequestFailed
from loki_py.config.ruler_schema import RulerConfig
from loki_py.errors import LokiError
from loki_py.ruler.deliveries import Delivery
from loki_py.ruler.metrics import WebhookMetrics
from loki_py.ruler.receivers import Receiver, webhook_target
from loki_py.ruler.webhook_messages import (
    BODIES,
    DETAILED_MAX,
    Body,
    Message,
    Search,
    search_of,
)

SAMPLES_S_MAX = 5.0
"""How long the sample lines may delay a message."""

type FindLines = Callable[[str, Search, int], Awaitable[list[str]]]
"""Returns the newest lines, given tenant, search and limit. Raises: LokiError."""

_HEADERS = {"Content-Type": "application/json"}
_MAY_MEAN_TOO_LONG = frozenset({400, 413, 422})
_log = logger_of("ruler")


class Webhooks:
    """The connections to all webhooks; each gets one request at a time.

    Args:
        no_auth_tenant: see `WebhookConfig.tenants`.

    Attributes:
        failing: the webhooks whose last request failed, or whose files were unreadable.
    """

    def __init__(
        self,
        config: RulerConfig,
        ui_url: str,
        find_lines: FindLines,
        clock: Clock,
        metrics: WebhookMetrics,
        *,
        no_auth_tenant: str = "fake",
    ) -> None:
        self.config, self.clock, self._no_auth_tenant = config, clock, no_auth_tenant
        self._ui_url, self._find_lines, self._metrics = ui_url, find_lines, metrics
        target = partial(webhook_target, timeout_ns=config.request_ns_max)
        self._receivers = {
            name: Receiver(partial(target, own), clock, refresh_ns=config.refresh_ns)
            for name, own in config.webhooks.items()
        }
        self.failing: set[str] = set()
        self._locks = {name: asyncio.Lock() for name in config.webhooks}

    async def start(self) -> None:
        """Report unreadable files now, instead of during the first incident."""
        for name, own in self.config.webhooks.items():
            try:
                webhook_target(own, timeout_ns=self.config.request_ns_max)
            except (OSError, ValueError) as error:
                self.failing.add(name)
                _log.error("webhook cannot be used", webhook=name, error=str(error))

    async def stop(self) -> None:
        for receiver in self._receivers.values():
            receiver.close()

    async def send(
        self, tenant: str, alerts: Sequence[Delivery], name_fires: Callable[[], bool]
    ) -> Sequence[Delivery]:
        """Send the message about alerts of one webhook and subject; return those in it.

        Each attempt queries the sample lines, because they may have been deleted.

        Raises: RequestFailed.
        """
        name, labels = alerts[0].webhook, self.config.external_labels
        own = self.config.webhooks[name]
        gets_lines = own.tenants is not None or tenant == self._no_auth_tenant
        lines_count = own.sample_lines if gets_lines else 0
        samples = await self._samples(tenant, alerts[:DETAILED_MAX], lines_count)
        try:
            # With the status taken under the lock, the last message has the newest.
            async with self._locks[name]:
                message = Message(
                    tenant, alerts, samples, self._ui_url, labels, name_fires()
                )
                count = await self._post(name, BODIES[own.format](message))
        except RequestFailed:
            self.failing.add(name)
            self._metrics.failed.labels(name).inc()
            raise
        self.failing.discard(name)
        self._metrics.sent.labels(name).inc()
        return alerts[:count]

    async def _post(self, name: str, bodies: Iterator[Body]) -> int:
        """Send ever shorter bodies until one is taken; return the count of its alerts.

        Raises: RequestFailed.
        """
        body = next(bodies)
        while True:
            try:
                await self._receivers[name].post(body.data, _HEADERS)
            except RequestFailed as error:
                size = len(body.data)
                shorter = next((b for b in bodies if len(b.data) < size), None)
                if error.status not in _MAY_MEAN_TOO_LONG or shorter is None:
                    raise
                body = shorter
            else:
                return body.alerts_count

    async def _samples(
        self, tenant: str, alerts: Sequence[Delivery], count: int
    ) -> list[list[str]]:
        """Return lines for as many of the alerts as possible."""
        found = []
        try:
            async with asyncio.timeout(SAMPLES_S_MAX):
                for each in alerts:
                    is_news = each.alert.is_active or not each.sent_ns
                    search = search_of(each) if count and is_news else None
                    found.append(
                        await self._find_lines(tenant, search, count) if search else []
                    )
        except (LokiError, TimeoutError) as error:
            _log.warning("alert has no sample lines", tenant=tenant, error=repr(error))
        return found
