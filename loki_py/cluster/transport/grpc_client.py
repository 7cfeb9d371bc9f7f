"""Call an ingester in another process: an `IngesterClient` over gRPC.

Every call has a deadline. Errors are those of `grpc_calls`.
"""

import asyncio
import weakref
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

import grpc
import msgspec

from loki_py.base.runtime.tasks import Tasks
from loki_py.base.runtime.tracebacks import drop_tracebacks
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.protocols import (
    InstanceLost,
    OnDecided,
    PushResult,
    Selection,
    Subscription,
    WithWarnings,
    member_proof_of,
)
from loki_py.cluster.replicas.remote_fragments import MAP_S_MAX, RemoteSelection
from loki_py.cluster.transport import grpc_names as names
from loki_py.cluster.transport.call_streams import CallStream, shared_bytes_max
from loki_py.cluster.transport.grpc_calls import decode_result, failures_of
from loki_py.cluster.transport.tail_calls import (
    POLL_S_MAX,
    PolledSubscription,
)
from loki_py.config.grpc_schema import IngesterClientConfig
from loki_py.errors import BodyTooLarge, LokiError
from loki_py.model.group_batch import GroupBatch
from loki_py.model.label_policy import matchers_in, restrictions_in
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Conditions
from loki_py.ring.desc import InstanceDesc, Placement
from loki_py.scan.spec import Scan
from loki_py.wire import messages as wire
from loki_py.wire.group_messages import encode_group
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.messages import decode_message, encode_message
from loki_py.wire.payloads import (
    decode_labels,
)

LONG_CALLS_S_MAX = {
    "Flush": 3_600.0,
    "Evict": 120.0,
    "DropCopies": 120.0,
    "Map": MAP_S_MAX,
    "MapPacks": MAP_S_MAX,
    "Poll": POLL_S_MAX,
}
"""Deadlines, in seconds, for the methods that may outlast the configured deadline."""

RELEASE_S = 0.2
"""How long session releases are collected before they are sent in one call."""


@dataclass(frozen=True, slots=True)
class CallerIdentity:
    """The information about this process that is sent with its calls.

    Attributes:
        placement: sent with each push. If its replication factor is above 1, `select`
            calls also request range digests.
        stamp: returns `HolderRing.stamp`; None for calls that do not rely on the ring.
        key: returns the key of `member_proof_of`; empty without tokens.
    """

    placement: Placement
    stamp: Callable[[], str | None] = lambda: None
    key: Callable[[], bytes] = bytes


class GrpcIngester:
    """A client for an ingester or querier in another process; used on one event loop.

    Args:
        instance: the peer's ring entry. Every call carries the instance's identity.
        labels: shared by the clients of a pool.
    """

    def __init__(
        self,
        instance: InstanceDesc,
        channel: Any,
        config: IngesterClientConfig,
        labels: LabelCache,
        *,
        caller: CallerIdentity,
    ) -> None:
        self.instance_id = instance.instance_id
        self.channel = channel
        self._labels = labels
        self._deadline_s = config.call_ns_max / NS_PER_S
        self._message_bytes_max = config.grpc.message_bytes_max
        self._compares = caller.placement.replication_factor > 1
        self._callee = [(names.CALLEE_KEY, instance.identity)]
        if key := caller.key():
            proof = member_proof_of(key, instance.identity)
            self._callee.append((names.MEMBER_KEY, proof))
        self._probed = names.PROBE_KEY, instance.address
        self._placed = (
            names.PLACEMENT_KEY,
            msgspec.json.encode(caller.placement).decode(),
        )
        self._stamp = caller.stamp
        self._methods = {}
        for name in wire.REQUESTS:
            new = channel.unary_stream if name in wire.STREAMED else channel.unary_unary
            self._methods[name] = new(names.method_of(name))
        self._shared_bytes_max = shared_bytes_max(self._message_bytes_max)
        open_stream = partial(
            channel.stream_stream(names.method_of(names.CALL_STREAM)),
            metadata=[*self._callee, self._placed],
        )
        # Two streams, so that pushes do not wait for a long response to a read.
        self._push_stream, self._read_stream = (
            CallStream(self.instance_id, open_stream, self._shared_bytes_max)
            for _ in range(2)
        )
        self._ended: list[str] = []
        self._releases = Tasks()

    def _call(self, method: str, data: bytes, timeout_s: float | None = None) -> Any:
        metadata = [*self._callee]
        if method in wire.PUSHES:
            metadata.append(self._placed)
        elif stamp := self._stamp_of(method):
            metadata.append((names.RING_KEY, stamp))
        return self._methods[method](data, timeout=timeout_s, metadata=metadata)

    def _response_to(
        self, method: str, data: bytes, timeout_s: float
    ) -> Awaitable[bytes]:
        """Make a call that has one response, on a call stream if possible."""
        is_small = len(data) <= self._shared_bytes_max
        if not (is_small and method in wire.MULTIPLEXED):
            call: Awaitable[bytes] = self._call(method, data, timeout_s)
            return call
        if method in wire.PUSHES:
            return self._push_stream.call(method, data, None, timeout_s)
        return self._read_stream.call(method, data, self._stamp_of(method), timeout_s)

    def _stamp_of(self, method: str) -> str | None:
        """Return the version of our holder keys; old ones may lack a holder.

        A tail that has begun watches the ring by itself.
        """
        return None if method == "Poll" else self._stamp()

    @property
    def is_connected(self) -> bool:
        return self.channel.get_state() is grpc.ChannelConnectivity.READY

    async def probe(self, timeout_s: float) -> None:
        """Check that the right process responds at the address. Raises: LokiError."""
        # `Release` without a session has no effect.
        request = encode_message(wire.ReleaseRequest(""))
        with failures_of(self.instance_id):
            call = self._methods["Release"]
            await call(
                request, timeout=timeout_s, metadata=[*self._callee, self._probed]
            )

    async def ask[Header: msgspec.Struct](
        self, method: str, request: Any, kind: type[Header], timeout_s: float
    ) -> Header:
        """Make a status call; it is served even if our ring is outdated."""
        data = encode_message(request)
        with failures_of(self.instance_id):
            call = self._methods[method]
            response = await call(data, timeout=timeout_s, metadata=[*self._callee])
            return decode_message(response, kind)[0]

    async def push(self, group: GroupBatch, _: OnDecided | None = None) -> PushResult:
        """Store the group on the remote ingester; see `EntrySink.push`.

        Raises: InstanceLost if it is not known whether the group was stored.
        """
        data = b"".join(encode_group(group))
        if len(data) > self._message_bytes_max:
            if len(group.tenants) > 1:
                return await self._push_by_tenant(group)
            raise BodyTooLarge(
                f"push is {len(data)} bytes between components; limit is "
                f"{self._message_bytes_max}"
            )
        with failures_of(self.instance_id):
            call = self._response_to("PushGroup", data, self._deadline_s)
            return decode_result(await call)

    async def _push_by_tenant(self, group: GroupBatch) -> PushResult:
        async def push_part(part: int) -> PushResult:
            positions = range(*group.stream_edges[part : part + 2])
            try:
                return (await self.push(group.part(part))).renumbered(positions)
            except LokiError as error:
                return PushResult(dict.fromkeys(positions, error))

        results = await asyncio.gather(*map(push_part, range(len(group.tenants))))
        return PushResult(
            {n: error for each in results for n, error in each.rejected.items()},
            [discard for each in results for discard in each.discards],
        )

    async def loads(self, report: wire.LoadReport, timeout_s: float) -> wire.LoadTotals:
        """Exchange our load report; see `cluster.loads.exchange`."""
        with failures_of(self.instance_id):
            data = await self._response_to("Loads", encode_message(report), timeout_s)
            return decode_message(data, wire.LoadTotals)[0]

    async def select(self, tenant: str, scan: Scan) -> Selection:
        """Return the instance's matching fragments, which are read on demand."""
        request = wire.SelectRequest.of(tenant, scan, cells=self._compares)
        with failures_of(self.instance_id):
            header, payload = await self._unary("Select", request, wire.SelectResponse)
            found = RemoteSelection(self, tenant, header, self._deadline_s + 1)
            if header.session:
                release = partial(self._on_collected, found.loop, header.session)
                weakref.finalize(found, release).atexit = False
            return found.decode(payload, self._labels)

    async def series(
        self, tenant: str, matchers: Conditions, *, start_ns: int, end_ns: int
    ) -> WithWarnings[Sequence[LabelSet]]:
        request = wire.SeriesRequest.of(
            tenant, matchers, start_ns=start_ns, end_ns=end_ns
        )
        with failures_of(self.instance_id):
            header, payload = await self._unary("Series", request, wire.SeriesResponse)
            return WithWarnings(decode_labels(payload, self._labels), header.missing)

    async def labels(
        self,
        tenant: str,
        matchers: Conditions,
        *,
        name: str | None,
        start_ns: int,
        end_ns: int,
    ) -> WithWarnings[Collection[str]]:
        request = wire.LabelsRequest(
            tenant,
            matchers_in(matchers),
            start_ns,
            end_ns,
            restrictions_in(matchers),
            name,
        )
        with failures_of(self.instance_id):
            header, _ = await self._unary("Labels", request, wire.LabelsResponse)
        return WithWarnings(header.labels, header.missing)

    def tail(self, tenant: str) -> Subscription:
        return PolledSubscription(self, tenant, self._labels, self._releases)

    async def flush(self) -> None:
        await self.fetch("Flush", wire.FlushRequest())

    async def evict(
        self, tenant: str, *, start_ns: int, end_ns: int, token: str
    ) -> bool:
        request = wire.EvictRequest(tenant, start_ns, end_ns, token)
        return await self._are_gone("Evict", request)

    async def drop_copies(self, tenant: str, *, end_ns: int) -> bool:
        request = wire.DropCopiesRequest(tenant, end_ns)
        return await self._are_gone("DropCopies", request)

    async def drop_replaced(self, tenant: str, packs: Collection[str]) -> None:
        await self.fetch("DropReplaced", wire.DropReplacedRequest(tenant, list(packs)))

    async def _are_gone(self, method: str, request: Any) -> bool:
        (data,) = await self.fetch(method, request)
        with failures_of(self.instance_id):
            return decode_message(data, wire.CopiesResponse)[0].are_gone

    async def fetch(
        self, method: str, request: Any, payload: bytes = b""
    ) -> list[bytes]:
        """Return all messages of a response; each must arrive within the deadline."""
        data = encode_message(request, [payload])
        timeout_s = LONG_CALLS_S_MAX.get(method, self._deadline_s)
        clock = asyncio.get_running_loop().time
        found: list[bytes] = []
        with failures_of(self.instance_id):
            if method not in wire.STREAMED:
                return [await self._response_to(method, data, timeout_s)]
            call = self._call(method, data, timeout_s)
            try:
                async with asyncio.timeout(self._deadline_s) as bound:
                    async for message in call:
                        found.append(message)
                        bound.reschedule(clock() + self._deadline_s)
            except TimeoutError:
                raise InstanceLost(self.instance_id, "timed out") from None
            except asyncio.CancelledError as error:
                drop_tracebacks(error)  # `bound` refers to the task, which keeps it
                raise
        return found

    async def _unary[Header: msgspec.Struct](
        self, method: str, request: Any, kind: type[Header]
    ) -> tuple[Header, memoryview]:
        call = self._response_to(method, encode_message(request), self._deadline_s)
        return decode_message(await call, kind)

    def _on_collected(self, loop: asyncio.AbstractEventLoop, session: str) -> None:
        """Release a session after its fragments were garbage-collected; any thread."""
        if not loop.is_closed():
            loop.call_soon_threadsafe(self._release_soon, session)

    def _release_soon(self, session: str) -> None:
        self._ended.append(session)
        if len(self._ended) == 1:
            loop = asyncio.get_running_loop()
            loop.call_later(RELEASE_S, lambda: self._releases.start(self._release()))

    async def _release(self) -> None:
        first, *more = self._ended
        self._ended = []
        with suppress(LokiError):  # the instance ends unused sessions by itself
            await self.fetch("Release", wire.ReleaseRequest(first, more))
