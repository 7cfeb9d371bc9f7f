"""Exchange pushes with releases that lack `PushGroup`, during a rolling upgrade.

Their messages have one tenant each, and the method says which kind of push it is.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import accumulate, pairwise

from loki_py.cluster.protocols import PushResult
from loki_py.cluster.transport.dispatch import Method, checked_request, reported
from loki_py.cluster.transport.grpc_calls import decode_result, response_of, result_of
from loki_py.errors import CorruptData
from loki_py.model.group_batch import GroupBatch, PushKind
from loki_py.wire import messages as wire
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.messages import decode_message, encode_message
from loki_py.wire.payloads import decode_entries, encode_entries

_METHODS = {
    PushKind.LIVE: "Push",
    PushKind.BACKFILL: "Backfill",
    PushKind.HANDOVER: "Transfer",
}


async def push_to_old(
    group: GroupBatch, call: Callable[[str, bytes], Awaitable[bytes]]
) -> PushResult:
    """Send a group of one tenant; `call` takes the method and the request."""
    [tenant], method = group.tenants, _METHODS[group.kind]
    batch = group.batch_of(0)
    data, positions = encode_entries(wire.REQUESTS[method], batch, tenant=tenant)
    data = await call(method, data)
    if group.kind is PushKind.HANDOVER:
        refused = decode_message(data, wire.TransferResponse)[0].refused
        return result_of(wire.PushResponse(refused)).renumbered(positions)
    return decode_result(data).renumbered(positions)


@dataclass(frozen=True, slots=True)
class OldPushCalls:
    """Serves the old methods.

    Attributes:
        store: stores a group, given the size of its message.
    """

    store: Callable[[GroupBatch, int], Awaitable[PushResult]]
    labels: LabelCache

    def methods(self) -> Mapping[str, Method]:
        single = {name: partial(self._push, kind) for kind, name in _METHODS.items()}
        return {**single, "PushMany": self._push_many}

    async def _push(
        self, kind: PushKind, request: wire.PushRequest, payload: memoryview
    ) -> bytes:
        response = await self._stored(kind, request, payload)
        if kind is PushKind.HANDOVER:
            return encode_message(wire.TransferResponse(response.rejected))
        return encode_message(response)

    async def _push_many(
        self, request: wire.PushManyRequest, payload: memoryview
    ) -> bytes:
        """Store each push independently; they share the fsync."""
        edges = [0, *accumulate(request.sizes)]
        if edges[-1] != len(payload):
            raise CorruptData(f"pushes have {len(payload)} bytes, not {edges[-1]}")
        # A copy aligns the columns of each push.
        messages = (bytes(payload[start:end]) for start, end in pairwise(edges))
        responses = await asyncio.gather(*map(self._response_to, messages))
        return encode_message(wire.PushManyResponse(responses))

    async def _response_to(self, message: bytes) -> wire.PushResponse:
        try:
            return await self._stored(PushKind.LIVE, *checked_request(message, "Push"))
        except Exception as error:  # noqa: BLE001  # it fails only this push
            return wire.PushResponse(error=reported(error))

    async def _stored(
        self, kind: PushKind, request: wire.PushRequest, payload: memoryview
    ) -> wire.PushResponse:
        batch = decode_entries(request, payload, self.labels)
        group = GroupBatch.of_tenant(request.tenant, batch, kind)
        return response_of(await self.store(group, len(payload)))
