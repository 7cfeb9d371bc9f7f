"""The calls that an ingester serves for other processes.

When a push is acknowledged, its accepted entries are on disk.
"""

import asyncio
from collections.abc import Mapping
from functools import cached_property, partial

from loki_py.cluster.protocols import PushResult
from loki_py.cluster.replicas.serving import ReadCalls
from loki_py.cluster.transport.dispatch import Method
from loki_py.cluster.transport.grpc_calls import encode_result
from loki_py.cluster.transport.tail_calls import TailCalls
from loki_py.errors import Overloaded
from loki_py.model.group_batch import GroupBatch
from loki_py.model.tenants import check_tenant
from loki_py.wire import messages as wire
from loki_py.wire.group_messages import decode_group
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.messages import encode_message
from loki_py.wire.payloads import decode_labels, encode_labels

PUSHES_BYTES_MAX = 512 << 20
"""Maximum total size of the pushes in progress; further pushes are refused."""


class IngesterCalls(ReadCalls):
    """All calls of an ingester; a `dispatch.Calls`."""

    _pushes_bytes = 0

    @cached_property
    def _labels(self) -> LabelCache:
        return LabelCache()

    def methods(self) -> Mapping[str, Method]:
        return {
            **TailCalls(self._ingester).methods(),
            "PushGroup": self.push_group,
            "Select": self.select,
            "Read": self.read,
            "Digests": self.digests,
            "Map": self.map,
            "Release": self.release,
            "Series": self.series,
            "Labels": self.labels,
            "Flush": self.flush,
            "Evict": self.evict,
            "DropCopies": self.drop_copies,
            "DropReplaced": self.drop_replaced,
        }

    async def push_group(
        self, request: wire.GroupRequest, payload: memoryview
    ) -> bytes:
        for tenant in request.tenants:
            check_tenant(tenant)
        group = decode_group(
            request, payload, partial(decode_labels, cache=self._labels)
        )
        return encode_result(await self._push_within_limit(group, len(payload)))

    async def _push_within_limit(
        self, group: GroupBatch, size_bytes: int
    ) -> PushResult:
        if self._pushes_bytes + size_bytes > PUSHES_BYTES_MAX:
            raise Overloaded(
                f"pushes in progress have {self._pushes_bytes} bytes, and {size_bytes} "
                f"more arrived; limit is {PUSHES_BYTES_MAX}"
            )
        self._pushes_bytes += size_bytes
        try:
            return await self._ingester.push(group)
        finally:
            self._pushes_bytes -= size_bytes

    async def series(self, request: wire.SeriesRequest, _: memoryview) -> bytes:
        found, missing = await self._ingester.series(
            request.tenant,
            (*request.matchers, *request.restrictions),
            start_ns=request.start_ns,
            end_ns=request.end_ns,
        )
        header = wire.SeriesResponse(len(found), list(missing))
        return encode_message(header, [encode_labels(found)])

    async def labels(self, request: wire.LabelsRequest, _: memoryview) -> bytes:
        found, missing = await self._ingester.labels(
            request.tenant,
            (*request.matchers, *request.restrictions),
            name=request.name,
            start_ns=request.start_ns,
            end_ns=request.end_ns,
        )
        return encode_message(wire.LabelsResponse([*found], [*missing]))

    async def flush(self, _request: wire.FlushRequest, _: memoryview) -> bytes:
        # If the caller disconnects, the flush threads keep running, so the flush must
        # not be cancelled: that would let another flush begin.
        await asyncio.shield(self._ingester.flush())
        return encode_message(wire.Done())

    async def evict(self, request: wire.EvictRequest, _: memoryview) -> bytes:
        work = self._ingester.evict(
            request.tenant,
            start_ns=request.start_ns,
            end_ns=request.end_ns,
            token=request.token,
        )
        # Eviction may have to flush. The shield lets it go on after the call's
        # deadline, so that the caller's next attempt can succeed.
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
