"""Limit each tenant's share of a common resource, and let tenants take turns.

A tenant may hold up to LEFT_FREE times what it leaves free. Alone it gets three
quarters, and the next tenant always finds something left. The rule needs no count of
tenants and reserves nothing for idle ones.

Pure. Not thread-safe.
"""

from collections import deque
from collections.abc import Hashable
from typing import Generic, TypeVar

from loki_py.errors import LimitExceeded

LEFT_FREE = 3

T = TypeVar("T")


class Shares:
    """What tenants hold of one total.

    Args:
        total: how much there is.
        each_max: what one tenant may hold at most, however much is free; 0 for
            no such bound.
    """

    def __init__(self, total: int, *, each_max: int = 0) -> None:
        self.total = total
        self._each_max = each_max or total
        self._held: dict[Hashable, int] = {}
        self.taken = 0

    def take(self, tenant: Hashable, amount: int, *, own: int = 0) -> bool:
        """Take the amount if the tenant may have it; return whether it was taken.

        Args:
            own: how much the calling request already holds. A tenant's only
                request may have all that is free.
        """
        held = self._held.get(tenant, 0)
        free = self.total - self.taken - amount
        most = free * LEFT_FREE if held > own else self.total
        if free < 0 or held + amount > min(most, self._each_max):
            return False
        self._held[tenant] = held + amount
        self.taken += amount
        return True

    def give(self, tenant: Hashable, amount: int) -> None:
        left = self._held.get(tenant, 0) - amount
        assert left >= 0
        self.taken -= amount
        if left:
            self._held[tenant] = left
        else:
            self._held.pop(tenant, None)


class FairQueue(Generic[T]):
    """Items of many tenants, handed out round robin over the tenants.

    An item that is handed out takes one of its tenant's share until it is `done`.

    Args:
        shares: how many of each tenant may be at work at once.
        outstanding_max: items of one tenant that may wait; 0 for any number.
    """

    def __init__(self, shares: Shares, *, outstanding_max: int = 0) -> None:
        self._shares = shares
        self._outstanding_max = outstanding_max
        self._waiting: dict[str, deque[T]] = {}

    @property
    def working_count(self) -> int:
        """Items that were handed out and are not done."""
        return self._shares.taken

    def push(self, tenant: str, item: T) -> None:
        """Put an item behind the others of its tenant.

        Raises: LimitExceeded if too many of the tenant wait.
        """
        queue = self._waiting.get(tenant, ())
        if self._outstanding_max and len(queue) >= self._outstanding_max:
            raise LimitExceeded("too many outstanding requests")
        self._waiting.setdefault(tenant, deque()).append(item)

    def pop(self) -> tuple[str, T] | None:
        """Return the first item of the tenant whose turn it is, None for none.

        Tenants that already use their whole share are skipped.
        """
        for tenant, queue in self._waiting.items():
            if not self._shares.take(tenant, 1):
                continue
            item = queue.popleft()
            # Last in the dict is last in turn.
            del self._waiting[tenant]
            if queue:
                self._waiting[tenant] = queue
            return tenant, item
        return None

    def done(self, tenant: str) -> None:
        """Give back the place of an item that was handed out."""
        self._shares.give(tenant, 1)

    def discard(self, tenant: str, item: T) -> None:
        """Take an item out, if it still waits."""
        queue = self._waiting.get(tenant, deque())
        if item in queue:
            queue.remove(item)
            if not queue:
                del self._waiting[tenant]

    def __len__(self) -> int:
        return sum(map(len, self._waiting.values()))
