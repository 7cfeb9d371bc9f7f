"""The components that a process can run: one table, and what each row brings.

A new component is a row of `COMPONENTS`, a function that constructs its services and
readiness checks from `Parts`, and a row of `routes.ROUTERS`. The targets that run it
follow from the row. Nothing is started here.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from starlette.types import ASGIApp

from loki_py.api.backfill import backfill_route
from loki_py.api.bodies import BytesInFlight
from loki_py.api.otlp import OTLP, OTLP_ROUTES, otlp_acceptor
from loki_py.api.otlp_grpc import OtlpCalls
from loki_py.api.otlp_grpc_listener import OtlpGrpc
from loki_py.api.push import PUSH_ROUTES, PushCaps, PushRoute, loki_route
from loki_py.app.compactor import compactor_brings
from loki_py.app.feeder import feeder_brings
from loki_py.app.member_settings import check_cluster, is_clustered
from loki_py.app.membership import Shutdown
from loki_py.app.parts import Brought, Parts
from loki_py.app.ruler import ruler_brings
from loki_py.config.schema import Config
from loki_py.errors import ConfigInvalid
from loki_py.insights.service import InsightQuerier
from loki_py.logql.parser import parse_form
from loki_py.logql.printer import pretty
from loki_py.model.backfill import BACKFILL_PATH
from loki_py.patterns.querier import OneInstance, PatternQuerier
from loki_py.querier.exec.served import ServedLeaves, ShardCalls
from loki_py.querier.metadata.service import IndexQuerier
from loki_py.querier.tail.service import TailMetrics, TailQuerier
from loki_py.runtime.lifecycle import ReadinessCheck, Service
from loki_py.runtime.logs import logger_of

_log = logger_of("targets")


def _ingester_brings(parts: Parts) -> Brought:
    assert parts.ingester is not None
    services: dict[str, Service] = {"ingester": parts.ingester}
    membership = None
    if parts.cluster is not None:
        services |= parts.cluster.ingester_services()
        membership = parts.cluster.membership
    shutdown = Shutdown(membership, parts.ingester)
    return Brought(services, [parts.ingester.reason_not_ready], {"shutdown": shutdown})


def _querier_brings(parts: Parts) -> Brought:
    sources, executor = parts.sources, parts.executor
    shards = parts.cluster.query_shards() if parts.cluster else None
    querier = parts.new_querier(
        parts.query_limits, results=parts.results, shards=shards
    )
    clock, overrides = parts.clock, parts.overrides
    feed = parts.cluster.feed if parts.cluster else parts.own_ingester
    asked: dict[str, object] = {
        "queries": querier,
        "index": IndexQuerier(querier, executor, parts.query_limits, clock),
        "insights": InsightQuerier(querier, executor, parts.query_limits, clock),
        "patterns": None,
        "lake": parts.store.store,
        "print_pretty": lambda text: pretty(parse_form(text)),
        "tails": TailQuerier(
            feed,
            parts.new_querier(overrides),
            executor,
            overrides,
            clock,
            TailMetrics(parts.registry),
            parts.config.querier.tail_ns_max,
        ),
    }
    if parts.config.pattern_ingester.enabled:
        asked["patterns"] = _pattern_querier_of(parts)
    if parts.deletion is not None:
        asked["deletions"] = parts.deletion.deletions
    services = dict(parts.query_services)
    if parts.cluster is not None:
        calls = ShardCalls(sources, ServedLeaves(parts.results))
        services |= parts.cluster.querier_services(calls)
    return Brought(services, asked=asked)


def _pattern_querier_of(parts: Parts) -> PatternQuerier:
    store = parts.pattern_store
    removals = parts.deletion.in_force if parts.deletion else None
    if parts.cluster is None:
        return PatternQuerier(OneInstance(parts.own_ingester), store, removals)
    factor = parts.config.common.replication_factor
    return PatternQuerier(parts.cluster.source, store, removals, factor)


def _distributor_brings(parts: Parts) -> Brought:
    config, distributor = parts.config, parts.distributor
    services: dict[str, Service] = {}
    if parts.deletion is not None:
        services |= {**parts.deletion.services, "hidden-entries": parts.hidden_entries}
    checks: list[ReadinessCheck] = []
    if parts.cluster is not None:
        services |= parts.cluster.distributor_services(distributor.rate_limiter)
    caps = PushCaps(
        config.distributor.body_bytes_max,
        config.distributor.decoded_bytes_max,
        BytesInFlight(config.distributor.inflight_bytes_max),
    )
    exports = otlp_acceptor(
        distributor, parts.overrides, parts.api, caps, config.distributor.otlp_config
    )
    if config.otlp.grpc_listen_port:
        listener = OtlpGrpc(
            OtlpCalls(exports), config.otlp, config.server, parts.certificates
        )
        services["otlp-grpc"] = listener
        checks.append(listener.reason_not_ready)
    push = loki_route(distributor, parts.api, caps)
    pushes: dict[str, ASGIApp] = {
        **dict.fromkeys(PUSH_ROUTES, push),
        **dict.fromkeys(OTLP_ROUTES, PushRoute(exports, OTLP)),
        BACKFILL_PATH: backfill_route(parts.backfill, parts.api, caps),
    }
    return Brought(services, checks, {"batches": (distributor, caps)}, pushes)


@dataclass(frozen=True, slots=True)
class Component:
    """A row of the table.

    Attributes:
        targets: run it, beside `all` and the target of its own name.
        brings: constructs what it adds to a process.
    """

    targets: frozenset[str]
    brings: Callable[[Parts], Brought]


COMPONENTS: Mapping[str, Component] = {
    "ingester": Component(frozenset({"write"}), _ingester_brings),
    # Loki's query frontend is asked in the place of queriers.
    "querier": Component(frozenset({"read", "query-frontend"}), _querier_brings),
    "distributor": Component(frozenset({"write"}), _distributor_brings),
    "compactor": Component(frozenset({"backend"}), compactor_brings),
    "ruler": Component(frozenset({"backend"}), ruler_brings),
    "feeder": Component(frozenset(), feeder_brings),
}
"""In the order in which they start."""

TARGET_NAMES = (
    "all", "write", "read", "backend", "distributor", "ingester", "querier",
    "query-frontend", "bloom-builder", "bloom-gateway", "bloom-planner", "compactor",
    "index-gateway", "overrides-exporter", "pattern-ingester", "query-scheduler",
    "ruler", "ui", "feeder",
)  # fmt: skip
"""Loki's targets, and `feeder`. Those that run no component here start all the same,
so that deployments made for Loki work."""

TARGETS: Mapping[str, frozenset[str]] = {
    target: frozenset(
        name
        for name, component in COMPONENTS.items()
        if target in {"all", name, *component.targets}
    )
    for target in TARGET_NAMES
}
"""The components that each target runs."""


def roles_of(config: Config) -> frozenset[str]:
    """Return what this process runs.

    Raises: ConfigInvalid if the target is unknown or the settings do not fit it.
    """
    names = [name.strip() for name in config.target.split(",")]
    if not TARGETS.keys() >= set(names):
        raise ConfigInvalid(
            f"unknown target {config.target!r}; it is one of {', '.join(TARGETS)}, or "
            "several with commas between"
        )
    roles = frozenset[str]().union(*(TARGETS[name] for name in names))
    if is_clustered(config):
        check_cluster(config)
        if not roles:
            _log.warning("this target runs no component", target=config.target)
        return roles
    if not roles >= TARGETS["write"] | TARGETS["read"]:
        raise ConfigInvalid(
            f"target {config.target!r} is a part of a cluster; set "
            "common.ring.kvstore.store to etcd"
        )
    if config.common.replication_factor > 1:
        raise ConfigInvalid(
            f"common.replication_factor is {config.common.replication_factor}; one "
            "process without common.ring.kvstore.store: etcd has one replica"
        )
    return roles
