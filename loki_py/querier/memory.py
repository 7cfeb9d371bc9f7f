"""How much memory running queries hold, and each tenant's share of it.

Counted is what grows with a query: the rows that it looks at, partial results, and what
they come to. A query that finds no room gives back all that it has, waits for as much
room as it needs, and begins anew. So none waits for another that waits for it.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, TypeVar

from loki_py.errors import LimitExceeded
from loki_py.logql.plan import Leaf
from loki_py.model.batch import EntryBatch
from loki_py.querier.leaf_run import counts_times
from loki_py.querier.texts import size_text
from loki_py.runtime.scheduler import HELD_PER_FREE, Quota

T = TypeVar("T")

WAIT_S_MAX = 10.0
"""How long a query waits for room each time that it finds none."""

LOOK_S = 0.05
"""How often it looks."""

MORE = 2
"""A query begins anew with so many times the room that it lacked: it may have been far
from its end, and what it did is done again."""

QUERY_MEMORY_BYTES = 1 << 30
"""For all queries, where nothing else is said."""


class NoRoom(Exception):
    """A query has to hold more than there is room for now.

    Attributes:
        needed: what it would hold.
    """

    def __init__(self, needed: int) -> None:
        super().__init__(needed)
        self.needed = needed


class QueryMemory:
    """The memory for the running queries of a process. For any thread.

    Args:
        total_bytes: for all of them; those of one tenant get three quarters at most.
    """

    def __init__(
        self, total_bytes: int = QUERY_MEMORY_BYTES, *, wait_s_max: float = WAIT_S_MAX
    ) -> None:
        self._each_max = total_bytes * HELD_PER_FREE // (HELD_PER_FREE + 1)
        self._shares = Quota(total_bytes, each_max=self._each_max)
        self._wait_s_max = wait_s_max
        self._lock = threading.Lock()

    @property
    def taken(self) -> int:
        """The bytes that all queries hold."""
        return self._shares.taken

    async def run(self, tenant: str, query: "Callable[[Held], Awaitable[T]]") -> T:
        """Return what the query returns; it may be called several times.

        Raises: LimitExceeded where it needs more than there is for one tenant, or than
            others leave.
        """
        held = Held(self, tenant)
        while True:
            try:
                return await query(held)
            except NoRoom as error:
                needed = error.needed
                # Else what the query held stays, through the frames of its threads.
                error.__traceback__ = None
            finally:
                self.end(held)
            held = await self._room_for(tenant, needed)

    def resize(self, held: "Held", size: int) -> None:
        """Let a query hold so much.

        Raises: NoRoom.
        """
        with self._lock:
            if held.is_over:
                return
            more = max(size, held.least) - held.taken
            if more > 0 and not self._shares.take(held.tenant, more, own=held.taken):
                raise NoRoom(size)
            if more < 0:
                self._shares.give(held.tenant, -more)
            held.taken += more

    def end(self, held: "Held") -> None:
        """Take back what a query has; what its threads still do counts no more."""
        with self._lock:
            self._shares.give(held.tenant, held.taken)
            held.taken, held.is_over = 0, True

    async def _room_for(self, tenant: str, needed: int) -> "Held":
        """Wait until a query can have what it needs, and return it."""
        if needed > self._each_max:
            raise LimitExceeded(
                f"the query has to hold {size_text(needed)} or more at once, which is "
                f"more than the {size_text(self._each_max)} for the queries of one "
                "tenant; consider more specific stream selectors, a shorter time "
                "range, or fewer labels to group by",
                status=400,
            )
        held = Held(self, tenant, least=min(needed * MORE, self._each_max))
        until_s = asyncio.get_running_loop().time() + self._wait_s_max
        while asyncio.get_running_loop().time() < until_s:
            try:
                self.resize(held, 0)
            except NoRoom:
                await asyncio.sleep(LOOK_S)
            else:
                return held
        raise LimitExceeded(
            f"no room for the query, which has to hold {size_text(needed)} or more: "
            f"for {self._wait_s_max:g} s running queries have held too much of the "
            f"{size_text(self._shares.total)} for all tenants, of which one gets "
            f"{size_text(self._each_max)} at most; try again, or run fewer at once"
        )


@dataclass(slots=True, eq=False)
class Held:
    """What one query holds. For any thread.

    Attributes:
        least: what is kept for it even while it holds less.
        taken: what it has of all memory.
    """

    memory: QueryMemory
    tenant: str
    least: int = 0
    taken: int = 0
    is_over: bool = False
    _parts: dict[int, int] = field(default_factory=dict)
    _size: int = 0
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def put(self, part: object, size: int, *, instead_of: object = None) -> None:
        """Count a part of what is held, in place of what it was before; 0 for nothing.

        Args:
            part: known by its identity, so it must live while it counts.
            instead_of: another part, which counts no more.

        Raises: NoRoom.
        """
        with self._lock:
            gone = self._parts.pop(id(part), 0) + self._parts.pop(id(instead_of), 0)
            self._size += size - gone
            if size:
                self._parts[id(part)] = size
            self.memory.resize(self, self._size)


class CountedLeaf:
    """The evaluator of a leaf, which counts what it holds."""

    def __init__(self, leaf: Leaf, held: Held) -> None:
        self.leaf, self._held = leaf, held
        self.enough = leaf.evaluator.enough
        if counts_times(leaf.evaluator):
            self.counts_times, self.map_times = True, leaf.evaluator.map_times

    def map(self, batch: EntryBatch) -> Any:
        """Return the batch's partial result, which counts until it is added."""
        evaluator = self.leaf.evaluator
        self._held.put(batch, batch.held_bytes)
        partial = evaluator.map(batch)
        self._held.put(partial, evaluator.bytes_of(partial), instead_of=batch)
        return partial

    def add(self, partial: Any) -> None:
        self.leaf.evaluator.add(partial)
        self.count(partial)

    def count(self, added: object = None) -> None:
        """Count what the evaluator holds, instead of a partial result that it took."""
        self._held.put(self.leaf, self.leaf.evaluator.held_bytes, instead_of=added)
