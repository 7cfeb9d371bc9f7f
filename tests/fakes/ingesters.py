"""Fake ingesters that store pushes in memory, or fail on demand."""

import asyncio

import numpy as np
import pyarrow as pa

from loki_py.cluster.protocols import NewEntries, PushResult, Selection, WithWarnings
from loki_py.model.batch import EntryBatch
from loki_py.model.group_batch import GroupBatch, PushKind
from loki_py.model.joined_batch import JoinedBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import selects
from loki_py.model.stream_list import StreamList
from loki_py.scan.fragments import BatchFragment
from loki_py.scan.spec import NOTHING_SKIPPED

group_of = GroupBatch.of_tenant


def group_of_all(**batches):
    """Return a group with a part for each tenant's batch."""
    joined = JoinedBatch.concat([*map(JoinedBatch.of, batches.values())])
    return GroupBatch.of_pushes(joined, [*batches])


def following(feed, *selectors, tenant="t"):
    """Return a subscription to the selectors; by default to all streams."""
    subscription = feed.tail(tenant)
    subscription.follow([*map(tuple, selectors)] or [()])
    return subscription


def batches_of(group):
    """Return each tenant of a group with its batch."""
    return [(t, group.batch_of(n)) for n, t in enumerate(group.tenants)]


def batch_of(rows, *, metadata=None):
    """Return a batch built from (labels, timestamp ns, line) rows."""
    streams, stream = [], []
    for labels, _, _ in rows:
        found = LabelSet.of(labels)
        if found not in streams:
            streams.append(found)
        stream.append(streams.index(found))
    return EntryBatch(
        streams,
        np.array(stream, np.uint32),
        np.array([ns for _, ns, _ in rows], np.int64),
        pa.array([line for _, _, line in rows], pa.large_string()),
        {n: pa.array(v, pa.large_string()) for n, v in (metadata or {}).items()},
    )


def rows_of(batch):
    """Return the rows of a batch as (labels text, timestamp ns, line), sorted."""
    lines = [""] * len(batch) if batch.line is None else batch.line.to_pylist()
    return sorted(
        (batch.streams[s].text, ns, line)
        for s, ns, line in zip(
            batch.stream.tolist(), batch.timestamp_ns.tolist(), lines, strict=True
        )
    )


class FakeIngester:
    """Stores batches in memory. Calls raise `error` if set, or block if `hangs`."""

    def __init__(self, origin="head"):
        self.origin = origin
        self.groups, self.batches = [], []
        self.taken_over = []
        self.error = None
        self.hangs = False
        self.result = PushResult()
        self.packs_covered = frozenset()
        self.missing = ()
        self.skipped = NOTHING_SKIPPED
        self.flushed = 0
        self.tails = []

    def tail(self, tenant):
        tail = FakeTail(self, tenant)
        self.tails.append(tail)
        return tail

    async def push(self, group, _=None):
        await self._inject_fault()
        self.groups.append(group)
        stored = self.taken_over if group.kind is PushKind.HANDOVER else self.batches
        stored += batches_of(group)
        return self.result

    async def select(self, tenant, scan):
        await self._inject_fault()
        fragments = []
        for number, (owner, batch) in enumerate(self.batches):
            wanted = np.array([selects(scan.matchers, s) for s in batch.streams])
            mask = wanted[batch.stream]
            mask &= batch.timestamp_ns >= scan.start_ns
            mask &= batch.timestamp_ns < scan.end_ns
            if owner == tenant and mask.any():
                rows = batch.take(np.flatnonzero(mask))
                fragments.append(BatchFragment(rows, origin=f"{self.origin}/{number}"))
        return Selection(
            fragments,
            self.packs_covered,
            len(fragments),
            self.missing,
            skipped=self.skipped,
        )

    async def series(self, tenant, matchers, *, start_ns, end_ns):
        await self._inject_fault()
        found = [
            labels
            for owner, batch in self.batches
            for labels in batch.streams
            if owner == tenant and selects(matchers, labels)
        ]
        return WithWarnings(found, self.missing)

    async def labels(self, tenant, matchers, *, name, **times):
        found, missing = await self.series(tenant, matchers, **times)
        return WithWarnings(StreamList.of(found).listed(name), missing)

    async def flush(self):
        await self._inject_fault()
        self.flushed += 1

    def held(self, tenant):
        own = [rows_of(b) for owner, b in self.batches if owner == tenant]
        return sorted(row for rows in own for row in rows)

    async def _inject_fault(self):
        if self.hangs:
            await asyncio.Event().wait()
        if self.error is not None:
            raise self.error


class FakeTail:
    """A tail of a FakeIngester; it delivers the batches passed to `deliver`."""

    def __init__(self, ingester, tenant):
        self.tenant, self.selectors, self.known = tenant, [], []
        self.closed = False
        self._ingester = ingester
        self._queue = asyncio.Queue()

    def follow(self, selectors):
        self.selectors = [*selectors]

    async def begun(self):
        await self._ingester._inject_fault()

    async def poll(self, known=()):
        self.known.append(known)
        item = await self._queue.get()
        if isinstance(item, Exception):
            raise item
        return item

    def close(self):
        self.closed = True

    def deliver(self, *batches, dropped=(), dropped_count=0):
        self._queue.put_nowait(NewEntries(batches, dropped, dropped_count))

    def lose(self, error):
        self._queue.put_nowait(error)


def read_all(selection, columns, stats):
    """Return all rows of a selection as `rows_of` does."""
    found = [rows_of(fragment.read(columns, stats)) for fragment in selection.fragments]
    return sorted(row for rows in found for row in rows)
