"""The calls that an ingester answers for other processes.

When a push is answered, its accepted entries are on disk.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import closing
from functools import cached_property
from typing import TypeAlias

import numpy as np
import pyarrow as pa

from loki_py.errors import Overloaded
from loki_py.model.batch import EntryBatch
from loki_py.model.components import PushAnswer
from loki_py.replicas.serving import ReadCalls
from loki_py.transport.grpc_calls import rejection_of
from loki_py.transport.grpc_server import Method
from loki_py.wire import messages as wire
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.messages import encode_message
from loki_py.wire.payloads import (
    decode_entries,
    encode_entries,
    encode_labels,
    encode_patterns,
)

PUSHES_BYTES_MAX = 512 << 20
"""Bytes of all pushes being processed; further pushes are refused."""

Store: TypeAlias = Callable[[str, EntryBatch], Awaitable[PushAnswer]]


_NOTHING = EntryBatch(
    (), np.zeros(0, np.uint32), np.zeros(0, np.int64), pa.nulls(0, pa.large_string())
)


class IngesterCalls(ReadCalls):
    """All calls of an ingester; a `grpc_server.Calls`."""

    _pushes_bytes = 0

    @cached_property
    def _labels(self) -> LabelCache:
        return LabelCache()

    def methods(self) -> Mapping[str, Method]:
        return {
            "Push": self.push,
            "Backfill": self.backfill,
            "Transfer": self.transfer,
            "Select": self.select,
            "Read": self.read,
            "Digests": self.digests,
            "Map": self.map,
            "Release": self.release,
            "Series": self.series,
            "Patterns": self.patterns,
            "Tail": self.tail,
            "Flush": self.flush,
            "Evict": self.evict,
            "DropCopies": self.drop_copies,
            "DropReplaced": self.drop_replaced,
        }

    async def push(self, asked: wire.PushRequest, payload: memoryview) -> bytes:
        answer = await self._stored(asked, payload, self._ingester.push)
        discards = [
            wire.Discarded(d.reason, d.entries_count, d.bytes, d.stream)
            for d in answer.discards
        ]
        return encode_message(wire.PushResponse(_rejections(answer), discards))

    async def backfill(self, asked: wire.PushRequest, payload: memoryview) -> bytes:
        answer = await self._stored(asked, payload, self._ingester.backfill)
        return encode_message(wire.PushResponse(_rejections(answer), []))

    async def transfer(self, asked: wire.PushRequest, payload: memoryview) -> bytes:
        """Store chunks of a leaving ingester."""
        answer = await self._stored(asked, payload, self._ingester.take_over)
        return encode_message(wire.TransferResponse(_rejections(answer)))

    async def _stored(
        self, asked: wire.PushRequest, data: memoryview, store: Store
    ) -> PushAnswer:
        if self._pushes_bytes + len(data) > PUSHES_BYTES_MAX:
            raise Overloaded(
                f"pushes in progress have {self._pushes_bytes} bytes, and {len(data)} "
                f"more arrived; limit is {PUSHES_BYTES_MAX}"
            )
        self._pushes_bytes += len(data)
        try:
            return await store(asked.tenant, decode_entries(asked, data, self._labels))
        finally:
            self._pushes_bytes -= len(data)

    async def series(self, asked: wire.SeriesRequest, _: memoryview) -> bytes:
        found = await self._ingester.series(
            asked.tenant, asked.matchers, start_ns=asked.start_ns, end_ns=asked.end_ns
        )
        return encode_message(wire.SeriesResponse(len(found)), [encode_labels(found)])

    async def patterns(self, asked: wire.SeriesRequest, _: memoryview) -> bytes:
        held = await self._ingester.patterns(
            asked.tenant, asked.matchers, start_ns=asked.start_ns, end_ns=asked.end_ns
        )
        told = wire.PatternsResponse(held.writer, list(held.covered))
        rows = await asyncio.to_thread(encode_patterns, held.rows)
        return encode_message(told, [rows])

    async def tail(
        self, asked: wire.TailRequest, _: memoryview
    ) -> AsyncIterator[bytes]:
        """Send new entries until the caller ends the call.

        A slow reader slows this down, and the ingester's bounded queue drops entries.
        """
        with closing(self._ingester.tail(asked.tenant, asked.matchers)) as following:
            await following.begun()
            yield _tailed(_NOTHING)
            while True:
                new = await following.arrivals()
                for batch in new.batches:
                    yield _tailed(batch)
                if new.dropped_count:
                    yield _tailed(_NOTHING, dropped=new.dropped_count, is_dropped=True)
                for batch in new.dropped:
                    yield _tailed(batch, is_dropped=True)

    async def flush(self, _asked: wire.FlushRequest, _: memoryview) -> bytes:
        await self._ingester.flush()
        return encode_message(wire.Done())

    async def evict(self, request: wire.EvictRequest, _: memoryview) -> bytes:
        work = self._ingester.evict(
            request.tenant,
            start_ns=request.start_ns,
            end_ns=request.end_ns,
            token=request.token,
        )
        # A flush that outlasts the deadline goes on, so that a later call succeeds.
        return encode_message(wire.CopiesResponse(await asyncio.shield(work)))

    async def drop_copies(
        self, request: wire.DropCopiesRequest, _: memoryview
    ) -> bytes:
        work = self._ingester.drop_copies(request.tenant, end_ns=request.end_ns)
        return encode_message(wire.CopiesResponse(await asyncio.shield(work)))

    async def drop_replaced(
        self, request: wire.DropReplacedRequest, _: memoryview
    ) -> bytes:
        await self._ingester.drop_replaced(request.tenant, request.packs)
        return encode_message(wire.Done())


def _tailed(batch: EntryBatch, **fields: int) -> bytes:
    return encode_entries(wire.TailUpdate, batch, **fields)[0]


def _rejections(answer: PushAnswer) -> list[wire.Rejection]:
    return [rejection_of(error, stream=n) for n, error in answer.rejected.items()]
