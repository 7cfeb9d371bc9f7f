"""Construct the cluster services of a process: etcd, rings and gRPC."""

import asyncio
from collections.abc import Awaitable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial
from importlib.metadata import version as version_of
from pathlib import Path

from loki_py.api.admin.ring_pages import RingView
from loki_py.api.push.grpc_calls import PushMethod
from loki_py.api.push.grpc_server import PushHandlers
from loki_py.app.base import Base
from loki_py.app.member_settings import (
    address_of,
    disk_folders_of,
    index_lag_ns,
    shared_settings,
)
from loki_py.app.membership import (
    CompactorRing,
    IngesterMembership,
    Member,
    QuerierMembership,
    RulerRing,
)
from loki_py.app.shared_formats import READS
from loki_py.app.stateful_set import is_scaled_away
from loki_py.base.runtime.clock import new_ulid
from loki_py.base.runtime.lifecycle import Hooks, ReadinessCheck, Service
from loki_py.cluster.loads.exchange import LoadExchange
from loki_py.cluster.proofs.addresses import AddressProbes
from loki_py.cluster.proofs.reporter import Reporter
from loki_py.cluster.proofs.security import SecurityProof
from loki_py.cluster.proofs.store import StoreProof
from loki_py.cluster.replicas.copies import ReplicatedCopies
from loki_py.cluster.replicas.remote_fragments import Peer
from loki_py.cluster.replicas.source import ReplicatedSource
from loki_py.cluster.status.rings import RingsStatus
from loki_py.cluster.transport.dispatch import Calls
from loki_py.cluster.transport.grpc_client import CallerIdentity
from loki_py.cluster.transport.grpc_server import GrpcServer
from loki_py.cluster.transport.ingester_calls import IngesterCalls
from loki_py.cluster.transport.pool import IngesterPool
from loki_py.config.units import NS_PER_S
from loki_py.distributor.replicated import ReplicatedSink
from loki_py.distributor.routing import Router
from loki_py.ingester.disk_id import DiskId
from loki_py.ingester.handover import Successors
from loki_py.ingester.metrics import TransferCounters
from loki_py.ingester.own_holder import OwnHolder
from loki_py.ingester.repair import Repairer
from loki_py.ingester.service import Ingester
from loki_py.querier.exec.served import ServedLeaves, ShardCalls
from loki_py.querier.exec.shards import QueryShards
from loki_py.querier.tail.replicated_feed import ReplicatedFeed
from loki_py.ring.desc import InstanceDesc, Placement, identity_of
from loki_py.ring.heartbeats import Heartbeats
from loki_py.ring.holders import DataRing
from loki_py.ring.identity import OwnIdentity
from loki_py.ring.kv_compaction import KvCompaction
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.lookup import EVERYTHING, Ownership
from loki_py.ring.settings import OwnInstance, RingSettings
from loki_py.ring.status import ClusterStatus
from loki_py.storage.identity import CheckedStore
from loki_py.wire.messages import Header

PROCESS_ID_CHARS = 12
"""This many characters at the end of a ULID are 60 random bits."""


class Cluster:
    """This process's view of the cluster, and its own entries in the rings.

    Attributes:
        sink: replicates pushes to the ingesters.
        loads: shares global rates and chooses the shards of tenants.
        source: reads from the ingesters for queries.
        feed: streams new entries from the ingesters for tails.
        copies: gives the compactor access to the ingesters' local copies of entries.
        rings: maps ring names to rings, for the ring status pages.
        identity: identifies this process in the rings.
        store_proof: checks that this process has the cluster's object store.
        state: what the rings say about the cluster.
        membership: our ingester's ring membership; None without an ingester.
    """

    def __init__(
        self, base: Base, ingester: Ingester | None, leaves: ServedLeaves
    ) -> None:
        config, clock, registry = base.config, base.clock, base.registry
        ring, factor = config.common.ring, config.common.replication_factor
        self._config, self._clock, self._ingester = config, clock, ingester
        self._registry, self._leaves = registry, leaves
        self._own = OwnInstance(base.instance_id, address_of(config), zone=ring.zone)
        self.kv = kv = base.environment.kv_of(config)
        self._network = network = base.environment.network()
        new_id = new_ulid(clock.now_ns())
        self.identity = OwnIdentity(
            kv, ring.kvstore.prefix, new_id, version_of("loki-py"), READS
        )
        settings = RingSettings.of(ring, name="ingester", replication_factor=factor)
        self._ring = DataRing(kv, settings, clock=clock)
        self._make_rings()
        pool = partial(
            IngesterPool, config.ingester_client, network=network, clock=clock
        )
        caller = CallerIdentity(settings.placement, self._ring.stamp)
        self._pool = pool(caller=caller, local=self._local_of)
        self._queriers_pool = pool(caller=CallerIdentity(settings.placement))
        self._sent = TransferCounters(registry, "sent")
        client_of, zones = self._pool.client_of, ring.zone_awareness_enabled
        self._make_sink(base)
        self.source = ReplicatedSource(
            self._ring,
            client_of,
            clock,
            replication_factor=factor,
            zone_aware=zones,
            own_id=self._own.instance_id if ingester else "",
        )
        self.feed = ReplicatedFeed(
            self._ring, client_of, replication_factor=factor, zone_aware=zones
        )
        self.copies = ReplicatedCopies(self._ring, client_of)
        self._disk = DiskId(disk_folders_of(config))
        self._make_proofs(base)
        self.membership = self._membership_of(ingester) if ingester else None
        self.checks: list[ReadinessCheck] = [self._ring.reason_not_ready]
        if self.membership is not None:
            self.checks.append(self.membership.reason_not_ready)
            self.checks.append(self._reporter.reason_not_ready)

    def _make_sink(self, base: Base) -> None:
        """Construct the services that route pushes and replicate them."""
        pool, ingester = self._pool, self._ingester
        self.loads = LoadExchange(
            process=self._heartbeats.process_id,
            ingester_id=self._own.instance_id if ingester else "",
            is_distributor="distributor" in base.roles,
            replication_factor=self._ring.settings.replication_factor,
            ring=self._ring.write_table,
            shard_of=lambda ring, tenant: self._router.shard_of(ring, tenant),  # noqa: PLW0108  # it is constructed below
            distributors_count=lambda: len(self._distributors.watcher.writable()),
            call=lambda peer, *arguments: pool.peer_of(peer).loads(*arguments),
            active_streams=ingester.active_streams if ingester else lambda _: {},
            overrides=base.overrides,
            clock=base.clock,
            registry=base.registry,
        )
        settings = base.config.ingester_client
        self._router: Router = Router(
            base.overrides, self.loads, base.clock.monotonic_ns
        )
        self.sink = ReplicatedSink(
            self._ring, self._router, pool.client_of, settings, base.registry
        )

    def _make_proofs(self, base: Base) -> None:
        """Construct the services that check the store, the addresses and settings."""
        store, probes = base.store.store, None
        assert isinstance(store, CheckedStore)
        shared = self._processes.watcher, self._processes.lifecycler, self._clock
        self.store_proof = StoreProof(store, self.kv, *shared)
        if base.roles != {"ingester"}:
            period_ns = self._ring.settings.heartbeat_period_ns
            probes = AddressProbes(self._pool.peer_of, period_ns=period_ns)
        self._reporter = Reporter(
            self._ring,
            *shared,
            ingester_id=self._own.instance_id if self._ingester else "",
            settings=shared_settings(self._config, base.roles),
            store=self.store_proof,
            probes=probes,
            ignored_tenants=base.ignored_tenants,
            security=SecurityProof(store, base.security_digests, bool(self._ingester)),
        )
        self.state = RingsStatus(
            ingesters=self._ring,
            processes=self._processes.watcher,
            compactors=self.compactors.watcher,
            others=[
                self._distributors.watcher,
                self._queriers.watcher,
                self.rulers.watcher,
            ],
            heartbeats=self._heartbeats,
            identity=self.identity,
            misconfigurations=self._reporter.misconfigurations,
            etcd=", ".join(self._config.common.ring.kvstore.etcd.endpoints),
            clock=self._clock,
        )

    def _make_rings(self) -> None:
        """Construct the heartbeat, and the rings whose members hold no data."""
        config, own, ulid = self._config, self._own, new_ulid(self._clock.now_ns())
        self._heartbeats = heartbeats = Heartbeats(
            self.kv, self._ring.settings, ulid[-PROCESS_ID_CHARS:], self._clock
        )
        heartbeats.add_watcher(self._ring)
        self._ring.other_rollbacks = lambda: heartbeats.watcher.rollbacks
        shared = self.identity, heartbeats, self._clock
        listed = replace(own, tokens_count=0)
        # Processes without data may share an instance id, but each needs its own entry
        # in the ring of all processes, so append a unique suffix.
        process = replace(listed, instance_id=f"{own.instance_id}~{ulid}")
        self._processes = Member.of(config, "member", process, *shared)
        self._distributors = Member.of(config, "distributor", listed, *shared)
        self._queriers = self.member_of("querier")
        self.compactors = CompactorRing.of(config, "compactor", own, *shared)
        self.rulers = RulerRing.of(config, "ruler", own, *shared)
        self._watchers = {
            "distributor": self._distributors.watcher,
            "compactor": self.compactors.watcher,
            "ruler": self.rulers.watcher,
        }
        self.rings: Mapping[str, RingView] = {"ingester": self._ring, **self._watchers}

    def member_of(self, name: str) -> Member:
        """Return this process's membership in the named ring, which shards work."""
        shared = self.identity, self._heartbeats, self._clock
        return Member.of(self._config, name, self._own, *shared)

    def status(self) -> ClusterStatus:
        return self.state.status()

    def ingesters(self) -> Sequence[InstanceDesc]:
        """Return the ingesters that accept pushes."""
        return self._ring.writable()

    @property
    def process_key(self) -> str:
        """Our id in the ring of all processes."""
        return self._processes.own_id

    def ask(
        self, ingester: InstanceDesc, method: str, request: object, kind: type[Header]
    ) -> Awaitable[Header]:
        """Make a status call to an ingester in another process."""
        return self._pool.peer_of(ingester).ask(method, request, kind)

    def serve(self, calls: Calls) -> None:
        """Serve further calls of other members; before the start."""
        self._grpc.calls.append(calls)

    async def accept(self, loss_id: str) -> None:
        """Clear the warning about a possible loss, or with "store" accept our store."""
        if loss_id == "store":
            await self.store_proof.accept()
        else:
            await self._ring.writes.accept(loss_id)

    async def prepare_stop(self) -> None:
        """Make our ingester leave permanently if its pod will not be restarted."""
        ingester, stateful_set = self._ingester, self._config.ingester.stateful_set
        if ingester is not None and stateful_set.name and not ingester.flush_on_stop:
            ingester.flush_on_stop = await asyncio.to_thread(
                is_scaled_away, stateful_set, self._own.instance_id
            )

    def services(self, roles: Collection[str]) -> dict[str, Service]:
        """Return the services that start before any component.

        Args:
            roles: the components of this process. Each starts its own ring, so the
                result omits the watchers of those rings.
        """
        services: dict[str, Service] = {
            "kv": Hooks(self._open_disk, self.kv.close),
            "heartbeats": self._heartbeats,
            "kv-compaction": KvCompaction(self.kv, self._heartbeats),
            "ring": self._ring,
            "member-ring": self._processes,
            "ingester-clients": self._pool,
            "store-proof": self.store_proof,
            "reporter": self._reporter,
            "store-admission": Hooks(self.store_proof.wait_while_refused),
        }
        if self._config.security.enabled:
            services["security-proof"] = self._reporter.security
        for name, watcher in self._watchers.items():
            if name not in roles:
                services[f"{name}-ring"] = watcher
        if self.membership is not None:
            services["ring-lifecycler"] = self.membership.lifecycler
        else:
            services["ring-repair"] = self._repairer()
        return services

    def ingester_services(self) -> dict[str, Service]:
        """Return the services that expose our ingester to peers once it has started."""
        assert self.membership is not None
        assert self._ingester is not None
        self._grpc.calls.append(IngesterCalls(self._ingester, leaves=self._leaves))
        self._grpc.calls.append(self.loads)
        return {
            "loads": self.loads,
            "grpc": self._grpc,
            "ring-membership": self.membership,
            "ring-repair": self._repairer(),
        }

    def querier_services(self, calls: ShardCalls) -> dict[str, Service]:
        """Return the services that let other queriers send us query shards."""
        self._grpc.calls.append(calls)
        own: Service = self._queriers
        if self._ingester is None:
            # An ingester on the same machine may need the default gRPC port. So listen
            # and join the ring only if a port is set explicitly; otherwise just watch.
            own = self._queriers.watcher
            if "grpc_listen_port" in self._config.server.model_fields_set:
                own = QuerierMembership(self._queriers, self._grpc)
        return {"querier-clients": self._queriers_pool, "querier-ring": own}

    def query_shards(self) -> QueryShards:
        """Return the object that shards large queries across all queriers."""
        own_id = self._queriers.own_id

        def peers() -> Sequence[Peer]:
            return [
                self._queriers_pool.peer_of(instance)
                for instance in self._queriers.watcher.writable()
                if instance.instance_id != own_id
            ]

        return QueryShards(own_id, peers, self._clock)

    def distributor_services(self) -> dict[str, Service]:
        """Return the services that replicate pushes and share rate limits."""
        return {
            "replication": self.sink,
            "distributor-ring": self._distributors,
            "loads": self.loads,
        }

    def serve_pushes(self, methods: Sequence[PushMethod]) -> None:
        """Let clients push to the cluster's gRPC port, if this process has one."""
        # Pushes wait for calls between members, so they must leave room for these.
        calls_max = max(self._config.server.grpc_calls_max // 2, 1)
        self._grpc.other_handlers += PushHandlers(methods, calls_max=calls_max).handlers

    @property
    def _tokens_path(self) -> Path:
        return Path(self._config.common.path_prefix) / "tokens"

    async def _open_disk(self) -> None:
        """Read our ingester's disk id and history, before any ring entry is written."""
        if self.membership is not None:
            await asyncio.to_thread(self._disk.open, new_ulid(self._clock.now_ns()))
            self.identity.disk_id = self._disk.id
            had_tokens = bool(self.membership.lifecycler.desc.tokens)
            self.membership.holder.was_member = had_tokens and self._disk.had_folders
            history = self.membership.holder.history
            await asyncio.to_thread(history.read)
            self.store_proof.note_disk(history.stored.store_mark)

    def _membership_of(self, ingester: Ingester) -> IngesterMembership:
        config, ring, clock = self._config, self._ring, self._clock
        lifecycler = Lifecycler(
            self.kv,
            ring.settings,
            self._own,
            clock=clock,
            tokens_path=self._tokens_path,
            identity=self.identity,
        )
        self._heartbeats.add_entry(lifecycler)
        successors = None
        if size_bytes := config.ingester.handover_bytes_max:
            successors = Successors(self.sink, self._sent, size_bytes)
        holder = OwnHolder(
            ring, lifecycler, self._disk, ingester.unflushed_since_ns, clock
        )
        holder.store_mark = lambda: self.store_proof.mark_key
        membership = IngesterMembership(
            ring,
            lifecycler,
            ingester,
            holder,
            index_lag_ns(config) / NS_PER_S,
            successors,
            blocks_rollouts=bool(config.ingester.stateful_set.name),
        )
        ingester.rules.ownership = self._ownership
        return membership

    def _ownership(self, tenant: str, shard_size: int) -> Ownership:
        """Return which of a tenant's streams we own; all if the ring assigns none."""
        shard = self._router.shard_of(self._ring.write_table(), tenant, shard_size)
        return shard.ownership_of(self._own.instance_id) or EVERYTHING

    def _repairer(self) -> Repairer:
        return Repairer(
            self._ring,
            self.membership.holder if self.membership else None,
            self._own.instance_id,
            flush=lambda each: self._pool.client_of(each).flush(),
            push_s=self._config.ingester_client.call_ns_max / NS_PER_S,
            index_s=index_lag_ns(self._config) / NS_PER_S,
        )

    def _local_of(self, instance: InstanceDesc) -> Ingester | None:
        """Return our ingester if the ring entry belongs to this process."""
        if self.membership is None or instance.instance_id != self._own.instance_id:
            return None
        is_ours = instance.started_ns == self.membership.lifecycler.desc.started_ns
        return self._ingester if is_ours and self.membership.holder.is_claimed else None

    @cached_property
    def _grpc(self) -> GrpcServer:
        ingester = self._ingester
        why_not = ingester.reason_not_ready if ingester else lambda: None
        holder = self.membership.holder if self.membership else None
        callee = _ThisCallee(
            self.identity, self._own.instance_id, self._ring, holder, self._reporter
        )
        return GrpcServer(
            self._config.server,
            why_not,
            network=self._network,
            registry=self._registry,
            callee=callee,
        )


@dataclass(frozen=True, slots=True)
class _ThisCallee:
    """Our identity and admission checks for incoming calls; a `dispatch.Callee`."""

    own: OwnIdentity
    instance_id: str
    ring: DataRing
    holder: OwnHolder | None
    reporter: Reporter

    @property
    def identity(self) -> str:
        return identity_of(self.own.cluster_id, self.instance_id, self.own.disk_id)

    def is_outdated(self, stamp: str) -> bool:
        return self.ring.is_outdated(stamp)

    def note_probe(self, address: str) -> None:
        self.reporter.note_probe(address)

    async def admit(self) -> None:
        if self.holder is not None:
            await self.holder.admit()

    async def admit_push(self, placement: Placement | None) -> None:
        if self.holder is not None:
            await self.holder.admit_push(placement)
