"""Store the accepted pushes of a group as one batch, and give each its own result.

Owns the tasks that wait for the ingesters. Used on one event loop.
"""

import asyncio
from bisect import bisect
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import TypeAlias

import numpy as np

from loki_py.base.runtime.tasks import Tasks, settle
from loki_py.cluster.protocols import STORED, Discard, EntrySink, PushResult
from loki_py.distributor.preparation import Prepared
from loki_py.errors import LokiError
from loki_py.model.group_batch import GroupBatch

OnDecided: TypeAlias = Callable[[Collection[str], PushResult], None]
"""Receives some tenants of a group, and the result for their streams."""

StoreGroup: TypeAlias = Callable[[GroupBatch, OnDecided], Awaitable[PushResult]]
"""Stores a group like `EntrySink.push`.

It may report a tenant before it returns, so that none waits for another's ingesters.
"""

_Waiting: TypeAlias = "dict[str, dict[int, asyncio.Future[PushResult]]]"
"""The pushes of one joined batch, by tenant and position."""


def undivided(sink: EntrySink) -> StoreGroup:
    """Adapt a sink that decides all tenants of a group at once."""
    return lambda group, _: sink.push(group)


class GroupedWrites:
    """Joins the pushes that are submitted during one iteration of the event loop."""

    def __init__(self, store_group: StoreGroup) -> None:
        self._store_group = store_group
        self._waiting: dict[int, _Waiting] = {}  # by the id of their joined batch
        self._tasks = Tasks()

    def store(self, push: Prepared) -> "asyncio.Future[PushResult]":
        """Store a non-empty push; the future completes once its entries are durable.

        Awaiting it raises what the sink raises. Positions in the result refer to the
        label sets of `push.joined`.
        """
        waiting = self._waiting.get(id(push.joined))
        if waiting is None:
            waiting = self._waiting[id(push.joined)] = {}
            self._tasks.start(self._send(push))
        done: asyncio.Future[PushResult] = asyncio.get_running_loop().create_future()
        waiting.setdefault(push.tenants[push.position], {})[push.position] = done
        return done

    async def _send(self, first: Prepared) -> None:
        joined, waiting = first.joined, self._waiting.pop(id(first.joined))

        def decide(tenants: Collection[str], result: PushResult) -> None:
            results = _by_push(result.renumbered(positions), joined.stream_edges)
            for tenant in tenants:
                for position, done in waiting.pop(tenant).items():
                    settle(done, results.get(position, STORED))

        try:
            group, positions = _group_of(first, waiting)
            result = await self._store_group(group, decide)
            decide([*waiting], result)
        except Exception as error:  # noqa: BLE001  # re-raised by the waiting pushes
            for pushes in waiting.values():
                for done in pushes.values():
                    settle(done, error)


def _group_of(first: Prepared, waiting: _Waiting) -> tuple[GroupBatch, Sequence[int]]:
    """Return the waiting pushes, and where `first.joined` has their label sets."""
    joined = first.joined
    group = GroupBatch.of_pushes(joined, first.tenants)
    if sum(map(len, waiting.values())) == len(joined):
        return group, range(len(joined.batch.streams))
    is_waiting = np.zeros(len(joined), np.bool_)
    is_waiting[[position for own in waiting.values() for position in own]] = True
    return group.filter(is_waiting.repeat(np.diff(joined.row_edges)))


def _by_push(result: PushResult, edges: Sequence[int]) -> Mapping[int, PushResult]:
    """Assign each error and discard to the push that has its stream."""
    rejected: dict[int, dict[int, LokiError]] = defaultdict(dict)
    discards: dict[int, list[Discard]] = defaultdict(list)
    for stream, error in result.rejected.items():
        rejected[bisect(edges, stream) - 1][stream] = error
    for discard in result.discards:
        discards[bisect(edges, discard.stream) - 1].append(discard)
    return {push: PushResult(own, discards[push]) for push, own in rejected.items()}
