"""Queue durable entries for the queriers whose tails follow their streams.

A querier has one subscription for all tails of a tenant. A push is only noted; the
matching rows of all noted pushes are copied together, when the querier fetches them.
The queue is bounded: entries that do not fit are counted and dropped, so a slow querier
never delays a push. Used on the event loop.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import compress

import numpy as np

from loki_py.cluster.protocols import Arrivals
from loki_py.model.arrow_batch import RowRange, own_rows_of
from loki_py.model.batch import EntryBatch, StreamIndex
from loki_py.model.entry_queue import EntryQueue
from loki_py.model.group_batch import GroupBatch
from loki_py.model.labels import LabelSet
from loki_py.model.selector_index import Followed, Matches, SelectorIndex
from loki_py.scan.digests import NO_KEYS, Keys, keys_of
from loki_py.wire.group_messages import encode_group

QUEUE_BYTES_MAX = 16 << 20
"""The maximum number of bytes queued for one subscription."""

QUEUES_BYTES_MAX = 256 << 20
"""The maximum number of bytes queued for all subscriptions together."""

NOTED_BYTES_MAX = 512 << 10
"""The rows of noted pushes are copied early if their groups have this size."""


@dataclass(slots=True)
class _Noted:
    """Pushes with rows of followed streams.

    Attributes:
        stream: for the rows of each range, their positions in `streams`.
        matches: for each of `streams`.
        size_bytes: of the groups that the ranges keep in memory.
    """

    ranges: list[RowRange] = field(default_factory=list)
    stream: list[StreamIndex] = field(default_factory=list)
    streams: list[LabelSet] = field(default_factory=list)
    matches: list[Matches] = field(default_factory=list)
    size_bytes: int = 0

    def followed_rows(self) -> EntryBatch:
        is_followed = np.array([*map(bool, self.matches)])
        stream = np.concatenate(self.stream)
        batch = own_rows_of(self.ranges, stream).filter(is_followed.take(stream))
        position = is_followed.cumsum(dtype=np.uint32) - np.uint32(1)
        streams = [*compress(self.streams, self.matches)]
        return batch.with_streams(streams, position.take(batch.stream))


class TailQueue:
    """The new entries of one tenant for one querier; implements `Subscription`."""

    def __init__(self, tails: "Tails", tenant: str) -> None:
        self._tails, self._tenant = tails, tenant
        self._index = SelectorIndex()
        self._arrived = asyncio.Event()
        self._noted = _Noted()
        self._queue = EntryQueue[EntryBatch]()

    def follow(self, selectors: Sequence[Followed]) -> None:
        self._index.replace(selectors)

    async def begun(self) -> None:
        """Return at once: `follow` takes effect immediately."""

    async def arrivals(self, known: Keys = NO_KEYS) -> Arrivals:
        await self._arrived.wait()
        self._arrived.clear()
        self._copy_noted()
        queue = self._take_queue()
        batches = queue.items
        if len(known):
            batches = [b.filter(~np.isin(keys_of(b), known)) for b in batches]
        return Arrivals([*filter(len, batches)], queue.dropped, queue.dropped_count)

    def close(self) -> None:
        self._noted = _Noted()
        self._take_queue()
        self._tails.remove(self._tenant, self)

    def offer(self, group: GroupBatch, part: int) -> None:
        """Note the tenant's part of a durable group, if it has a followed stream."""
        first, last = group.stream_edges[part : part + 2]
        streams, noted = group.rows.streams[first:last], self._noted
        if not any(matches := self._index.matches(streams)):
            return
        start, end = group.row_edges[part : part + 2]
        stream = group.rows.stream[start:end] + np.uint32(len(noted.streams))
        noted.ranges.append((group.rows, start, end))
        noted.stream.append(stream - np.uint32(first) if first else stream)
        noted.streams += streams
        noted.matches += matches
        noted.size_bytes += sum(map(len, encode_group(group)))
        if noted.size_bytes >= NOTED_BYTES_MAX:
            self._copy_noted()
        self._arrived.set()

    def _copy_noted(self) -> None:
        noted, self._noted = self._noted, _Noted()
        if not (noted.ranges and len(batch := noted.followed_rows())):
            return
        queue, tails, size_bytes = self._queue, self._tails, batch.held_bytes
        room_bytes = min(
            QUEUE_BYTES_MAX - queue.size_bytes, QUEUES_BYTES_MAX - tails.queued_bytes
        )
        if queue.try_put(batch, size_bytes, room_bytes):
            tails.queued_bytes += size_bytes
        else:
            queue.drop(batch)

    def _take_queue(self) -> EntryQueue[EntryBatch]:
        queue, self._queue = self._queue, EntryQueue()
        self._tails.queued_bytes -= queue.size_bytes
        return queue


class Tails:
    """All subscriptions to one ingester."""

    def __init__(self) -> None:
        self.queued_bytes = 0
        self._queues: dict[str, list[TailQueue]] = {}

    def subscribe(self, tenant: str) -> TailQueue:
        queue = TailQueue(self, tenant)
        self._queues.setdefault(tenant, []).append(queue)
        return queue

    def remove(self, tenant: str, queue: TailQueue) -> None:
        if left := [each for each in self._queues.get(tenant, ()) if each is not queue]:
            self._queues[tenant] = left
        else:
            self._queues.pop(tenant, None)

    def publish(self, group: GroupBatch) -> None:
        """Offer a group that has become durable."""
        for tenant in filter(self._queues.__contains__, group.tenants):
            part = group.tenants.index(tenant)
            for queue in self._queues[tenant]:
                queue.offer(group, part)
