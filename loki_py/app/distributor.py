"""Construct the distributor, and the backfill path that it shares with the feeder."""

from starlette.types import ASGIApp

from loki_py.api.backends import DistributorBackend
from loki_py.api.context import ApiContext
from loki_py.api.push.backfill import backfill_route
from loki_py.api.push.bodies import PushCaps
from loki_py.api.push.grpc_calls import OTLP_ROUTE, PushMethod
from loki_py.api.push.handler import (
    GRPC_PATH,
    LOKI,
    PUSH_ROUTES,
    PushRoute,
    loki_acceptor,
)
from loki_py.api.push.lines import LINES_ROUTES, lines_route
from loki_py.api.push.otlp import OTLP, OTLP_ROUTES, otlp_acceptor
from loki_py.app.base import Base, Component
from loki_py.app.deletion import Deletion
from loki_py.app.ingester import Ingesters
from loki_py.app.machine import with_bounded_pushes
from loki_py.base.runtime.lifecycle import Service
from loki_py.distributor.backfill import Backfill
from loki_py.distributor.hidden import HiddenEntries
from loki_py.distributor.metrics import DistributorMetrics
from loki_py.distributor.rate_limits import Rates
from loki_py.distributor.service import Distributor
from loki_py.model.backfill import BACKFILL_PATH


def distributor_component(
    base: Base,
    ingesters: Ingesters,
    deletion: Deletion,
    api: ApiContext,
) -> Component[DistributorBackend]:
    own = with_bounded_pushes(base.config.distributor, base.environment.memory_bytes())
    metrics = DistributorMetrics(base.registry, base.refusals)
    cluster = ingesters.cluster
    rates = ingesters.rates
    services: dict[str, Service] = {**deletion.services}
    hidden = None
    if deletion.tombstones is not None:
        hidden = HiddenEntries(deletion.tombstones, base.clock)
    distributor = Distributor(
        ingesters.sink,
        overrides=base.overrides,
        clock=base.clock,
        metrics=metrics,
        rates=rates,
        hidden=hidden,
        group_wait_ns_max=own.group_wait_ns_max,
    )
    in_flight = base.quotas.pushes(own.inflight_bytes_max)
    caps = PushCaps(own.body_bytes_max, own.decoded_bytes_max, in_flight)
    exports = otlp_acceptor(distributor, base.overrides, api, caps, own.otlp_config)
    pushes = loki_acceptor(distributor, api, caps)
    methods = PushMethod(OTLP_ROUTE, exports), PushMethod(GRPC_PATH, pushes)
    if cluster is not None:
        services |= {
            "replication": cluster.replicas.sink,
            "distributor-ring": cluster.rings.distributors,
            "loads": cluster.loads,
        }
    backfill = backfill_of(base, ingesters, deletion, metrics, rates)
    routes: dict[str, ASGIApp] = {
        **dict.fromkeys(PUSH_ROUTES, PushRoute(pushes, LOKI)),
        **dict.fromkeys(
            LINES_ROUTES, lines_route(distributor, base.overrides, api, caps)
        ),
        **dict.fromkeys(OTLP_ROUTES, PushRoute(exports, OTLP)),
        BACKFILL_PATH: backfill_route(backfill, api, caps),
    }
    backend = DistributorBackend(distributor, backfill, caps, methods, routes)
    return Component(backend, services)


def backfill_of(
    base: Base,
    ingesters: Ingesters,
    deletion: Deletion,
    metrics: DistributorMetrics,
    live: Rates | None = None,
) -> Backfill:
    """Return the write path for old entries; it slows down while `live` gets pushes."""
    return Backfill(
        ingesters.sink,
        overrides=base.overrides,
        tombstones=deletion.tombstones,
        metrics=metrics,
        clock=base.clock,
        live_pushes=lambda: live.pushes_count if live else 0,
    )
