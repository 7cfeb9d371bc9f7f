"""Let a worker read the ingesters that the main process reads; both ends.

The main process selects the fragments, and keeps them until the query has ended. The
worker reads those of the store's own ingester itself. Its calls to other members of a
cluster pass through the main process, which has the connections.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Literal, cast
from weakref import WeakValueDictionary

from loki_py.base.runtime.checkpoints import current_job
from loki_py.base.runtime.scheduler import FairSemaphore, Job
from loki_py.cluster.protocols import (
    EntrySource,
    InstanceLost,
    Selection,
    no_arrivals,
)
from loki_py.cluster.replicas.remote_fragments import Peer, RemoteFragment
from loki_py.errors import Overloaded
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.scan.spec import Scan
from loki_py.workers.link import RemoteContext
from loki_py.workers.parcels import Parcel
from loki_py.workers.references import FileUnreadable, References

SELECTS_MAX = 5
"""How often a scan is selected, if a file is deleted before the worker opens it."""

SELECTING_MAX, SELECTING_EACH_MAX = 64, 4
"""How many selections may be on their way to a worker, and how many of one tenant."""

type View = Literal["complete", "partial", "backlog"]
"""How a ring is read; see `ReplicatedSource.allowing_partial` and `waiting_for_all`."""


@dataclass(slots=True, kw_only=True)
class ReadCalls:
    """The end of the main process.

    Attributes:
        on_lost, on_vanished: see `Sources`.
        on_damaged: see `Ingester.note_damaged`.
        store_check: see `WiredStore.check`.
        peers: the clients of the members that workers have been told of.
    """

    sources: Mapping[View, EntrySource]
    on_lost: Callable[[str], None] | None
    on_vanished: Callable[[str], None]
    on_damaged: Callable[[int], bool]
    store_check: Callable[[], bool]
    references: References
    executor: QueryExecutor
    peers: WeakValueDictionary[str, Peer]

    @asynccontextmanager
    async def selection(
        self, view: View, tenant: str, scan: Scan
    ) -> AsyncIterator[Parcel]:
        found = await self.sources[view].select(tenant, scan)
        for each in found.fragments:
            if isinstance(each, RemoteFragment):
                self.peers[each.selection.peer.instance_id] = each.selection.peer
        sent = replace(found, streams=(), range_digests=None, arrivals=no_arrivals)
        pack = partial(self.references.pack, sent)
        yield (
            await self.executor.call(pack, tenant=tenant, is_urgent=True)
            if found.fragments
            else pack()
        )

    async def listed(self, view: View, method: str, *args: Any, **options: Any) -> Any:
        """Call `series` or `labels`."""
        return await getattr(self.sources[view], method)(*args, **options)

    async def relay(
        self, instance_id: str, method: str, request: Any, payload: bytes
    ) -> list[bytes]:
        if (peer := self.peers.get(instance_id)) is None:
            raise InstanceLost(instance_id, "it has left the ring")
        return await peer.fetch(method, request, payload)

    async def check_store(self) -> bool:
        return await asyncio.to_thread(self.store_check)

    async def note_damaged(self, generation: int) -> bool:
        return self.on_damaged(generation)

    def note_vanished(self, tenant: str) -> None:
        self.on_vanished(tenant)

    def note_lost(self, instance_id: str) -> None:
        if self.on_lost is not None:
            self.on_lost(instance_id)


@dataclass(slots=True)
class RelayedPeer:
    """A worker's client for another member; a `Peer`."""

    calls: ReadCalls
    instance_id: str

    async def fetch(
        self, method: str, request: Any, payload: bytes = b""
    ) -> list[bytes]:
        return await self.calls.relay(self.instance_id, method, request, payload)


@dataclass(frozen=True, slots=True)
class MainSource:
    """The worker's end; an `EntrySource`."""

    calls: ReadCalls
    references: References
    executor: QueryExecutor
    view: View
    _slots: FairSemaphore = field(
        default_factory=partial(
            FairSemaphore, SELECTING_MAX, each_max=SELECTING_EACH_MAX
        )
    )

    async def select(self, tenant: str, scan: Scan) -> Selection:
        # Compiled filters cannot be sent, and a selection needs only the strings.
        strings = replace(scan.prefilter, row_filter=None, level_filter=None)
        scan = replace(scan, prefilter=strings, shapes=None)
        for generation in self.references.damaged():  # this may be the query's retry
            await self.calls.note_damaged(generation)
        for _ in range(SELECTS_MAX):
            try:
                async with self._slots.slot(tenant):
                    return await self._selection(tenant, scan)
            except FileUnreadable as error:
                if await self.calls.note_damaged(error.generation):
                    raise
            except OSError as error:
                raise Overloaded(f"recent entries cannot be mapped: {error}") from error
        raise Overloaded(f"block files have changed {SELECTS_MAX} times; try again")

    async def _selection(self, tenant: str, scan: Scan) -> Selection:
        job = current_job.get()
        assert isinstance(job, Job)
        pinned = cast("RemoteContext", self.calls.selection(self.view, tenant, scan))
        # Copy the buffers, or each would keep the whole message in memory.
        unpack = partial(self.references.unpack, [*map(bytes, await pinned.enter())])
        job.on_end.append(pinned.leave)
        if job.is_over:  # another part of the query has failed
            pinned.leave()
        found: Selection = await self.executor.coordinate(tenant, unpack)
        return found

    async def series(self, *args: Any, **options: Any) -> Any:
        return await self.calls.listed(self.view, "series", *args, **options)

    async def labels(self, *args: Any, **options: Any) -> Any:
        return await self.calls.listed(self.view, "labels", *args, **options)
