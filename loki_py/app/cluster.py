"""Wire what makes a process a member of a cluster: store of keys, rings, gRPC."""

import os
import signal
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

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
from loki_py.config.schema import Config
from loki_py.config.units import NS_PER_S
from loki_py.distributor.rate_limits import RateLimiter
from loki_py.distributor.replicated import ReplicatedSink, ReplicationMetrics
from loki_py.ingester.handover import NextOwner, Successors
from loki_py.ingester.metrics import TransferCounters
from loki_py.ingester.service import Ingester
from loki_py.kv.abc import KvStore
from loki_py.model.components import EntrySink, ServedIngester
from loki_py.model.values import dataclass
from loki_py.querier.merge import distinct_units
from loki_py.querier.query_shards import QueryShards, ShardCalls
from loki_py.querier.replicated_feed import ReplicatedFeed
from loki_py.querier.served_leaves import ServedLeaves
from loki_py.replicas.remote_units import Peer
from loki_py.replicas.source import ReplicatedSource
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.holders import DataRing
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.settings import OwnInstance, RingSettings
from loki_py.ring.watcher import RingWatcher
from loki_py.runtime.clock import Clock
from loki_py.runtime.lifecycle import ReadinessCheck, Service

if TYPE_CHECKING:
    from loki_py.transport.grpc_server import GrpcServer
    from loki_py.transport.pool import IngesterPool


@dataclass(frozen=True, slots=True)
class KvClosing:
    """Closes the store of keys at the end; it needs no start."""

    kv: KvStore

    async def start(self) -> None:
        """Do nothing: the first call connects."""

    async def stop(self) -> None:
        await self.kv.close()


class Cluster:
    """The members of a cluster, as one process constructs its part of them.

    Attributes:
        sink: all ingesters, for pushes.
        source: all ingesters, for queries.
        feed: all ingesters, for tails.
        rings: by name, for their pages.
        membership: of our ingester, None where there is none.
        compactors: the ring of compactors.
        rulers: the ring of rulers.
    """

    def __init__(
        self,
        config: Config,
        instance_id: str,
        clock: Clock,
        registry: CollectorRegistry,
        ingester: Ingester | None,
    ) -> None:
        self._config = config
        self._clock = clock
        self._own = OwnInstance(
            instance_id, address_of(config), zone=config.common.ring.zone
        )
        self._kv = kv_of(config)
        self._ring = DataRing(self._kv, self._settings("ingester"), clock=clock)
        factor = config.common.replication_factor
        local: dict[str, ServedIngester] = {}
        if ingester is not None:
            local[instance_id] = ingester
        self._pool = _pool_of(config, clock, local)
        self._sent = TransferCounters(registry, "sent")
        self._replication = ReplicationMetrics(registry)
        self.sink = self._sink(self._pool.client_of)
        self.source = ReplicatedSource(
            self._ring,
            self._pool.client_of,
            clock,
            replication_factor=factor,
            zone_aware=config.common.ring.zone_awareness_enabled,
        )
        self.feed = ReplicatedFeed(
            self._ring,
            self._pool.client_of,
            replication_factor=factor,
            zone_aware=config.common.ring.zone_awareness_enabled,
        )
        self.membership = None if ingester is None else self._member(ingester)
        self._ingester = ingester
        self._queriers = Member.of(config, "querier", instance_id, self._kv, clock)
        self.compactors = CompactorRing.of(
            config, "compactor", instance_id, self._kv, clock
        )
        self.rulers = RulerRing.of(config, "ruler", instance_id, self._kv, clock)
        self._queriers_pool = _pool_of(config, clock, {})
        self._distributors = RingWatcher(
            self._kv, self._settings("distributor"), clock=clock
        )

    @property
    def kv(self) -> KvStore:
        return self._kv

    @property
    def rings(self) -> Mapping[str, RingView]:
        return {
            "ingester": self._ring,
            "distributor": self._distributors,
            "compactor": self.compactors.watcher,
            "ruler": self.rulers.watcher,
        }

    @property
    def checks(self) -> list[ReadinessCheck]:
        checks: list[ReadinessCheck] = [self._ring.reason_not_ready]
        if self.membership is not None:
            checks.append(self.membership.reason_not_ready)
        return checks

    def services(self, roles: Collection[str]) -> dict[str, Service]:
        """Return what starts before any component does.

        Args:
            roles: the components; they join their rings themselves.
        """
        services: dict[str, Service] = {
            "kv": KvClosing(self._kv),
            "ring": self._ring,
            "ingester-clients": self._pool,
        }
        if "distributor" not in roles:
            services["distributor-ring"] = self._distributors
        if "compactor" not in roles:
            services["compactor-ring"] = self.compactors.watcher
        if "ruler" not in roles:
            services["ruler-ring"] = self.rulers.watcher
        if self.membership is not None:
            services["ring-lifecycler"] = self.membership.lifecycler
        return services

    def ingester_services(self) -> dict[str, Service]:
        """Return what starts after our ingester, and lets others reach it."""
        from loki_py.transport.ingester_calls import (  # noqa: PLC0415  # see kv_of
            IngesterCalls,
        )

        assert self.membership is not None
        assert self._ingester is not None
        self._grpc.calls.append(
            IngesterCalls(
                self._ingester,
                clock=self._clock,
                distinct=distinct_units,
                leaves=ServedLeaves(),
            )
        )
        return {"grpc": self._grpc, "ring-membership": self.membership}

    def querier_services(self, calls: ShardCalls) -> dict[str, Service]:
        """Return what lets other queriers give us shards of their queries."""
        self._grpc.calls.append(calls)
        own: Service = self._queriers
        if self._ingester is None:
            # An ingester of the same machine may need the port that is the default.
            port = self._config.server.grpc_listen_port
            is_given = (
                port and "grpc_listen_port" in self._config.server.model_fields_set
            )
            own = (
                QuerierMembership(self._queriers, self._grpc)
                if is_given
                else self._queriers.watcher
            )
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
            self._kv, self._settings("distributor"), own, clock=self._clock
        )
        limiter.distributors_count = lambda: len(self._distributors.writable())
        return {
            "replication": self.sink,
            "distributor-ring": Member(lifecycler, self._distributors),
        }

    def _member(self, ingester: Ingester) -> IngesterMembership:
        lifecycler = Lifecycler(
            self._kv,
            self._settings("ingester"),
            self._own,
            clock=self._clock,
            tokens_path=Path(self._config.common.path_prefix) / "tokens",
        )
        return IngesterMembership(
            self._ring,
            lifecycler,
            ingester,
            index_s=index_lag_ns(self._config) / NS_PER_S,
            successors=self._successors(),
        )

    def _sink(self, client_of: Callable[[InstanceDesc], EntrySink]) -> ReplicatedSink:
        return ReplicatedSink(
            self._ring,
            client_of,
            self._replication,
            replication_factor=self._config.common.replication_factor,
            inflight_bytes_max=self._config.ingester_client.inflight_bytes_max,
        )

    def _successors(self) -> Successors | None:
        size_bytes = self._config.ingester.handover_bytes_max
        if not size_bytes:
            return None
        return Successors(
            self._sink(lambda instance: NextOwner(self._pool.client_of(instance))),
            self._sent,
            size_bytes,
        )

    def _settings(self, name: str) -> RingSettings:
        return RingSettings.of(
            self._config.common.ring,
            name=name,
            replication_factor=self._config.common.replication_factor,
        )

    @cached_property
    def _grpc(self) -> "GrpcServer":
        """What lets others call this process."""
        from loki_py.transport.grpc_server import GrpcServer  # noqa: PLC0415  # see kv_of

        ingester = self._ingester
        why_not = ingester.reason_not_ready if ingester else _serves
        return GrpcServer(self._config.server, why_not)


def _serves() -> None:
    """Say that nothing is wrong."""


def terminate() -> None:
    """End this process as SIGTERM does."""
    os.kill(os.getpid(), signal.SIGTERM)


def _pool_of(
    config: Config, clock: Clock, local: dict[str, ServedIngester]
) -> "IngesterPool":
    from loki_py.transport.pool import IngesterPool  # noqa: PLC0415  # see kv_of

    return IngesterPool(
        config.ingester_client,
        clock=clock,
        local=local,
        compares=config.common.replication_factor > 1,
    )


def kv_of(config: Config) -> KvStore:
    """Return the store of keys that the members of a cluster share."""
    # Only a cluster needs gRPC, and a start without it is shorter.
    from loki_py.kv.etcd import EtcdKv  # noqa: PLC0415

    return EtcdKv(config.common.ring.kvstore.etcd)
