"""Construct the status of a process, its exchange with others, and its metric."""

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping
from importlib.metadata import version as version_of

from prometheus_client import Gauge

from loki_py.app.base import Base, Component
from loki_py.app.checks.self_check import SelfCheck
from loki_py.app.ingester import Ingesters
from loki_py.app.surveys import serve_surveys
from loki_py.base.runtime.lifecycle import ReadinessCheck, Service
from loki_py.base.runtime.metrics import Refreshed
from loki_py.cluster.status.calls import StatusCalls
from loki_py.cluster.status.members import ListedMember
from loki_py.cluster.status.relay import StatusRelay
from loki_py.cluster.status.ring_status import ClusterStatus
from loki_py.cluster.status.service import StatusService
from loki_py.cluster.status.surveys import SurveyListener, Surveys
from loki_py.cluster.status.tenants import TenantsStatus
from loki_py.compaction.service import Compactor
from loki_py.model.problems import Kind
from loki_py.ring.desc import InstanceDesc, InstanceState
from loki_py.ruler.store import RuleStore

_WHOLE_RING = (0,)
"""The ring token of a single process, which owns every stream."""


def own_entry_of(base: Base) -> InstanceDesc:
    """Return the ring entry that stands for a process outside a cluster."""
    server = base.config.server
    return InstanceDesc(
        base.instance_id,
        f"{server.http_listen_address}:{server.http_listen_port}",
        InstanceState.ACTIVE,
        tokens=_WHOLE_RING,
        registered_ns=base.clock.now_ns(),
        release=version_of("loki-py"),
    )


def status_component(
    base: Base,
    ingesters: Ingesters,
    tenancy_problem: Callable[[], str],
    compactor: Compactor | None,
    rules: RuleStore | None,
    failing_webhooks: Collection[str],
    reason_not_ready: ReadinessCheck,
    reload_errors: Mapping[str, str],
    accept_loss: Callable[[str], Awaitable[None]],
) -> Component[StatusService]:
    cluster, ingester, name = ingesters.cluster, ingesters.own, base.instance_id
    key = cluster.rings.processes.own_id if cluster and ingester is None else name
    of_cluster = cluster.status if cluster else ClusterStatus
    own = SelfCheck(
        base,
        key,
        ingester,
        compactor,
        rules,
        failing_webhooks,
        reason_not_ready,
        reload_errors,
        of_cluster,
        tenancy_problem,
        ingesters.rates,
    )
    base.registry.register(_problems_metric_of(own))
    base.registry.register(_limits_metric_of(own))
    calls = StatusCalls(own, base.clock)
    serve_surveys(surveys := Surveys(key, base.clock), base, ingesters, compactor)
    services: dict[str, Service] = {**own.probes}
    member = ListedMember(
        key, name, own_entry_of(base), "running", None if cluster else 1
    )
    if cluster is None:
        status = StatusService(own, calls, member, accept_loss, surveys)
        return Component(status, services)
    knows_shards = not base.roles.isdisjoint({"distributor", "ingester"})
    status = StatusService(
        own,
        calls,
        member,
        accept_loss,
        surveys,
        listed_members=cluster.proofs.status.members,
        cluster_status=cluster.status,
        ask=cluster.ask,
        of_tenants=TenantsStatus(
            cluster.rings.ingesters,
            cluster.claims,
            shard_of=cluster.routing.router.shard_of if knows_shards else None,
        ),
    )
    if ingester is not None:
        return Component(status, services, calls=[calls, surveys])
    writable = cluster.rings.ingesters.writable
    services["status-relay"] = StatusRelay(own, writable, cluster.ask)
    services["surveys"] = SurveyListener(surveys, writable, cluster.ask)
    return Component(status, services)


def _problems_metric_of(own: SelfCheck) -> Refreshed:
    """Return the metric of the problems that this process knows without calls."""
    text = "Problems of this process, and those of the cluster that it sees."
    gauge = Gauge("loki_py_problems", text, ["kind", "severity"], registry=None)

    def refresh() -> None:
        counts = Counter(each.kind for each in own.cluster_status().problems())
        counts.update(own.problems().keys())
        for kind in Kind:
            gauge.labels(kind.key, kind.severity).set(counts[kind.key])

    return Refreshed(gauge, refresh)


def _limits_metric_of(own: SelfCheck) -> Refreshed:
    text = "The part of a tenant's limit that it uses in this process, from 0.01 on."
    gauge = Gauge("loki_py_limit_ratio", text, ["limit", "tenant"], registry=None)

    def refresh() -> None:
        gauge.clear()
        for limit, ratios in own.limit_ratios().items():
            for tenant, ratio in ratios.items():
                gauge.labels(limit, tenant).set(ratio)

    return Refreshed(gauge, refresh)
