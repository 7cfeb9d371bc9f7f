"""Store the accepted pushes of a group as one batch, and give each its own result."""

import asyncio
from bisect import bisect
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from itertools import chain
from typing import TypeAlias

import numpy as np

from loki_py.base.runtime.tasks import settle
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

Stored: TypeAlias = tuple[Prepared, PushResult]
"""A push and its result, whose positions refer to the label sets of its `joined`."""

Accepted: TypeAlias = "Sequence[tuple[Prepared, asyncio.Future[Stored]]]"
"""Non-empty pushes of one joined batch, each with the future of its outcome."""


def undivided(sink: EntrySink) -> StoreGroup:
    """Adapt a sink that decides all tenants of a group at once."""
    return lambda group, _: sink.push(group)


async def store_pushes(store_group: StoreGroup, accepted: Accepted) -> None:
    """Settle each push as soon as its tenant's entries are durable, or have failed."""
    joined, tenants = accepted[0][0].joined, accepted[0][0].tenants
    waiting = defaultdict(list)
    for push, done in accepted:
        waiting[tenants[push.position]].append((push, done))

    def decide(decided: Collection[str], result: PushResult) -> None:
        results: Mapping[int, PushResult] = {}
        if result.rejected:
            results = _by_push(result.renumbered(positions), joined.stream_edges)
        for tenant in decided:
            for push, done in waiting.pop(tenant):
                settle(done, (push, results.get(push.position, STORED)))

    try:
        group = GroupBatch.of_pushes(joined, tenants)
        positions: Sequence[int] = range(len(joined.batch.streams))
        if len(accepted) < len(joined):
            is_accepted = np.zeros(len(joined), np.bool_)
            is_accepted[[push.position for push, _ in accepted]] = True
            group, positions = group.filter(
                is_accepted.repeat(np.diff(joined.row_edges))
            )
        result = await store_group(group, decide)
        decide([*waiting], result)
    except Exception as error:  # noqa: BLE001  # re-raised by the waiting pushes
        for _, done in chain(*waiting.values()):
            settle(done, error)


def _by_push(result: PushResult, edges: Sequence[int]) -> Mapping[int, PushResult]:
    """Assign each error and discard to the push that has its stream."""
    rejected: dict[int, dict[int, LokiError]] = defaultdict(dict)
    discards: dict[int, list[Discard]] = defaultdict(list)
    for stream, error in result.rejected.items():
        rejected[bisect(edges, stream) - 1][stream] = error
    for discard in result.discards:
        discards[bisect(edges, discard.stream) - 1].append(discard)
    return {push: PushResult(own, discards[push]) for push, own in rejected.items()}
