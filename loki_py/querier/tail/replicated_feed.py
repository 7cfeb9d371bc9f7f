"""Follow all ingesters of a ring, and show each entry once.

An `EntryFeed` over the ring. Follows every ingester that may accept pushes, including
those that join later. A tail ends with an error if an acknowledged entry could exist
only on ingesters that the tail does not follow. While it lacks too many of them, their
claims must show that they have nothing of its tenant.

One ingester is polled first. The others are told which entries it had, and leave those
out. If it is a replica of every stream, the others only supply the pushes that it has
missed, and are polled less often.

Owns a task for each instance, and a supervisor task; `close` cancels them all.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt

from loki_py.base.runtime.tasks import abandon_task, report_failure, supervise
from loki_py.base.runtime.tracebacks import drop_tracebacks
from loki_py.cluster.protocols import EntryFeed, InstanceLost, NewEntries, Subscription
from loki_py.cluster.replicas.collection import ClaimSource
from loki_py.cluster.replicas.source import ReadRing
from loki_py.errors import LokiError, QuorumNotReached
from loki_py.holders.desc import Tenure
from loki_py.holders.read_quorum import ReadOutcome, ReadTracker
from loki_py.model.batch import EntryBatch
from loki_py.model.selector_index import Followed
from loki_py.querier.tail import ticks
from loki_py.ring.desc import InstanceDesc, InstanceState
from loki_py.scan.digests import NO_KEYS, Keys, keys_of

POLL_S = 0.5
"""How often the ring is checked for ingesters that joined or left."""

CLAIMS_S = 5.0
"""How often a tail reads the claims that it relies on; each lasts longer than this."""

BEGIN_S_MAX = 5.0
"""How long a tail waits for its subscriptions to ingesters to start."""

SPARE_TICKS = 4
"""A replica that has no streams besides those of the first is polled this rarely."""

RECENT_KEYS_MAX = 50_000
"""Hashes that recognise copies and retried entries, in each of two generations."""

KNOWN_KEYS_MAX = 25_000
"""The most hashes in a poll; the ingester leaves their entries out."""


@dataclass(frozen=True, slots=True)
class ReplicatedFeed:
    """The new entries of all ingesters of a ring.

    Attributes:
        own_id: the ingester of this process, if there is one.
    """

    ring: ReadRing
    feed_of: Callable[[InstanceDesc], EntryFeed]
    claims: ClaimSource
    replication_factor: int
    zone_aware: bool
    own_id: str = ""

    def tail(self, tenant: str) -> Subscription:
        return _ReplicatedSubscription(self, tenant)

    def gets_every_push(self, name: str) -> bool:
        """Return whether an ingester is a replica of all streams."""
        known = self.ring.read_set()
        members = (*known.queried, *known.missing)
        domains = {m.zone if self.zone_aware else m.instance_id for m in members}
        return len(domains) == len(members) <= self.replication_factor and any(
            m.instance_id == name and m.state is InstanceState.ACTIVE for m in members
        )


class _RecentEntries:
    """The hashes of recent entries, in two sorted arrays."""

    def __init__(self) -> None:
        self._older: Keys = NO_KEYS
        self._newer: Keys = NO_KEYS
        self._latest: deque[tuple[float, Keys]] = deque()

    def latest(self) -> Keys:
        """Return the hashes of the entries that came since any replica's last poll."""
        self._expire()
        keys = np.concatenate([NO_KEYS, *(keys for _, keys in self._latest)])
        return keys[-KNOWN_KEYS_MAX:]

    def _expire(self) -> None:
        since_s = asyncio.get_running_loop().time() - (SPARE_TICKS + 1) * ticks.TICK_S
        while self._latest and self._latest[0][0] < since_s:
            self._latest.popleft()

    def fresh(self, batch: EntryBatch) -> EntryBatch:
        """Return the rows that were not seen before, and remember them."""
        keys, rows = np.unique(keys_of(batch), return_index=True)
        is_new = ~(_is_in(keys, self._older) | _is_in(keys, self._newer))
        keys, rows = keys[is_new], rows[is_new]
        if len(keys):
            self._expire()
            self._latest.append((asyncio.get_running_loop().time(), keys))
            self._newer = np.insert(self._newer, self._newer.searchsorted(keys), keys)
        if len(self._newer) >= RECENT_KEYS_MAX:
            self._older, self._newer = self._newer, NO_KEYS
        return batch if len(rows) == len(batch) else batch.take(np.sort(rows))


def _is_in(keys: Keys, ascending: Keys) -> npt.NDArray[np.bool_]:
    if not len(ascending):
        return np.zeros(len(keys), bool)
    at = ascending.searchsorted(keys).clip(max=len(ascending) - 1)
    found: npt.NDArray[np.bool_] = ascending[at] == keys
    return found


class _ReplicatedSubscription:
    """The tails of a tenant over all ingesters; a `Subscription`."""

    def __init__(self, feed: ReplicatedFeed, tenant: str) -> None:
        self._feed = feed
        self._tenant = tenant
        self._selectors: Sequence[Followed] = ()
        self._version = 0  # of the selectors
        self._reselected = asyncio.Event()
        self._recent = _RecentEntries()
        self._live: dict[str, int] = {}  # with the version that each follows
        self._failed: dict[str, LokiError] = {}
        # While claims are needed: the ingesters that were not followed at some time
        # since the claims were read, and those of them that had nothing.
        self._unfollowed: set[str] = set()
        self._cleared: set[Tenure] = set()
        self._claims_due_s = 0.0
        self._checking = asyncio.Lock()
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._batches: list[EntryBatch] = []
        self._dropped: list[EntryBatch] = []
        self._dropped_count = 0
        self._error: LokiError | None = None
        self._has_entries = asyncio.Event()
        self._changed = asyncio.Event()
        self._follow_new_instances()
        self._task = supervise(self._watch_ring, "tail", is_essential=False)

    def follow(self, selectors: Sequence[Followed]) -> None:
        self._selectors, self._version = selectors, self._version + 1
        self._reselected.set()
        self._reselected = asyncio.Event()

    async def begun(self) -> None:
        deadline_s = asyncio.get_running_loop().time() + BEGIN_S_MAX
        version = self._version

        def current(tracker: ReadTracker) -> ReadTracker:
            behind = {name for name, own in self._live.items() if own < version}
            return replace(tracker, responded=tracker.responded - behind)

        while True:  # each further round has cleared another holder
            with suppress(TimeoutError):
                async with asyncio.timeout_at(deadline_s):
                    while current(self._tracker()).outcome is ReadOutcome.PENDING:
                        self._changed.clear()
                        await self._changed.wait()
            outcome, before = current(self._tracker()).outcome, self._cleared
            if outcome is ReadOutcome.COMPLETE:
                return
            is_overdue = outcome is ReadOutcome.PENDING
            tracker = current(await self._check_claims(with_silent=is_overdue))
            if tracker.outcome is ReadOutcome.COMPLETE:
                return
            if tracker.cleared <= before:
                raise QuorumNotReached(tracker.reason_lost())

    async def poll(self, known: Keys = NO_KEYS) -> NewEntries:  # noqa: ARG002
        await self._has_entries.wait()
        if self._error is not None:
            raise self._error
        self._has_entries.clear()
        found = NewEntries(self._batches, self._dropped, self._dropped_count)
        self._batches, self._dropped, self._dropped_count = [], [], 0
        return found

    def close(self) -> None:
        for task in (self._task, *self._tasks.values()):
            abandon_task(task)

    async def _watch_ring(self) -> None:
        """Follow new instances; end the tail if too few are followed."""
        while True:
            await asyncio.sleep(POLL_S)
            self._follow_new_instances()
            tracker = self._tracker()
            if tracker.outcome is ReadOutcome.LOST or self._are_claims_due():
                tracker = await self._check_claims()
            if tracker.outcome is ReadOutcome.LOST:
                self._error = QuorumNotReached(tracker.reason_lost())
                self._has_entries.set()
                return

    def _follow_new_instances(self) -> None:
        self._tasks = {n: task for n, task in self._tasks.items() if not task.done()}
        for one in self._feed.ring.read_set().queried:
            if one.instance_id not in self._tasks:
                self._tasks[one.instance_id] = asyncio.create_task(self._follow(one))

    def _are_claims_due(self) -> bool:
        is_old = asyncio.get_running_loop().time() >= self._claims_due_s
        has_returned = not self._unfollowed.isdisjoint(self._live)
        return bool(self._unfollowed) and (is_old or has_returned)

    async def _check_claims(self, *, with_silent: bool = False) -> ReadTracker:
        """Return the tracker, cleared of the unfollowed holders that have nothing."""
        async with self._checking:
            live, known = set(self._live), self._feed.ring.read_set()
            tracker = replace(self._tracker(), cleared=set())
            absent = tracker.absent(with_silent=with_silent)
            self._unfollowed.update(key.instance_id for key in absent)
            claims = await self._feed.claims.claims_of(known, absent)
            tracker.clear(claims, self._tenant, math.inf)
            self._cleared = tracker.cleared
            self._claims_due_s = asyncio.get_running_loop().time() + CLAIMS_S
            if tracker.outcome is not ReadOutcome.LOST:
                self._unfollowed -= live
                strict = replace(self._tracker(), cleared=set())
                if strict.outcome is not ReadOutcome.LOST:
                    self._unfollowed, self._cleared = set(), set()
            return tracker

    def _tracker(self) -> ReadTracker:
        feed = self._feed
        # Ignore ingesters whose data was lost: they receive no new entries.
        instances = replace(feed.ring.read_set(), lost=())
        tracker = ReadTracker(
            instances, feed.replication_factor, feed.zone_aware, cleared=self._cleared
        )
        for instance in instances.queried:
            name = instance.instance_id
            if name in self._unfollowed:
                gap = InstanceLost(name, "the tail has not followed it")
                tracker.fail(name, self._failed.get(name, gap))
            elif name in self._live:
                tracker.succeed(name)
            elif name in self._failed:
                tracker.fail(name, self._failed[name])
        return tracker

    async def _follow(self, instance: InstanceDesc) -> None:
        """Follow one instance until it is lost."""
        name = instance.instance_id
        try:
            with closing(
                self._feed.feed_of(instance).tail(self._tenant)
            ) as subscription:
                await self._select(name, subscription)
                await self._receive_while_reselecting(name, subscription)
        except TimeoutError:
            self._failed[name] = InstanceLost(name, "the tail did not start in time")
        except LokiError as error:
            drop_tracebacks(error)
            self._failed[name] = error
        except Exception as error:  # noqa: BLE001  # counts as a lost instance
            report_failure("tail", error, ingester=name)
            self._failed[name] = InstanceLost(name, repr(error))
        finally:
            self._live.pop(name, None)
            self._changed.set()

    async def _select(self, name: str, subscription: Subscription) -> None:
        version = self._version
        subscription.follow(self._selectors)
        async with asyncio.timeout(BEGIN_S_MAX):
            await subscription.begun()
        self._failed.pop(name, None)
        self._live[name] = version
        self._changed.set()

    async def _receive_while_reselecting(
        self, name: str, subscription: Subscription
    ) -> None:
        async def reselect() -> None:
            while True:
                if self._live[name] == self._version:
                    await self._reselected.wait()
                await self._select(name, subscription)

        async def receive() -> None:
            while True:
                known = NO_KEYS if name == self._first() else self._recent.latest()
                self._take(await subscription.poll(known))
                if name == (first := self._first()):
                    await ticks.next_turn(ticks.FIRST_REPLICA_S)
                else:
                    every = SPARE_TICKS if self._feed.gets_every_push(first) else 1
                    await ticks.next_turn(ticks.OTHER_REPLICAS_S, every)

        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(reselect())
                group.create_task(receive())
        except ExceptionGroup as failures:
            raise failures.exceptions[0] from None

    def _first(self) -> str:
        own_id = self._feed.own_id
        return own_id if own_id in self._live else min(self._live)

    def _take(self, polled: NewEntries) -> None:
        """Queue entries; the hub takes them in each tick."""
        self._batches += filter(len, map(self._recent.fresh, polled.batches))
        self._dropped += polled.dropped
        self._dropped_count += polled.dropped_count
        if self._batches or self._dropped_count:
            self._has_entries.set()
