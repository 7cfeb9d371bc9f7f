"""Construct the status of a process, its exchange with others, and its metric."""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from importlib.metadata import version as version_of

from prometheus_client import Gauge, Metric
from prometheus_client.registry import Collector

from loki_py.app.base import Base, Component
from loki_py.app.ingester import Ingesters
from loki_py.app.self_check import SelfCheck
from loki_py.base.runtime.lifecycle import ReadinessCheck, Service
from loki_py.cluster.status.calls import StatusCalls
from loki_py.cluster.status.members import ListedMember
from loki_py.cluster.status.relay import StatusRelay
from loki_py.cluster.status.service import StatusService
from loki_py.compaction.service import Compactor
from loki_py.model.problems import Kind
from loki_py.ring.desc import InstanceDesc, InstanceState
from loki_py.ring.status import ClusterStatus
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
    compactor: Compactor | None,
    rules: RuleStore | None,
    reason_not_ready: ReadinessCheck,
    reload_errors: Mapping[str, str],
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
        reason_not_ready,
        reload_errors,
        of_cluster,
    )
    problems = Gauge(
        "loki_py_problems",
        "Problems of this process, and those of the cluster that it sees.",
        ("kind", "severity"),
        registry=None,
    )
    base.registry.register(_ProblemsCollector(own, problems))
    calls = StatusCalls(own, base.clock)
    services: dict[str, Service] = {**own.probes}
    member = ListedMember(
        key, name, own_entry_of(base), "running", None if cluster else 1
    )
    if cluster is None:
        return Component(StatusService(own, calls, member), services)
    status = StatusService(
        own,
        calls,
        member,
        listed_members=cluster.proofs.status.members,
        cluster_status=cluster.status,
        ask=cluster.ask,
    )
    if ingester is not None:
        return Component(status, services, calls=[calls])
    writable = cluster.rings.ingesters.writable
    services["status-relay"] = StatusRelay(own, writable, cluster.ask)
    return Component(status, services)


@dataclass(frozen=True, eq=False)
class _ProblemsCollector(Collector):
    """The problems that this process knows without calls, counted at each scrape."""

    own: SelfCheck
    gauge: Gauge

    def describe(self) -> Iterable[Metric]:
        return self.gauge.describe()

    def collect(self) -> Iterable[Metric]:
        counts = Counter(each.kind for each in self.own.cluster_status().problems())
        counts.update(self.own.problems().keys())
        for kind in Kind:
            self.gauge.labels(kind.key, kind.severity).set(counts[kind.key])
        return self.gauge.collect()
