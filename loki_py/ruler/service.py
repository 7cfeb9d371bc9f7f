"""The ruler: polls the rule groups, and evaluates those that this process owns.

Owns a task per group. The ruler notices a change at once if `changed` is called,
otherwise within `poll_ns`. Noticing a tenant's first stored rules may take `IDLE_POLLS`
polls.

The rulers of a cluster take turns to poll the object store, and tell each other what
has changed. So the number of listings does not grow with the number of rulers.
"""

import asyncio
from collections.abc import (
    Awaitable,
    Callable,
    Collection,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, compress, islice
from typing import Any

from loki_py.base.runtime.lanes import Lanes
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.scheduler import FairSemaphore
from loki_py.base.runtime.tasks import Tasks, end_task, supervise
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import LokiError
from loki_py.ruler.alert_store import (
    AlertStore,
    GroupAlerts,
    StoredAlerts,
    alerts_prefix,
)
from loki_py.ruler.deliveries import Delivery
from loki_py.ruler.group_run import GroupRun, RuleContext
from loki_py.ruler.group_task import STORED_NS, GroupTask, end_alerts
from loki_py.ruler.groups import NamedGroup
from loki_py.ruler.metrics import GroupMetrics
from loki_py.ruler.outbox import Outbox
from loki_py.ruler.store import RuleStore
from loki_py.storage.abc import ObjectStore

GROUPS_AT_ONCE = 16
"""Maximum groups evaluated concurrently."""

GROUPS_AT_ONCE_EACH = 4
"""Maximum groups of one tenant evaluated concurrently; the tenant's rules share the
scheduler with its other queries."""

OWNERSHIP_CHECK_S = 5.0
"""How often the ruler checks whether groups have moved to another ruler."""

IDLE_POLLS = 15
"""A tenant without rules is checked once in this many polls, because each check is a
listing of the object store. A change through the API triggers its own poll."""

TENANTS_AT_ONCE = 128
"""The groups of this many tenants are read, concurrently, before they are started."""

ABANDONED_NS = 2 * STORED_NS
"""In a cluster, the alerts of an unknown group are resolved once they were not stored
for this long. Until then, a ruler with other rule files may still evaluate it."""

_log = logger_of("ruler")

type Place = tuple[str, str, str]
"""Tenant, namespace and name of a group."""


@dataclass(frozen=True, slots=True)
class Peers:
    """The other rulers.

    Attributes:
        notify: calls `Ruler.changed` in all of them.
        can_hear: returns whether their notifications arrive at present.
    """

    notify: Callable[[str], Awaitable[None]]
    can_hear: Callable[[], bool]


@dataclass(slots=True)
class _Polled:
    """The groups by tenant, and the tenants whose groups could not be read."""

    by_tenant: dict[str, Sequence[NamedGroup]] = field(default_factory=dict)
    unread: set[str] = field(default_factory=set)

    @property
    def tenants(self) -> frozenset[str]:
        """The tenants that have groups, as far as is known."""
        return frozenset(self.unread).union(self.by_tenant)

    def groups(self) -> Mapping[Place, NamedGroup]:
        pairs = self.by_tenant.items()
        return {(tenant, *each.place): each for tenant, own in pairs for each in own}


class Ruler:
    """Evaluates the groups that this process owns.

    Args:
        store: keeps alerts for the next ruler.
        owns: returns whether this ruler evaluates a group, or None if the ring does not
            know; then the group stays with its current ruler. Omitted if this is the
            only ruler.

    Attributes:
        peers: None if this ruler does every poll itself.
    """

    def __init__(
        self,
        groups: RuleStore,
        store: ObjectStore,
        evaluator: RuleContext,
        metrics: GroupMetrics,
        owns: Callable[[Place], bool | None] | None = None,
    ) -> None:
        self._groups = groups
        self._store, self._alerts = store, StoredAlerts(store)
        self._evaluator = evaluator
        self._config, self._clock = evaluator.config, evaluator.clock
        self._owns = owns
        self.peers: Peers | None = None
        self._polled = _Polled()
        self._lanes = Lanes("ruler")
        self._metrics = metrics
        self._slots = FairSemaphore(GROUPS_AT_ONCE, each_max=GROUPS_AT_ONCE_EACH)
        self._tasks: dict[Place, GroupTask] = {}
        self._served: frozenset[str] = frozenset()  # tenants with groups we own
        self._known: frozenset[str] = frozenset()  # tenants with any groups
        self._ending = Tasks()
        self._removing: set[str] = set()  # the `alerts_prefix` of groups that end
        self._unresolved: set[str] = set()  # tenants that may have abandoned alerts
        self._changed = asyncio.Event()
        self._notified: set[str] = set()
        self._polls, self._started_ns = 0, self._clock.now_ns()
        self._stored: Sequence[str] = ()  # the tenants of the last listing
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        self._task = supervise(self._poll_forever, "ruler", is_essential=False)

    async def stop(self) -> None:
        """Stop evaluating; another ruler or the next process takes over the groups."""
        await end_task(self._task)
        ending = [*self._ending, *(task.stop() for task in self._tasks.values())]
        await asyncio.gather(*ending)

    def changed(self, tenant: str = "") -> None:
        """Trigger a poll at once: the groups of a tenant, or of all, have changed."""
        self._notified.add(tenant)
        self._changed.set()

    def runs(self, tenant: str) -> Sequence[GroupRun]:
        """Return the groups of a tenant that are evaluated here."""
        return [task.run for place, task in self._tasks.items() if place[0] == tenant]

    async def _poll_forever(self) -> None:
        self._notified.add("")  # begin with all tenants, also if this task restarts
        poll_ns = self._clock.monotonic_ns()
        while True:
            self._changed.clear()
            notified, self._notified = self._notified, set()
            try:
                if "" in notified or self._clock.monotonic_ns() >= poll_ns:
                    poll_ns = self._clock.monotonic_ns() + self._config.poll_ns
                    await self._poll(notified)
                else:
                    await self._read(notified | self._polled.unread)
            except (LokiError, OSError) as error:
                self._notified.add("")  # "" stands for all tenants: poll again soon
                _log.warning("rules cannot be read", error=str(error))
            with suppress(TimeoutError):
                async with asyncio.timeout(
                    min(self._config.poll_ns / NS_PER_S, OWNERSHIP_CHECK_S)
                ):
                    await self._changed.wait()

    async def _poll(self, notified: set[str]) -> None:
        """Read the tenants that are due; "" in `notified` stands for all."""
        polled, of_all = self._polled, "" in notified
        tenants = (notified | polled.unread | self._unresolved) - {""}
        with_files = await asyncio.to_thread(self._groups.tenants_with_files)
        with_rules = polled.tenants.union(with_files)
        if of_all or self._has_turn():
            tenants |= with_rules
            tenants |= await asyncio.to_thread(self._due_tenants, of_all=of_all)
        else:
            await self._read(with_rules - tenants, lists=False)
        changed = await self._read(tenants, first=with_rules)
        if self.peers and self.peers.can_hear() and not of_all:
            for tenant in sorted(changed - notified):
                await self.peers.notify(tenant)
        read = filter(self._config.serves, tenants - polled.unread)
        await asyncio.gather(*map(self._find_abandoned, sorted(read)))

    def _has_turn(self) -> bool:
        """Whether the ring gives this poll to us, or the others cannot be relied on."""
        if self._owns is None or self.peers is None or not self.peers.can_hear():
            return True
        number = self._clock.now_ns() // self._config.poll_ns
        return self._owns(("", "", str(number))) is not False

    def _due_tenants(self, *, of_all: bool) -> set[str]:
        """Return the tenants to poll even if they have no rules: new and due ones.

        Each tenant in the object store is due once in IDLE_POLLS polls, or at once if
        `of_all` is set. Listing the tenants is a request too; it is repeated less often
        if there are few tenants, to keep the requests per tenant low. Blocking.

        Raises: Unavailable.
        """
        self._polls += 1
        before, period = set(self._stored), -(-IDLE_POLLS // max(len(self._stored), 1))
        if of_all or self._polls % period == 0:
            self._stored = self._groups.tenants()
        due = (
            self._stored
            if of_all
            else self._stored[self._polls % IDLE_POLLS :: IDLE_POLLS]
        )
        return {*due, *(set(self._stored) - before)}

    async def _read(
        self, tenants: Iterable[str], *, first: Collection[str] = (), lists: bool = True
    ) -> set[str]:
        """Read and start the tenants' groups; return the tenants that have changed.

        Args:
            first: the tenants that are known to have rules.
            lists: whether the object store is read, or only the rule files.
        """
        read = self._groups.groups if lists else self._groups.groups_without_listing
        served = filter(self._config.serves, tenants)
        waiting = iter(sorted(served, key=lambda tenant: (tenant not in first, tenant)))
        changed: set[str] = set()
        while some := [*islice(waiting, TENANTS_AT_ONCE)]:
            are_new = await asyncio.gather(*(self._read_one(t, read) for t in some))
            if any(are_new):
                changed.update(compress(some, are_new))
                self._reconcile()
        self._reconcile()
        return changed

    async def _read_one(
        self, tenant: str, read: Callable[[str], Sequence[NamedGroup]]
    ) -> bool:
        """Return whether the groups have changed; after an error, they stay."""
        polled = self._polled
        try:
            async with self._lanes.admitted(tenant):
                groups = [*await self._lanes.call(read, tenant)]
        except (LokiError, OSError) as error:
            polled.unread.add(tenant)
            _log.warning("rules cannot be read", tenant=tenant, error=str(error))
            return False
        polled.unread.discard(tenant)
        before = polled.by_tenant.pop(tenant, [])
        if groups:
            polled.by_tenant[tenant] = groups
        return groups != before

    def _reconcile(self) -> None:
        """Start, replace and end tasks, so that each owned group has one task."""
        groups = self._polled.groups()
        for place, named in groups.items():
            if self._removing and alerts_prefix(*place) in self._removing:
                continue  # it came back, and starts when its former alerts have ended
            known = self._tasks.get(place)
            owns = self._owns is None or self._owns(place)
            if owns or (owns is None and known is not None):
                if known is None or known.run.named != named:
                    self._tasks[place] = self._task_of(place, named, known)
            elif known is not None:
                self._ending.start(self._tasks.pop(place).stop())
        for place in self._tasks.keys() - groups.keys():
            ending = self._tasks.pop(place).forget()
            self._remove(place[0], alerts_prefix(*place), ending)
        self._forget_tenants(self._polled)

    async def _find_abandoned(self, tenant: str) -> None:
        """Start to resolve the stored deliveries of groups that no longer exist.

        Such a group was removed while no ruler had it, or while a webhook was down.
        """
        self._unresolved.discard(tenant)
        if not (self._config.webhooks_of(tenant) and self._groups.is_complete(tenant)):
            return
        try:
            async with self._lanes.admitted(tenant):
                found = await self._lanes.call(self._alerts.of, tenant)
        except (LokiError, OSError) as error:
            self._unresolved.add(tenant)
            _log.warning("alerts cannot be read yet", tenant=tenant, error=str(error))
            return
        groups = self._polled.by_tenant.get(tenant, ())
        existing = {alerts_prefix(tenant, *each.place) for each in groups}
        stored = {at: each for at, each in found.items() if each and each.deliveries}
        others = [d for at in stored if at in existing for d in stored[at].deliveries]
        for prefix in stored.keys() - existing - self._removing:
            self._unresolved.add(tenant)
            if self._may_resolve(tenant, prefix, stored[prefix]):
                self._remove(tenant, prefix, self._resolve(tenant, prefix, others))

    def _may_resolve(self, tenant: str, prefix: str, stored: GroupAlerts) -> bool:
        # A renamed group is a new one, in which the same alerts may be about to fire.
        new = (run for run in self.runs(tenant) if not run.evaluated_ns)
        awaited = {rule.alert for run in new for rule in run.group.rules}
        if any(each.subject[0] in awaited for each in stored.deliveries):
            return False
        is_old = self._clock.now_ns() - stored.at_ns > ABANDONED_NS
        if self._owns is None:  # what was stored since our start is another store's
            return is_old or stored.at_ns <= self._started_ns
        # The group's names are not stored, so its prefix chooses the ruler.
        return is_old and bool(self._owns((tenant, prefix, "")))

    async def _resolve(
        self, tenant: str, prefix: str, others: Sequence[Delivery]
    ) -> None:
        """End abandoned alerts; `others` are those that existing groups have stored."""
        store, webhooks = AlertStore(self._store, prefix), self._evaluator.webhooks
        outbox = Outbox(
            tenant, webhooks, lambda: chain(others, self._deliveries(tenant))
        )
        if stored := await asyncio.to_thread(store.read):
            outbox.deliveries = {each.key: each for each in stored.deliveries}
            await end_alerts(outbox, store, now_ns=self._clock.now_ns())

    def _remove(
        self, tenant: str, prefix: str, ending: Coroutine[Any, Any, None]
    ) -> None:
        """End a removed group in the background; the next poll finds what is left."""

        async def run() -> None:
            try:
                await ending
            except (LokiError, OSError) as error:
                _log.warning("alerts are not removed", tenant=tenant, error=str(error))
            finally:
                self._removing.discard(prefix)
                self._unresolved.add(tenant)
                self._changed.set()

        self._removing.add(prefix)
        self._ending.start(run())

    def _deliveries(self, tenant: str) -> Iterator[Delivery]:
        for run in self.runs(tenant):
            yield from run.outbox.deliveries.values()

    def _forget_tenants(self, polled: _Polled) -> None:
        """Drop the state of tenants whose groups were deleted or moved elsewhere."""
        served = frozenset(place[0] for place in self._tasks)
        for tenant in self._served - served:
            self._ending.start(self._forget(tenant, tuple(self._ending)))
        for tenant in self._known - polled.tenants:
            self._metrics.read.remove(tenant)
        for tenant in polled.tenants:
            self._metrics.read.labels(tenant).set(tenant not in polled.unread)
        self._served, self._known = served, polled.tenants

    async def _forget(
        self, tenant: str, ending: Collection[asyncio.Task[None]]
    ) -> None:
        """Forget a tenant after its groups have ended, unless it has come back."""
        await asyncio.gather(*ending, return_exceptions=True)
        if tenant not in self._served:
            self._evaluator.writer.release(tenant)
            await self._evaluator.notifier.forget(tenant)

    def _task_of(
        self, place: Place, named: NamedGroup, before: GroupTask | None
    ) -> GroupTask:
        of_tenant = partial(self._deliveries, place[0])
        run = GroupRun(place[0], named, self._evaluator, of_tenant)
        store = AlertStore(self._store, alerts_prefix(*place))
        has_peers = self._owns is not None
        return GroupTask(
            run, store, self._slots, self._metrics, before, has_peers=has_peers
        )
