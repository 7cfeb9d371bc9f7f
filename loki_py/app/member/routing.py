"""Construct what decides where a cluster's pushes go, and how fast they may come."""

from dataclasses import dataclass

from loki_py.app.base import Base
from loki_py.app.member.rings import ProcessRings
from loki_py.cluster.loads.exchange import LoadExchange
from loki_py.cluster.loads.state import AutomaticShards, OwnLoad
from loki_py.cluster.transport.pool import IngesterPool
from loki_py.distributor.rate_limits import RateLimiter
from loki_py.distributor.routing import Router
from loki_py.ingester.service import Ingester
from loki_py.ring.lookup import EVERYTHING, NOTHING, Ownership


@dataclass(frozen=True, slots=True, kw_only=True)
class Routing:
    """`router` reads `shards`, and `rate_limiter` reads `load`."""

    rings: ProcessRings
    shards: AutomaticShards
    router: Router
    load: OwnLoad
    rate_limiter: RateLimiter

    def ownership(self, tenant: str, shard_size: int | None) -> Ownership:
        """Return which of a tenant's streams we own; see `AdmissionRules`.

        If a push arrives although the ring assigns us nothing, all streams count.
        """
        ring = self.rings.ingesters.write_table()
        shard = self.router.shard_of(ring, tenant, shard_size)
        owned = shard.ownership_of(self.rings.own.instance_id)
        return owned or (NOTHING if shard_size is None else EVERYTHING)


def routing_of(base: Base, rings: ProcessRings) -> Routing:
    shards = AutomaticShards(base.config.common.replication_factor)
    load = OwnLoad(
        lambda: len(rings.distributors.watcher.writable()),
        now_ns=base.clock.monotonic_ns(),
    )
    return Routing(
        rings=rings,
        shards=shards,
        router=Router(base.overrides, shards, base.clock.monotonic_ns),
        load=load,
        rate_limiter=RateLimiter(load),
    )


def load_exchange_of(
    base: Base, routing: Routing, pool: IngesterPool, ingester: Ingester | None
) -> LoadExchange:
    """Return the service that keeps the shards and the shares of rates up to date."""
    return LoadExchange(
        process=routing.rings.heartbeats.process_id,
        ingester_id=base.instance_id if ingester else "",
        is_distributor="distributor" in base.roles,
        replication_factor=base.config.common.replication_factor,
        load=routing.load,
        shards=routing.shards,
        refill=routing.rate_limiter.refill,
        ring=routing.rings.ingesters.write_table,
        shard_of=routing.router.shard_of,
        call=lambda peer, report, limit_s: pool.peer_of(peer).loads(report, limit_s),
        active_streams=ingester.active_streams if ingester else lambda _: {},
        overrides=base.overrides,
        clock=base.clock,
        registry=base.registry,
    )
