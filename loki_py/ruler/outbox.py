"""Send the deliveries of one group to their webhooks, and retry until they arrive."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain, islice

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import backoff_s, end_task, supervise
from loki_py.client.connection import RequestFailed
from loki_py.ruler.deliveries import Delivery, DeliveryKey, reconciled
from loki_py.ruler.webhooks import Webhooks

ALERTS_MAX = 100
"""Maximum alerts per message."""

PAUSE_S_MIN, PAUSE_S_MAX = 0.5, 60.0

_log = logger_of("ruler")


class Outbox:
    """Runs a task for each webhook that has deliveries due, so none delays another.

    Args:
        of_tenant: returns the known deliveries of the tenant's existing groups.
    """

    def __init__(
        self,
        tenant: str,
        webhooks: Webhooks,
        of_tenant: Callable[[], Iterable[Delivery]],
    ) -> None:
        self.deliveries: dict[DeliveryKey, Delivery] = {}
        self._tenant, self._webhooks, self._of_tenant = tenant, webhooks, of_tenant
        config = webhooks.config
        self._configs = {n: config.webhooks[n] for n in config.webhooks_of(tenant)}
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def update(self, firing: Iterable[Delivery], *, at_ns: int) -> None:
        """Replace the firing alerts, and start to send what has changed."""
        after = reconciled(self.deliveries, firing, self._configs, at_ns=at_ns)
        count_max = self._webhooks.config.queue_max
        if len(after) > count_max:
            _log.warning("too many alerts for webhooks", tenant=self._tenant)
        self.deliveries = dict(islice(after.items(), count_max))
        for name in self._configs:
            is_idle = name not in self._tasks or self._tasks[name].done()
            if is_idle and self._due(name):
                run = partial(self._run, name)
                self._tasks[name] = supervise(run, "webhook", is_essential=False)

    def resolve_all(self, *, at_ns: int) -> None:
        """Resolve the alerts of a removed group, unless they fire in another one."""
        for each in self._of_tenant():
            if each.alert.is_active:
                self.deliveries.pop(each.key, None)
        self.update((), at_ns=at_ns)

    async def close(self, *, wait_s: float) -> None:
        """Stop sending, after at most `wait_s`."""
        if self._tasks:
            await asyncio.wait(self._tasks.values(), timeout=wait_s)
        for task in self._tasks.values():
            await end_task(task)

    def _due(self, name: str) -> list[list[Delivery]]:
        """Return the next message of each subject."""
        now_ns = self._webhooks.clock.now_ns()
        by_subject: dict[object, list[Delivery]] = {}
        for each in self.deliveries.values():
            if each.webhook == name and each.is_due(self._configs[name], now_ns):
                by_subject.setdefault(each.subject, []).append(each)
        return [each[:ALERTS_MAX] for each in by_subject.values()]

    async def _run(self, name: str) -> None:
        failures = 0
        while messages := self._due(name):
            # Messages take turns, so that one that is refused does not block the rest.
            message = messages[failures % len(messages)]
            name_fires = partial(self._fires, name, message[0].subject[0])
            try:
                sent = await self._webhooks.send(self._tenant, message, name_fires)
            except RequestFailed as error:
                if not failures:
                    _log.warning("alerts were not sent", webhook=name, error=str(error))
                failures += 1
                pause_s = backoff_s(failures, min_s=PAUSE_S_MIN, max_s=PAUSE_S_MAX)
                wanted_s = min(error.retry_after_s or 0, PAUSE_S_MAX)
                await asyncio.sleep(max(pause_s, wanted_s))
            else:
                failures = 0
                self._mark_sent(sent)

    def _fires(self, webhook: str, alert_name: str) -> bool:
        return any(
            each.webhook == webhook and each.subject == (alert_name, True)
            for each in chain(self.deliveries.values(), self._of_tenant())
        )

    def _mark_sent(self, message: Sequence[Delivery]) -> None:
        now_ns = self._webhooks.clock.now_ns()
        for sent in message:
            current = self.deliveries.get(sent.key)
            if current is None or current.subject != sent.subject:
                continue  # it changed during the request
            if current.alert.is_active:
                self.deliveries[sent.key] = replace(current, sent_ns=now_ns)
            else:
                del self.deliveries[sent.key]
