"""Put the parts of a cluster's member together.

Each part gets all that it needs as arguments, from parts that were constructed before.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial

import msgspec

from loki_py.app.base import Base
from loki_py.app.kubernetes.scale import is_scaled_away
from loki_py.app.member.membership import IngesterMembership
from loki_py.app.member.proofs import Proofs, proofs_of, security_proof_of
from loki_py.app.member.replication import DefaultFactor
from loki_py.app.member.ring_ingester import (
    NewIngester,
    RingIngester,
    membership_of,
    ring_ingester_of,
)
from loki_py.app.member.rings import ProcessRings, rings_of
from loki_py.app.member.routing import Routing, load_exchange_of, routing_of
from loki_py.app.member.settings import index_lag_ns
from loki_py.app.member.shared_formats import LEDGERS, TENANCY
from loki_py.base.runtime.lifecycle import Hooks, ReadinessCheck, Service
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.loads.exchange import LoadExchange
from loki_py.cluster.proofs.reports import some_cannot_prove
from loki_py.cluster.protocols import ServedIngester
from loki_py.cluster.replicas.copies import ReplicatedCopies
from loki_py.cluster.replicas.remote_fragments import Peer
from loki_py.cluster.replicas.source import ReplicatedSource
from loki_py.cluster.status.ring_status import ClusterStatus
from loki_py.cluster.transport.grpc_client import CallerIdentity
from loki_py.cluster.transport.network import Network
from loki_py.cluster.transport.pool import IngesterPool
from loki_py.datadir.store_record import mark_to_expect
from loki_py.distributor.replicated import ReplicatedSink
from loki_py.holders.claims.cleaner import ClaimWithdrawal
from loki_py.holders.claims.reader import ClaimReader
from loki_py.holders.repairer import Repairer
from loki_py.querier.exec.shards import QueryShards
from loki_py.querier.tail.replicated_feed import ReplicatedFeed
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.kv.compaction import KvCompaction


@dataclass(frozen=True, slots=True)
class Replicas:
    """All ingesters as one, for each kind of caller."""

    sink: ReplicatedSink
    source: ReplicatedSource
    feed: ReplicatedFeed
    copies: ReplicatedCopies


@dataclass(frozen=True, slots=True, kw_only=True)
class Cluster:
    """The parts that make a process a member; a `ring_pages.ClusterView`.

    Attributes:
        pool, querier_pool: the clients of other ingesters, and of other queriers.
        own, membership: None without an ingester.
    """

    base: Base
    network: Network
    rings: ProcessRings
    pool: IngesterPool
    querier_pool: IngesterPool
    routing: Routing
    default_factor: DefaultFactor
    loads: LoadExchange
    proofs: Proofs
    claims: ClaimReader
    claim_withdrawal: ClaimWithdrawal
    replicas: Replicas
    repairer: Repairer
    own: RingIngester | None
    membership: IngesterMembership | None

    def status(self) -> ClusterStatus:
        return self.proofs.status.status()

    def has_earlier_ingesters(self) -> bool:
        """Return whether a holder runs a release that records no tenancy."""
        ring = self.rings.ingesters
        entries = (
            *ring.ring.instances.values(),
            *(e.entry for e in ring.holders.values()),
        )
        return any(TENANCY not in each.reads for each in entries)

    def all_keep_ledgers(self) -> bool:
        """Return whether every compactor records the packs that it deletes."""
        compactors = self.rings.compactors.watcher.ring.instances.values()
        return all(LEDGERS in each.reads for each in compactors)

    def ask[Header: msgspec.Struct](
        self,
        ingester: InstanceDesc,
        method: str,
        request: object,
        kind: type[Header],
        seconds_max: float,
    ) -> Awaitable[Header]:
        """Make a status call to an ingester in another process."""
        return self.pool.peer_of(ingester).ask(method, request, kind, seconds_max)

    async def accept(self, loss_id: str) -> None:
        """Accept a possible loss, or with "store" accept our store."""
        if loss_id == "store":
            await self.proofs.store.accept()
        else:
            await self.rings.ingesters.writes.accept(loss_id)

    async def prepare_stop(self) -> None:
        """Make our ingester leave permanently if its pod will not be restarted."""
        stateful_set = self.base.config.ingester.stateful_set
        if self.own and stateful_set.name and not self.own.ingester.flush_on_stop:
            self.own.ingester.flush_on_stop = await asyncio.to_thread(
                is_scaled_away, stateful_set, self.base.instance_id
            )

    def first_check(self) -> str | None:
        """Return why the start is waiting, or why the store must not be used."""
        return self.default_factor.waiting or self.proofs.store.reason_not_ready()

    def checks(self) -> list[ReadinessCheck]:
        checks: list[ReadinessCheck] = [
            self.rings.ingesters.reason_not_ready,
            self.rings.heartbeats.reason_not_ready,
        ]
        if self.base.config.security.enabled:
            checks.append(self._key_check)
        if self.membership is not None:
            checks.append(self.membership.reason_not_ready)
            checks.append(self.proofs.reporter.reason_not_ready)
        return checks

    def _key_check(self) -> str | None:
        """While tokens are being turned on, no ingester may have made the key yet."""
        reporter = self.proofs.reporter
        reason = reporter.security.reason_not_ready()
        if reason and some_cannot_prove(reporter.processes.writable()):
            return None
        return reason

    def services(self) -> dict[str, Service]:
        """Return the services that start before any component."""
        rings, proofs = self.rings, self.proofs
        services: dict[str, Service] = {
            "kv": Hooks(self._open_disk, rings.kv.close),
            "replication-factor": self.default_factor,
            "heartbeats": rings.heartbeats,
            "kv-compaction": KvCompaction(rings.kv, rings.heartbeats),
            "ring": rings.ingesters,
            "claim-headers": rings.claim_headers,
            "claim-withdrawal": self.claim_withdrawal,
            "claim-lookups": Hooks(stop=self.claims.close),
            "member-ring": rings.processes,
            "ingester-clients": self.pool,
            "store-proof": proofs.store,
            "reporter": proofs.reporter,
            "store-admission": Hooks(proofs.store.wait_while_refused),
        }
        if self.base.config.security.enabled:
            services["security-proof"] = proofs.reporter.security
        services |= rings.watchers_besides(self.base.roles)
        if self.own is not None:
            services["ring-lifecycler"] = self.own.lifecycler
        else:
            services["ring-repair"] = self.repairer
        return services

    def query_shards(self) -> QueryShards:
        """Return what shards large queries across all queriers."""
        queriers = self.rings.queriers

        def peers() -> Sequence[Peer]:
            return [
                self.querier_pool.peer_of(instance)
                for instance in queriers.watcher.writable()
                if instance.instance_id != queriers.own_id
            ]

        return QueryShards(queriers.own_id, peers, self.base.clock)

    async def _open_disk(self) -> None:
        if self.own is not None:
            await self.own.holder.open_disk()
            mark_key = self.own.holder.history.stored.store_mark
            if not mark_key:  # the disk may be that of a single process
                store = self.base.store.watched
                mark = await asyncio.to_thread(mark_to_expect, self.base.config, store)
                mark_key = mark.key if mark else ""
            self.proofs.store.note_disk(mark_key)


def cluster_of(base: Base, new_ingester: NewIngester) -> Cluster:
    """Return the parts of a member; `new_ingester` is called if it has that role."""
    config, network = base.config, base.environment.network()
    rings = rings_of(base)
    ring, placement = rings.ingesters, rings.ingesters.settings.placement
    new_pool = partial(
        IngesterPool, config.ingester_client, network=network, clock=base.clock
    )
    security = security_proof_of(base)
    caller = CallerIdentity(placement, key=lambda: security.key)
    pool = new_pool(caller=replace(caller, stamp=ring.stamp))
    routing = routing_of(base, rings)
    proofs = proofs_of(base, rings, pool, security)
    own = None
    if "ingester" in base.roles:
        own = ring_ingester_of(base, routing, proofs.store, new_ingester)

    def client_of(instance: InstanceDesc) -> ServedIngester:
        return own.ingester if own and own.serves(instance) else pool.peer_of(instance)

    withdrawal = ClaimWithdrawal(rings.claim_keys, rings.rollbacks)
    claims = ClaimReader(
        rings.claim_keys,
        base.store.store,
        headers=rings.claim_headers,
        withdrawal=withdrawal,
    )
    replicas = _replicas_of(base, rings, routing, client_of, claims)
    repairer = Repairer(
        ring,
        own.holder if own else None,
        base.instance_id,
        flush=lambda each: client_of(each).flush(),
        push_s=config.ingester_client.call_ns_max / NS_PER_S,
        index_s=index_lag_ns(config) / NS_PER_S,
    )
    return Cluster(
        base=base,
        network=network,
        rings=rings,
        pool=pool,
        querier_pool=new_pool(caller=caller),
        routing=routing,
        default_factor=DefaultFactor(config, rings.kv, ring.settings),
        loads=load_exchange_of(base, routing, pool, own.ingester if own else None),
        proofs=proofs,
        claims=claims,
        claim_withdrawal=withdrawal,
        replicas=replicas,
        repairer=repairer,
        own=own,
        membership=membership_of(base, rings, own, replicas.sink) if own else None,
    )


def _replicas_of(
    base: Base,
    rings: ProcessRings,
    routing: Routing,
    client_of: Callable[[InstanceDesc], ServedIngester],
    claims: ClaimReader,
) -> Replicas:
    ring, placement = rings.ingesters, rings.ingesters.settings.placement
    own_id = base.instance_id if "ingester" in base.roles else ""
    return Replicas(
        sink=ReplicatedSink(
            ring, routing.router, client_of, base.config.ingester_client, base.registry
        ),
        source=ReplicatedSource(
            ring,
            client_of,
            base.clock,
            claims=claims,
            replication_factor=placement.replication_factor,
            zone_aware=placement.zone_aware,
            own_id=own_id,
            ahead_ns=lambda tenant: base.overrides.limits_of(tenant).creation_grace_ns,
        ),
        feed=ReplicatedFeed(
            ring,
            client_of,
            claims=claims,
            replication_factor=placement.replication_factor,
            zone_aware=placement.zone_aware,
            own_id=own_id,
        ),
        copies=ReplicatedCopies(ring, client_of),
    )
