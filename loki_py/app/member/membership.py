"""Join and leave the hash rings of a cluster.

On startup, we register as PENDING before the ingester replays its WAL. We become ACTIVE
once the ingester is ready and gRPC listens. On shutdown, we first leave the ring so
that no more pushes arrive, and remove our ring entry at the very end.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Self

import mmh3

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lifecycle import Service
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import backoff_s, end_task, supervise
from loki_py.config.schema import Config
from loki_py.errors import LokiError, NotReady
from loki_py.holders.own import OwnHolder
from loki_py.holders.repairs import running_in
from loki_py.holders.ring import HolderRing
from loki_py.ingester.flush.handover import Successors
from loki_py.ingester.service import Ingester
from loki_py.ring.desc import InstanceState
from loki_py.ring.heartbeats import Heartbeats
from loki_py.ring.identity import OwnIdentity
from loki_py.ring.kv.abc import KvUnavailable
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.settings import OwnInstance, RingSettings
from loki_py.ring.watcher import RingWatcher
from loki_py.ruler.service import Place

POLL_S = 1.0
"""How often an ingester checks its holder key."""

LEAVING_S = 1.0
"""How long other processes have to notice that we are leaving, or have left."""

_log = logger_of("ring")


@dataclass(slots=True)
class IngesterMembership:
    """Joins the ingester ring once the ingester is ready, and leaves on shutdown.

    Attributes:
        index_s: how long queriers may take to notice a flush.
        successors: ingesters that get our small chunks when we leave permanently; if
            None, small chunks are uploaded too.
        blocks_rollouts: whether to report not ready during the repair that follows the
            loss of our disk. That pauses a rolling restart, in which Kubernetes stops
            the next pod as soon as we are ready.
    """

    ring: HolderRing
    lifecycler: Lifecycler
    ingester: Ingester
    holder: OwnHolder
    index_s: float
    successors: Successors | None = None
    blocks_rollouts: bool = False
    _task: asyncio.Task[None] | None = None
    _left: bool = False
    _holds_nothing: bool = False

    async def start(self) -> None:
        """Join the ring in the background, retrying while etcd is unreachable."""
        self._task = supervise(self._run, "ring-membership", is_essential=True)

    async def stop(self) -> None:
        """Leave the ring; permanently if the ingester flushes everything anyway."""
        try:
            await self.leave(permanently=self.ingester.flush_on_stop)
        except KvUnavailable as error:
            _log.warning(
                "flushed, but the ring still expects data on this instance",
                error=str(error),
            )

    async def leave(self, *, permanently: bool) -> None:
        """Stop taking pushes; with `permanently`, also flush everything.

        Returns when the flush is durable and no query needs this ingester any more.

        Raises: Unavailable if the flush fails. All data is still here then, and the
        caller may try again.
        """
        if not self._left:
            task, self._task = self._task, None
            await end_task(task)
            self.lifecycler.leave()
            await asyncio.sleep(LEAVING_S)
            self._left = True
        if not permanently or self._holds_nothing:
            return
        self.ingester.close_to_pushes()
        await self.ingester.flush(self.successors)
        await asyncio.sleep(self.index_s)
        # Empty the hot tier: once we have left, delete requests cannot reach its files.
        await self.ingester.shrink_hot_tier(0)
        await self.holder.release()
        self._holds_nothing = True
        await self.lifecycler.give_up_tokens()
        await asyncio.sleep(LEAVING_S)
        _log.info("left the ring permanently; everything is in object storage")

    def reason_not_ready(self) -> str | None:
        """Return why peers do not use this ingester yet, or None if it is ready.

        We are ready when we see our own entry as ACTIVE in etcd, because others then
        see it too. A rolling restart may then stop the next ingester.
        """
        own = self.lifecycler.desc
        seen = self.ring.ring.instances.get(own.instance_id)
        holder = self.ring.keys.get(own.instance_id)
        reason = self.lifecycler.reason_not_ready()
        if reason is None and (
            seen is None
            or seen.started_ns != own.started_ns
            or seen.state is not InstanceState.ACTIVE
            or (holder is not None and holder.started_ns != own.started_ns)
        ):
            return "ingester ring: this instance is not seen as ACTIVE yet"
        if reason is None and self.blocks_rollouts and self._is_being_repaired():
            return "ingester ring: the repair of this instance's lost disk is running"
        return reason

    def _is_being_repaired(self) -> bool:
        """Whether the entries of our lost disk still depend on other replicas."""
        return any(
            marker.instance_id == self.lifecycler.desc.instance_id
            and not marker.repair.lost_with
            for marker in running_in(self.ring.keys).values()
        )

    async def _run(self) -> None:
        failures = 0
        while True:
            try:
                await self.holder.update()
                failures = 0
            except LokiError as error:
                failures += 1
                if failures == 1:
                    _log.warning("holder key not written", error=str(error))
            if self.holder.is_registered:
                self.lifecycler.join()
            is_healthy = self.holder.is_registered and not failures
            await asyncio.sleep(POLL_S if is_healthy else backoff_s(failures))


@dataclass(slots=True)
class Member:
    """This process's membership in a ring of stateless components like distributors."""

    lifecycler: Lifecycler
    watcher: RingWatcher

    @classmethod
    def of(
        cls,
        config: Config,
        name: str,
        own: OwnInstance,
        identity: OwnIdentity,
        heartbeats: Heartbeats,
        clock: Clock,
    ) -> Self:
        kv = identity.kv
        settings = RingSettings.of(config.common.ring, name=name, replication_factor=1)
        lifecycler = Lifecycler(kv, settings, own, clock=clock, identity=identity)
        watcher = RingWatcher(kv, settings, clock=clock)
        heartbeats.add_entry(lifecycler)
        heartbeats.add_watcher(watcher)
        return cls(lifecycler, watcher)

    @property
    def own_id(self) -> str:
        return self.lifecycler.desc.instance_id

    def has(self, key: str) -> bool:
        """Return whether we own a key; False while the ring is not known."""
        token = mmh3.hash(key.encode(), signed=False)
        owners = self.watcher.write_table().owners_of(token)
        return [owner.instance_id for owner in owners] == [self.own_id]

    async def start(self) -> None:
        await self.watcher.start()
        await self.lifecycler.start()
        self.lifecycler.join()

    async def stop(self) -> None:
        """Leave, so that other members take over our work."""
        await self.lifecycler.stop()
        await self.watcher.stop()


class CompactorRing(Member):
    """Our membership in the compactor ring, which assigns each tenant a compactor."""

    def owns(self, tenant: str) -> bool | None:
        """Return whether we own the tenant; None if no healthy compactor is known."""
        return self.has(tenant) if self.watcher.writable() else None


class RulerRing(Member):
    """Our membership in the ruler ring, which assigns each rule group a ruler."""

    def owns(self, place: Place) -> bool | None:
        """Return whether we own the rule group; None if no healthy ruler is known."""
        return self.has("/".join(place)) if self.watcher.writable() else None


@dataclass(slots=True)
class QuerierMembership:
    """Joins the ring of queriers, if other queriers can call this process.

    Attributes:
        server: the gRPC server that receives query shards from other queriers.
    """

    member: Member
    server: Service
    _joined: bool = False

    async def start(self) -> None:
        """Start the gRPC server and join the ring.

        If the port is taken, only watch the ring: we then send shards but receive none.
        """
        try:
            await self.server.start()
        except NotReady as error:
            _log.warning(
                "other queriers cannot send query shards to this process",
                error=str(error),
            )
            await self.member.watcher.start()
            return
        await self.member.start()
        self._joined = True

    async def stop(self) -> None:
        if not self._joined:
            await self.member.watcher.stop()
            return
        await self.member.stop()
        await self.server.stop()


@dataclass(slots=True)
class Shutdown:
    """Flushes an ingester or shuts it down for an operator; an `IngesterBackend`.

    Attributes:
        terminate: begins a clean stop of the process.
        is_prepared: whether the next stop leaves the ring permanently.
    """

    membership: IngesterMembership | None
    ingester: Ingester
    terminate: Callable[[], None]
    _busy: asyncio.Lock = field(default_factory=asyncio.Lock)
    is_prepared: bool = False

    async def flush(self) -> None:
        await self.ingester.flush()

    def prepare(self, *, wanted: bool) -> None:
        """Choose whether the next stop flushes everything and leaves permanently."""
        self.is_prepared = wanted
        self.ingester.flush_on_stop = wanted or self.ingester.flushes_by_default

    async def shut_down(self, *, flush: bool, terminate: bool) -> None:
        """Stop taking pushes, flush if asked, then end the process if asked.

        Raises: Unavailable if the flush fails; the process then keeps running.
        """
        async with self._busy:
            if self.membership is not None:
                await self.membership.leave(permanently=flush)
            self.ingester.close_to_pushes()
            if flush and self.membership is None:
                await self.ingester.flush()
        if terminate:
            self.terminate()
