"""Construct what makes a process a member of a cluster: etcd, rings and gRPC."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path

from prometheus_client import CollectorRegistry

from loki_py.api.ring_pages import RingView
from loki_py.app.member_settings import address_of, index_lag_ns
from loki_py.app.membership import (
    CompactorRing,
    IngesterMembership,
    Member,
    QuerierMembership,
    RulerRing,
)
from loki_py.config.limits import Overrides
from loki_py.config.schema import Config
from loki_py.config.units import NS_PER_S
from loki_py.distributor.backfill import BackfillSink
from loki_py.distributor.busy_streams import BusyStreams
from loki_py.distributor.rate_limits import RateLimiter
from loki_py.distributor.replicated import ReplicatedSink, ReplicationMetrics
from loki_py.ingester.handover import NextOwner, Successors
from loki_py.ingester.metrics import TransferCounters
from loki_py.ingester.service import Ingester
from loki_py.kv.etcd import EtcdKv
from loki_py.model.components import EntrySink
from loki_py.querier.exec.served import ServedLeaves, ShardCalls
from loki_py.querier.exec.shards import QueryShards
from loki_py.querier.tail.replicated_feed import ReplicatedFeed
from loki_py.replicas.copies import ReplicatedCopies
from loki_py.replicas.remote_fragments import Peer
from loki_py.replicas.source import ReplicatedSource
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.holders import DataRing
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.settings import OwnInstance, RingSettings
from loki_py.ring.watcher import RingWatcher
from loki_py.runtime.clock import Clock
from loki_py.runtime.lifecycle import Hooks, ReadinessCheck, Service
from loki_py.transport.grpc_server import GrpcServer
from loki_py.transport.ingester_calls import IngesterCalls
from loki_py.transport.pool import IngesterPool


class Cluster:
    """This process's view of the cluster, and its own places in the rings.

    Attributes:
        sink: all ingesters, for pushes.
        backfill_sink: all ingesters, for backfills.
        source: all ingesters, for queries.
        feed: all ingesters, for tails.
        copies: all ingesters, for the compactor.
        rings: by name, for their pages.
        membership: of our ingester, None where there is none.
    """

    def __init__(
        self,
        config: Config,
        clock: Clock,
        own_id: str,
        *,
        ingester: Ingester | None,
        overrides: Overrides,
        registry: CollectorRegistry,
    ) -> None:
        ring, factor = config.common.ring, config.common.replication_factor
        self._config, self._clock, self._ingester = config, clock, ingester
        self._own = OwnInstance(own_id, address_of(config), zone=ring.zone)
        self._settings = partial(RingSettings.of, ring, replication_factor=factor)
        self.kv = kv = EtcdKv(ring.kvstore.etcd)
        self._ring = DataRing(kv, self._settings(name="ingester"), clock=clock)
        self._distributors = RingWatcher(
            kv, self._settings(name="distributor"), clock=clock
        )
        self._queriers = Member.of(config, "querier", own_id, kv, clock)
        self.compactors = CompactorRing.of(config, "compactor", own_id, kv, clock)
        self.rulers = RulerRing.of(config, "ruler", own_id, kv, clock)
        self._watchers = {
            "distributor": self._distributors,
            "compactor": self.compactors.watcher,
            "ruler": self.rulers.watcher,
        }
        self.rings: Mapping[str, RingView] = {"ingester": self._ring, **self._watchers}

        pool = partial(
            IngesterPool, config.ingester_client, clock=clock, compares=factor > 1
        )
        self._pool = pool(local={own_id: ingester} if ingester else {})
        self._queriers_pool = pool(local={})
        self._sent = TransferCounters(registry, "sent")
        self._replication = ReplicationMetrics(registry)
        client_of, zones = self._pool.client_of, ring.zone_awareness_enabled
        self.sink = self._sink(client_of, BusyStreams(overrides, clock.monotonic_ns))
        self.backfill_sink = self._sink(lambda each: BackfillSink(client_of(each)))
        self.source = ReplicatedSource(
            self._ring, client_of, clock, replication_factor=factor, zone_aware=zones
        )
        self.feed = ReplicatedFeed(
            self._ring, client_of, replication_factor=factor, zone_aware=zones
        )
        self.copies = ReplicatedCopies(self._ring, client_of)
        self.membership = self._member(ingester) if ingester else None
        self.checks: list[ReadinessCheck] = [self._ring.reason_not_ready]
        if self.membership is not None:
            self.checks.append(self.membership.reason_not_ready)

    def services(self, roles: Collection[str]) -> dict[str, Service]:
        """Return what starts before any component does.

        Args:
            roles: the components; they join their rings themselves.
        """
        services: dict[str, Service] = {
            "kv": Hooks(stop=self.kv.close),
            "ring": self._ring,
            "ingester-clients": self._pool,
        }
        for name, watcher in self._watchers.items():
            if name not in roles:
                services[f"{name}-ring"] = watcher
        if self.membership is not None:
            services["ring-lifecycler"] = self.membership.lifecycler
        return services

    def ingester_services(self) -> dict[str, Service]:
        """Return what starts after our ingester, and lets others reach it."""
        assert self.membership is not None
        assert self._ingester is not None
        self._grpc.calls.append(IngesterCalls(self._ingester, leaves=ServedLeaves()))
        return {"grpc": self._grpc, "ring-membership": self.membership}

    def querier_services(self, calls: ShardCalls) -> dict[str, Service]:
        """Return what lets other queriers give us shards of their queries."""
        self._grpc.calls.append(calls)
        own: Service = self._queriers
        if self._ingester is None:
            # An ingester of the same machine may need the port that is the default.
            own = self._queriers.watcher
            if "grpc_listen_port" in self._config.server.model_fields_set:
                own = QuerierMembership(self._queriers, self._grpc)
        return {"querier-clients": self._queriers_pool, "querier-ring": own}

    def query_shards(self) -> QueryShards:
        """Return what divides large queries among all queriers."""
        own_id = self._queriers.own_id

        def peers() -> Sequence[Peer]:
            return [
                self._queriers_pool.peer_of(instance)
                for instance in self._queriers.watcher.writable()
                if instance.instance_id != own_id
            ]

        return QueryShards(own_id, peers, self._clock)

    def distributor_services(self, limiter: RateLimiter) -> dict[str, Service]:
        """Return what sends pushes on, and shares rate limits with others."""
        own = replace(self._own, tokens_count=0)
        lifecycler = Lifecycler(
            self.kv, self._settings(name="distributor"), own, clock=self._clock
        )
        limiter.distributors_count = lambda: len(self._distributors.writable())
        return {
            "replication": self.sink,
            "backfill-replication": self.backfill_sink,
            "distributor-ring": Member(lifecycler, self._distributors),
        }

    def _member(self, ingester: Ingester) -> IngesterMembership:
        lifecycler = Lifecycler(
            self.kv,
            self._settings(name="ingester"),
            self._own,
            clock=self._clock,
            tokens_path=Path(self._config.common.path_prefix) / "tokens",
        )
        successors = None
        if size_bytes := self._config.ingester.handover_bytes_max:
            sink = self._sink(lambda each: NextOwner(self._pool.client_of(each)))
            successors = Successors(sink, self._sent, size_bytes)
        index_s = index_lag_ns(self._config) / NS_PER_S
        return IngesterMembership(self._ring, lifecycler, ingester, index_s, successors)

    def _sink(
        self,
        client_of: Callable[[InstanceDesc], EntrySink],
        busy: BusyStreams | None = None,
    ) -> ReplicatedSink:
        return ReplicatedSink(
            self._ring,
            client_of,
            self._replication,
            replication_factor=self._config.common.replication_factor,
            inflight_bytes_max=self._config.ingester_client.inflight_bytes_max,
            busy=busy,
        )

    @cached_property
    def _grpc(self) -> GrpcServer:
        ingester = self._ingester
        why_not = ingester.reason_not_ready if ingester else lambda: None
        return GrpcServer(self._config.server, why_not)
