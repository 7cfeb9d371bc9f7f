"""Evaluate a group periodically, at times that are the same after each restart.

A group is due at T = k · interval + offset. The offset is a hash of the group's name,
so groups with the same interval run at different times. If an evaluation takes so long
that several more become due, only the newest of them runs.
"""

import asyncio
from contextlib import suppress
from functools import partial

import mmh3

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.scheduler import FairSemaphore
from loki_py.base.runtime.tasks import backoff_s, end_task, isolated, supervise
from loki_py.base.time_units import MINUTE_NS, NS_PER_MS, NS_PER_S
from loki_py.errors import LokiError
from loki_py.ruler.alert_store import AlertStore, encode_alerts
from loki_py.ruler.group_run import GroupRun
from loki_py.ruler.metrics import GroupMetrics
from loki_py.ruler.notifier import SHUTDOWN_SEND_S
from loki_py.ruler.outbox import Outbox

STORED_NS = 5 * MINUTE_NS
"""How often unchanged alerts are stored again. After an outage, the age of the stored
alerts shows how long the outage lasted."""

DELETED_SEND_S = 10.0
"""How long the resolutions of a deleted group are sent to webhooks at a time."""

_log = logger_of("ruler")


def offset_ns_of(tenant: str, namespace: str, name: str, *, interval_ns: int) -> int:
    """Return a group's offset from multiples of the interval, in whole ms."""
    low, _ = mmh3.hash64(f"{tenant}/{namespace}/{name}".encode(), signed=False)
    return low % max(interval_ns // NS_PER_MS, 1) * NS_PER_MS


def last_due_ns(now_ns: int, *, interval_ns: int, offset_ns: int) -> int:
    """Return the most recent time at which a group was due."""
    return (now_ns - offset_ns) // interval_ns * interval_ns + offset_ns


async def end_alerts(outbox: Outbox, store: AlertStore, *, now_ns: int) -> None:
    """Send the resolutions of a removed group; store only those that did not arrive.

    Alertmanager gets none, because it resolves the alerts that are not sent again.

    Raises: Unavailable.
    """
    outbox.resolve_all(at_ns=now_ns)
    await outbox.close(wait_s=DELETED_SEND_S)
    if outbox.deliveries:
        data = encode_alerts(0, (), outbox.deliveries.values())
        await asyncio.to_thread(store.write, data, now_ns=now_ns)
    else:
        await asyncio.to_thread(store.forget)


class GroupTask:
    """Evaluates a group until it is stopped.

    Args:
        slots: limits how many groups are evaluated at once.
        before: the task of an earlier version of the group; the new task ends it.
        has_peers: whether other rulers read the health of the group's rules from the
            store.
    """

    def __init__(
        self,
        run: GroupRun,
        store: AlertStore,
        slots: FairSemaphore,
        metrics: GroupMetrics,
        before: GroupTask | None,
        *,
        has_peers: bool,
    ) -> None:
        self.run: GroupRun = run
        if before is not None:  # at once, so that `stop` closes the one that is sending
            run.outbox = before.run.outbox
        self._store, self._slots, self._metrics = store, slots, metrics
        self._clock = run.clock
        self._marks = partial(run.marks, with_health=has_peers)
        # The value of `GroupRun.marks` when the alerts were last stored, and that time.
        # None in place of the value forces the next write.
        self._stored: tuple[object, int] = frozenset(), 0
        self._store_failed = False
        self._label = run.tenant, ";".join(run.named.place)
        self._is_restored = False
        self._stopping = asyncio.Event()
        self._before = before
        self._task = supervise(self._run, "rule-group", is_essential=False)

    async def finish(self) -> None:
        """Wait for the running evaluation to end, and start no further evaluations."""
        self._stopping.set()
        await asyncio.wait({self._task})

    async def stop(self) -> None:
        """End at once, and store the alerts for the next ruler."""
        await end_task(self._task)
        await self.run.outbox.close(wait_s=SHUTDOWN_SEND_S)
        self._metrics.forget(*self._label)
        if self._is_restored:  # else the stored alerts are newer than ours
            await self._store_alerts(self._clock.now_ns(), is_last=True)

    async def forget(self) -> None:
        """Stop for a deleted group: mark its series stale, and end its alerts.

        Raises: Unavailable.
        """
        await self.finish()
        await self.run.end_series(self._clock.now_ns())
        self._metrics.forget(*self._label)
        await end_alerts(self.run.outbox, self._store, now_ns=self._clock.now_ns())

    async def _run(self) -> None:
        before, self._before = self._before, None
        if before is not None:
            await before.finish()
            self.run.take_over(before.run)
            self._store, self._stored = before._store, before._stored  # noqa: SLF001
        elif not self._is_restored:
            await self._restore_alerts()
        self._is_restored = True
        interval_ns = self.run.interval_ns
        place = self.run.tenant, *self.run.named.place
        offset_ns = offset_ns_of(*place, interval_ns=interval_ns)
        due = partial(last_due_ns, interval_ns=interval_ns, offset_ns=offset_ns)
        self._metrics.interval.labels(*self._label).set(interval_ns / NS_PER_S)
        self._metrics.rules.labels(*self._label).set(len(self.run.rules))
        # Evaluations that were due before this ruler had the group are skipped.
        at_ns = due(self._clock.now_ns())
        while not self._stopping.is_set():
            next_ns = due(self._clock.now_ns())
            if next_ns + interval_ns < at_ns:
                at_ns = next_ns  # the clock was set back
            if next_ns <= at_ns:
                await self._wait_until(at_ns + interval_ns)
                continue
            due_count = (next_ns - at_ns) // interval_ns
            self._metrics.iterations.labels(*self._label).inc(due_count)
            self._metrics.missed.labels(*self._label).inc(due_count - 1)
            at_ns = next_ns
            with isolated("rule-group", group=self._label):
                async with self._slots.slot(self.run.tenant):
                    await self.run.evaluate(at_ns)
                self._update_metrics()
                await self._store_alerts(at_ns)

    async def _wait_until(self, time_ns: int) -> None:
        """Return at this time, or earlier if the task is stopped."""
        seconds = (time_ns - self._clock.now_ns()) / NS_PER_S
        with suppress(TimeoutError):
            async with asyncio.timeout(max(seconds, 0.001)):
                await self._stopping.wait()

    async def _restore_alerts(self) -> None:
        """Restore the alerts that the previous ruler stored.

        Evaluation waits until they are read; otherwise the alerts would be reset.
        """
        failures = 0
        while True:
            try:
                stored = await asyncio.to_thread(self._store.read)
            except (LokiError, OSError) as error:
                failures += 1
                if failures == 1:
                    _log.warning("alerts cannot be read yet", error=str(error))
                await asyncio.sleep(backoff_s(failures))
                continue
            if stored is not None:
                self.run.restore(stored, now_ns=self._clock.now_ns())
                # Restoring may have changed the alerts, so they are stored again.
                self._stored = None if stored.rules else self._marks(), 0
            return

    async def _store_alerts(self, at_ns: int, *, is_last: bool = False) -> None:
        """Store the alerts if they changed; after a failure, the next call retries."""
        marks, (stored_marks, stored_ns) = self._marks(), self._stored
        has_alerts = any(state.alerts for state in self.run.rules)
        is_old = has_alerts and (is_last or at_ns - stored_ns >= STORED_NS)
        if marks == stored_marks and not is_old:
            return
        rules = [(key, each.alerts, each.error or "") for key, each in self.run.by_id()]
        data = encode_alerts(at_ns, rules, self.run.outbox.deliveries.values())
        now_ns = self._clock.now_ns()
        try:
            await asyncio.to_thread(self._store.write, data, now_ns=now_ns)
        except (LokiError, OSError) as error:
            if not self._store_failed:
                name = self.run.group.name
                _log.warning("alerts are not stored yet", group=name, error=str(error))
            self._store_failed = True
        else:
            self._stored, self._store_failed = (marks, at_ns), False

    def _update_metrics(self) -> None:
        run, metrics, label = self.run, self._metrics, self._label
        metrics.evaluations.labels(*label).inc(len(run.rules))
        failed = sum(bool(each.error) for each in run.rules)
        metrics.failures.labels(*label).inc(failed)
        metrics.duration.labels(*label).set(run.duration_ns / NS_PER_S)
        metrics.evaluated_at.labels(*label).set(run.evaluated_ns / NS_PER_S)
        delay_ns = self._clock.now_ns() - run.evaluated_ns
        metrics.delay.labels(*label).set(delay_ns / NS_PER_S)
        metrics.samples.labels(*label).set(run.samples_count)
