"""Share one subscription, and the work on its entries, among the tails of a tenant.

The hub divides the new entries among the tails' bounded queues, and never waits for a
reader. Tails with the same pipeline get the same small *update*, which the first of
them evaluates.

Owns a task while it has readers. Used on one event loop.
"""

import asyncio
from collections.abc import Hashable, Iterator, Sequence
from contextvars import Context
from dataclasses import dataclass, field

import numpy as np
from prometheus_client import Counter

from loki_py.base.runtime.tasks import abandon_task, report_failure
from loki_py.cluster.protocols import Subscription
from loki_py.errors import LokiError, Unavailable
from loki_py.logql.exec.tail_leaf import TailEntries, TailEvaluator
from loki_py.model.batch import EntryBatch, StreamIndex, joined
from loki_py.model.entry_queue import EntryQueue
from loki_py.model.results import Mask
from loki_py.model.selector_index import Followed, SelectorIndex
from loki_py.querier.tail import ticks

QUEUE_BYTES_MAX = 8 << 20
"""The maximum number of bytes queued for one tail."""

SMALL_BYTES_MAX = 64 << 10
"""An update of up to this size is shared, and evaluated on the event loop."""


@dataclass(slots=True, eq=False)
class Update:
    """New entries, and the pipeline that they pass."""

    batch: EntryBatch
    evaluator: TailEvaluator
    size_bytes: int
    _evaluated: tuple[TailEntries, StreamIndex] | None = None

    @property
    def is_quick(self) -> bool:
        return self.size_bytes <= SMALL_BYTES_MAX and not self.evaluator.is_slow

    def entries_of(self, streams: Mask) -> TailEntries:
        """Return the surviving entries of some streams. Raises: TemplatesTooLarge."""
        if self._evaluated is None:  # two threads may compute it, with the same result
            self._evaluated = self.evaluator.entries_of(self.batch)
        entries, stream = self._evaluated
        rows = streams.take(stream).nonzero()[0]
        return entries if len(rows) == len(entries) else entries.take(rows)


Part = tuple[Update, Mask]
"""An update, and which of its streams a tail follows."""


@dataclass(slots=True, eq=False)
class Reader:
    """One tail.

    Attributes:
        pipeline: equal for readers whose evaluators are interchangeable.
        error: why entries could be missed from now on.
    """

    selector: Followed
    pipeline: Hashable
    evaluator: TailEvaluator
    error: LokiError | None = None
    has_news: asyncio.Event = field(default_factory=asyncio.Event)
    _queue: EntryQueue[Part] = field(default_factory=EntryQueue)

    @property
    def may_share(self) -> bool:
        """Whether other tails' lines can neither slow it down nor fill its queue."""
        return not self.evaluator.is_slow and self._queue.size_bytes <= SMALL_BYTES_MAX

    def take(self) -> EntryQueue[Part]:
        """Return what has arrived since the last call. Raises: Unavailable."""
        if self.error is not None:
            raise self.error
        self.has_news.clear()
        queue, self._queue = self._queue, EntryQueue()
        return queue

    def offer(self, update: Update, streams: Mask) -> None:
        room_bytes = QUEUE_BYTES_MAX - self._queue.size_bytes
        if not self._queue.try_put((update, streams), update.size_bytes, room_bytes):
            self.drop(update.batch, streams)
        self.has_news.set()

    def drop(self, batch: EntryBatch, streams: Mask) -> None:
        if len(own := batch.filter(streams.take(batch.stream))):
            self._queue.drop(own)
            self.has_news.set()


class TailHub:
    """The tails of one tenant; of no use once it `is_over`.

    Args:
        dropped: counts the entries that ingesters have dropped without listing them.
    """

    def __init__(self, subscription: Subscription, dropped: Counter) -> None:
        self._subscription, self._dropped = subscription, dropped
        self._index = SelectorIndex()
        self._readers: list[Reader] = []
        self._readers_of: dict[int, list[Reader]] = {}
        self._task = asyncio.create_task(self._run(), context=Context())
        self.is_over = False

    def add(self, reader: Reader) -> None:
        """Offer entries to a reader; it misses none once `begun` has returned."""
        self._readers.append(reader)
        self._follow()

    async def begun(self) -> None:
        """Wait until all selectors are followed. Raises: Unavailable."""
        await self._subscription.begun()

    def remove(self, reader: Reader) -> None:
        self._readers.remove(reader)
        if not self._readers:
            abandon_task(self._task)
            self._end()
        elif not self.is_over:
            self._follow()

    def _follow(self) -> None:
        selectors = {reader.selector for reader in self._readers}
        if selectors != self._index.numbers.keys():
            self._index.replace(reader.selector for reader in self._readers)
            self._subscription.follow([*self._index.numbers])
        self._readers_of = {}
        for reader in self._readers:
            number = self._index.numbers[reader.selector]
            self._readers_of.setdefault(number, []).append(reader)

    def _end(self) -> None:
        self.is_over = True
        self._subscription.close()

    async def _run(self) -> None:
        try:
            while True:
                polled = await self._subscription.poll()
                listed_count = sum(map(len, polled.dropped))
                self._dropped.inc(max(polled.dropped_count - listed_count, 0))
                for batch in polled.dropped:
                    for reader, streams in self._readers_in(batch):
                        reader.drop(batch, streams)
                for batch in _small_ones_joined(polled.batches):
                    self._divide(batch)
                await ticks.next_turn(ticks.TAILS_S)
        except LokiError as error:
            failure = error
        except Exception as error:  # noqa: BLE001  # ends the tails
            report_failure("tail", error)
            failure = Unavailable("the tail has failed; see the log")
        self._end()
        for reader in self._readers:
            reader.error = failure
            reader.has_news.set()

    def _readers_in(self, batch: EntryBatch) -> Iterator[tuple[Reader, Mask]]:
        """Yield the readers that follow some of the batch's streams, with these."""
        for number, streams in self._index.masks(batch.streams):
            for reader in self._readers_of[number]:
                yield reader, streams

    def _divide(self, batch: EntryBatch) -> None:
        alike: dict[Hashable, list[tuple[Reader, Mask]]] = {}
        is_small = batch.held_bytes <= SMALL_BYTES_MAX
        for reader, streams in self._readers_in(batch):
            is_shared = is_small and reader.may_share
            key = reader.pipeline, is_shared or reader.selector
            alike.setdefault(key, []).append((reader, streams))
        for readers in alike.values():
            wanted = np.logical_or.reduce([streams for _, streams in readers])
            rows = batch.filter(wanted.take(batch.stream))
            if len(rows):
                update = Update(rows, readers[0][0].evaluator, rows.held_bytes)
                for reader, streams in readers:
                    reader.offer(update, streams)


def _small_ones_joined(batches: Sequence[EntryBatch]) -> Sequence[EntryBatch]:
    is_small = sum(batch.held_bytes for batch in batches) <= SMALL_BYTES_MAX
    return [joined(batches)] if batches and is_small else batches
