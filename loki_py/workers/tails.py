"""Let a worker's tails follow the new entries that the main process gets; both ends."""

import itertools
from collections.abc import Sequence
from dataclasses import dataclass, field

from loki_py.cluster.protocols import EntryFeed, NewEntries, Subscription
from loki_py.errors import Unavailable
from loki_py.model.selector_index import Followed
from loki_py.scan.digests import NO_KEYS, Keys


@dataclass(slots=True)
class FeedCalls:
    """The end of the main process: the subscriptions of one worker, by its numbers."""

    feed: EntryFeed
    _open: dict[int, Subscription] = field(default_factory=dict)

    def follow(self, number: int, tenant: str, selectors: Sequence[Followed]) -> None:
        # Open it only now: a ring ends a subscription that has no selectors.
        if number not in self._open:
            self._open[number] = self.feed.tail(tenant)
        self._open[number].follow(selectors)

    async def begun(self, number: int) -> None:
        await self._subscription(number).begun()

    async def poll(self, number: int, known: Keys) -> NewEntries:
        return await self._subscription(number).poll(known)

    def close(self, number: int) -> None:
        if subscription := self._open.pop(number, None):
            subscription.close()

    def close_all(self) -> None:
        for number in [*self._open]:
            self.close(number)

    def _subscription(self, number: int) -> Subscription:
        if number not in self._open:
            raise Unavailable("the tail's subscription has ended")
        return self._open[number]


class MainFeed:
    """The worker's end; an `EntryFeed`."""

    def __init__(self, calls: FeedCalls) -> None:
        self._calls, self._numbers = calls, itertools.count()

    def tail(self, tenant: str) -> Subscription:
        return _Subscription(self._calls, next(self._numbers), tenant)


@dataclass(frozen=True, slots=True)
class _Subscription:
    calls: FeedCalls
    number: int
    tenant: str

    def follow(self, selectors: Sequence[Followed]) -> None:
        self.calls.follow(self.number, self.tenant, selectors)

    async def begun(self) -> None:
        await self.calls.begun(self.number)

    async def poll(self, known: Keys = NO_KEYS) -> NewEntries:
        return await self.calls.poll(self.number, known)

    def close(self) -> None:
        self.calls.close(self.number)
