"""Fragments of an ingester in another process.

The event loop makes the calls, and the thread that reads waits for the response.

Every failure except an invalid query raises `InstanceLost`: other instances may hold
the same entries, so the query can be retried without the failed instance.
"""

import asyncio
import math
from collections.abc import Hashable, Iterator, Sequence
from concurrent.futures import CancelledError, Future, wait
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Protocol

import msgspec
import numpy as np

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.cluster.peer_fragments import PeerFragment
from loki_py.cluster.protocols import InstanceLost, Selection
from loki_py.cluster.replicas.partials import counts_of, decoded_partials, leaf_desc_of
from loki_py.errors import ClientGone, CorruptData, LokiError, RequestRejected
from loki_py.logql.query_spec import LeafSpec
from loki_py.model.batch import EntryBatch, concat
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns
from loki_py.scan.digests import KIND, Digests
from loki_py.scan.scopes import Scope
from loki_py.scan.spec import Columns, ReadStats, Skipped
from loki_py.wire import messages as wire
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.messages import (
    decode_message,
)
from loki_py.wire.payloads import decode_batch, decode_selection

MAP_S_MAX = 600.0
"""The longest evaluation in another process, even if it keeps sending heartbeats."""

CHECK_S = 0.1
"""How often a thread that waits for a call checks whether its request has ended."""


class Peer(Protocol):
    """A client for another process; calls run on the event loop, with deadlines."""

    instance_id: str

    async def fetch(
        self, method: str, request: Any, payload: bytes = b""
    ) -> list[bytes]:
        """Make a call; return all messages of its response."""
        ...


@dataclass(slots=True, eq=False, weakref_slot=True)
class RemoteSelection:
    """A handle to a read session, in which a peer keeps the fragments of a scan.

    Attributes:
        header: the peer's response to the scan.
        wait_s_max: how long a pool thread waits for a response; must exceed the
            deadline of the call.
    """

    peer: Peer
    tenant: str
    header: wire.SelectResponse
    wait_s_max: float
    loop: asyncio.AbstractEventLoop = field(default_factory=asyncio.get_running_loop)

    def decode(self, payload: memoryview, labels: LabelCache) -> Selection:
        """Return the selection, whose fragments refer to this session.

        Raises: CorruptData.
        """
        header = self.header
        tables, runs, digests, arrivals = decode_selection(header, payload, labels)
        fragments = [
            RemoteFragment(self, number, desc, tables[desc.table], runs[number])
            for number, desc in enumerate(header.units)
        ]
        return Selection(
            fragments,
            frozenset(header.packs_covered),
            header.chunks_matched,
            tuple(header.missing),
            streams=tables[0] if tables else (),
            range_digests=(lambda _: digests) if header.digests == KIND else None,
            arrivals=lambda: arrivals,
            skipped=counts_of(Skipped, header.skipped),
            changes=header.changes,
        )

    @contextmanager
    def fetched(
        self, method: str, scope: Scope | None, **fields: Any
    ) -> Iterator[list[bytes]]:
        """Call the peer via the event loop; yield the response on the calling thread.

        Raises: InstanceLost, also if decoding fails; RequestRejected; ClientGone.
        """
        bits = b""
        if scope is not None:
            fields["share"] = wire.ScopeDesc(scope.spans)
            bits = np.packbits(scope.streams).tobytes()
        request = wire.REQUESTS[method](self.tenant, self.header.session, **fields)
        wait_s = self.wait_s_max + (MAP_S_MAX if method == "Map" else 0)
        try:
            call = self.peer.fetch(method, request, bits)
            yield _result_of(asyncio.run_coroutine_threadsafe(call, self.loop), wait_s)
        except InstanceLost, RequestRejected, ClientGone:
            raise
        except (LokiError, TimeoutError, CancelledError, RuntimeError) as error:
            reason = str(error) or type(error).__name__
            raise InstanceLost(self.peer.instance_id, reason) from error


def _result_of(call: Future[list[bytes]], wait_s: float) -> list[bytes]:
    """Wait for a call; cancel it if we give up, so that the peer stops its work."""
    try:
        for _ in range(math.ceil(wait_s / CHECK_S)):
            if wait([call], CHECK_S).done or call.cancelled():
                break
            checkpoint()
        return call.result(0)
    finally:
        call.cancel()


@dataclass(frozen=True, slots=True)
class RemoteFragment(PeerFragment):
    """One fragment of a selection, or only its rows in `scope`."""

    selection: RemoteSelection
    number: int
    desc: wire.FragmentDesc
    streams: Sequence[LabelSet] = field()
    runs: StreamRuns = field()
    scope: Scope | None = None

    @property
    def min_ns(self) -> int:
        return self.desc.min_ns

    @property
    def max_ns(self) -> int:
        return self.desc.max_ns

    @property
    def rows_max(self) -> int:
        return self.desc.rows_max

    @property
    def origin(self) -> str:
        # The peer removes duplicates among the fragments of a scope. They all get the
        # same origin, because only different origins are checked for duplicates.
        name = "share" if self.scope else self.desc.origin
        return f"{self.selection.peer.instance_id}/{name}"

    @property
    def call_key(self) -> Hashable | None:
        if self.scope is None or self.selection.header.evaluates != wire.PLANS:
            return None
        return self.selection, self.scope

    def restrict(self, scope: Scope) -> RemoteFragment | None:
        """Return the rows in the scope; the peer drops the duplicates among them."""
        if (both := scope.within(self.scope) if self.scope else scope) is None:
            return None
        # A head's runs can extend past the scan's time range, but the peer returns no
        # rows outside that range.
        runs = scope.runs_of(self.runs).clipped(self.min_ns, self.max_ns)
        if not len(runs.stream):
            return None
        min_ns, max_ns = int(runs.min_ns.min()), int(runs.max_ns.max())
        desc = msgspec.structs.replace(self.desc, min_ns=min_ns, max_ns=max_ns)
        return RemoteFragment(
            self.selection, self.number, desc, self.streams, runs, both
        )

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        fields = {"unit": self.number, "columns": wire.ColumnsDesc.of(columns)}
        batches = []
        with self.selection.fetched("Read", self.scope, **fields) as messages:
            if not messages:
                raise CorruptData("the response for a fragment has no message")
            for data in messages:
                header, payload = decode_message(data, wire.ReadResponse)
                batches.append(decode_batch(payload, header.batch, self.streams))
                stats.add(counts_of(ReadStats, header.stats))
        return concat(batches)

    def digests(self) -> Digests | None:
        if self.selection.header.digests != KIND:
            return None
        with self.selection.fetched("Digests", self.scope, unit=self.number) as (data,):
            header, payload = decode_message(data, wire.DigestsResponse)
            if len(payload) != 16 * header.rows:
                raise CorruptData(f"{header.rows} digests have {len(payload)} bytes")
        keys, times = np.frombuffer(payload, np.uint64).reshape(2, header.rows)
        return Digests(keys, times.view(np.int64))

    def evaluate(
        self,
        fragments: Sequence[RemoteFragment],
        query: LeafSpec,
        stats: ReadStats,
    ) -> Sequence[object]:
        numbers = [fragment.number for fragment in fragments]
        fields = {"units": numbers, "question": leaf_desc_of(query)}
        with self.selection.fetched("Map", self.scope, **fields) as messages:
            return decoded_partials(messages, self.streams, stats)
