"""Queue durable entries for the queriers whose tails follow their streams.

A querier has one subscription for all tails of a tenant. A push is only noted; the
matching rows of all noted pushes are copied together, when the querier fetches them.
Entries that do not fit are counted and dropped, so a slow querier never delays a push.
Each selector has room of its own, so a busy tail cannot make a quiet one lose entries.

Used on the event loop.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import compress

import numpy as np

from loki_py.cluster.protocols import NewEntries
from loki_py.model import entry_queue
from loki_py.model.arrow_batch import RowRange, own_rows_of
from loki_py.model.batch import EntryBatch, StreamIndex
from loki_py.model.group_batch import GroupBatch
from loki_py.model.labels import LabelSet
from loki_py.model.results import Mask
from loki_py.model.selector_index import Followed, Matches, SelectorIndex
from loki_py.scan.digests import NO_KEYS, Keys, keys_of
from loki_py.wire.group_messages import encode_group

QUEUE_BYTES_MAX = 16 << 20
"""The maximum number of bytes queued for one selector of a subscription."""

QUEUES_BYTES_MAX = 256 << 20
"""With this many bytes in all queues, a selector's room is its even share of them."""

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


@dataclass(slots=True)
class _Backlog:
    """What waits for the next poll; the counters are by the number of a selector."""

    index: SelectorIndex
    batches: list[EntryBatch] = field(default_factory=list)
    size_bytes: int = 0
    dropped: list[EntryBatch] = field(default_factory=list)
    dropped_count: int = 0
    _charged_count: int = 0  # of the batches
    _charged_bytes: Counter[int] = field(default_factory=Counter)
    _listed_rows: Counter[int] = field(default_factory=Counter)

    def put(self, batch: EntryBatch, room_bytes: int) -> int:
        """Queue the rows of the selectors that have room; return their size."""
        size_bytes = batch.held_bytes
        if self.size_bytes + size_bytes > room_bytes:
            fits = self._fitting(batch, room_bytes)
            self._drop(batch, ~fits)
            if not fits.any():
                return 0
            batch = batch.filter(fits)
            size_bytes = batch.held_bytes
        self.batches.append(batch)
        self.size_bytes += size_bytes
        return size_bytes

    def _fitting(self, batch: EntryBatch, room_bytes: int) -> Mask:
        """Return the rows that fit; a selector with nothing queued takes any size."""
        # Selectors are charged only now, because nearly every queue stays short.
        for queued in self.batches[self._charged_count :]:
            for number, _, size_bytes in self._shares_of(queued):
                self._charged_bytes[number] += size_bytes
        self._charged_count = len(self.batches)
        fits = np.zeros(len(batch.streams), np.bool_)
        for number, streams, size_bytes in self._shares_of(batch):
            charged_bytes = self._charged_bytes[number]
            if not charged_bytes or charged_bytes + size_bytes <= room_bytes:
                fits |= streams
        return fits.take(batch.stream)

    def _shares_of(self, batch: EntryBatch) -> Iterator[tuple[int, Mask, int]]:
        """Yield each selector's number, its streams, and the size of their rows."""
        texts = batch.line_bytes() + batch.metadata_bytes()
        overhead = max(batch.held_bytes - int(texts.sum()), 0) / len(batch)
        sizes = np.bincount(batch.stream, texts + overhead, len(batch.streams))
        for number, streams in self.index.masks(batch.streams):
            yield number, streams, int(sizes[streams].sum())

    def _drop(self, batch: EntryBatch, is_dropped: Mask) -> None:
        """Count rows, and list the first ones of each selector."""
        self.dropped_count += int(is_dropped.sum())
        is_listed = np.zeros(len(batch), np.bool_)
        for number, streams in self.index.masks(batch.streams):
            if left := entry_queue.DROPPED_ROWS_MAX - self._listed_rows[number]:
                rows = np.flatnonzero(is_dropped & streams.take(batch.stream))[:left]
                self._listed_rows[number] += len(rows)
                is_listed[rows] = True
        if is_listed.any():
            times = EntryBatch(batch.streams, batch.stream, batch.timestamp_ns, None)
            self.dropped.append(times.filter(is_listed).copy())


class TailQueue:
    """The new entries of one tenant for one querier; implements `Subscription`."""

    def __init__(self, tails: Tails, tenant: str) -> None:
        self._tails, self._tenant = tails, tenant
        self._index = SelectorIndex()
        self._arrived = asyncio.Event()
        self._noted = _Noted()
        self._queue = _Backlog(self._index)

    def follow(self, selectors: Sequence[Followed]) -> None:
        self._tails.selectors_count -= len(self._index.numbers)
        self._index.replace(selectors)
        self._tails.selectors_count += len(self._index.numbers)

    async def begun(self) -> None:
        """Return at once: `follow` takes effect immediately."""

    async def poll(self, known: Keys = NO_KEYS) -> NewEntries:
        await self._arrived.wait()
        self._arrived.clear()
        self._copy_noted()
        queue = self._take_queue()
        batches = queue.batches
        if len(known):
            batches = [b.filter(~np.isin(keys_of(b), known)) for b in batches]
        return NewEntries([*filter(len, batches)], queue.dropped, queue.dropped_count)

    def close(self) -> None:
        self._noted = _Noted()
        self._take_queue()
        self.follow(())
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
        if noted.ranges and len(batch := noted.followed_rows()):
            self._tails.queued_bytes += self._queue.put(batch, self._tails.room_bytes)

    def _take_queue(self) -> _Backlog:
        queue, self._queue = self._queue, _Backlog(self._index)
        self._tails.queued_bytes -= queue.size_bytes
        return queue


class Tails:
    """All subscriptions to one ingester."""

    def __init__(self) -> None:
        self.queued_bytes = 0
        self.selectors_count = 0
        self._queues: dict[str, list[TailQueue]] = {}

    @property
    def room_bytes(self) -> int:
        """How much may be queued for each selector."""
        if self.queued_bytes < QUEUES_BYTES_MAX:
            return QUEUE_BYTES_MAX
        return min(QUEUE_BYTES_MAX, QUEUES_BYTES_MAX // max(self.selectors_count, 1))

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
