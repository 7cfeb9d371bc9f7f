"""The metrics of the rings and of the cluster, computed when they are scraped."""

from collections.abc import Callable, Mapping
from functools import partial

from prometheus_client import CollectorRegistry

from loki_py.api.admin.ring_pages import Rings, RingView
from loki_py.base.runtime.metrics import Metrics
from loki_py.cluster.status.ring_status import ClusterStatus
from loki_py.ring.desc import InstanceState

UNHEALTHY = "Unhealthy"
"""The `state` label of a member whose last heartbeat is too old, as in Loki."""

_OF_STATUS: Mapping[str, tuple[str, Callable[[ClusterStatus], float]]] = {
    "ring_missing_ingesters": (
        "Ingesters that may hold unflushed entries and do not serve them.",
        lambda status: len(status.missing),
    ),
    "ring_repairs": (
        "Running repairs after a lost disk or a change of the replication.",
        lambda status: len(status.repairs),
    ),
    "ring_possible_losses": (
        "Possible losses of entries that no operator has accepted.",
        lambda status: len(status.losses),
    ),
    "ring_misconfigurations": (
        "Wrong object stores, unreachable ingesters and settings that differ.",
        lambda status: len(status.misconfigurations),
    ),
    "ring_releases": (
        "Different releases among the processes of the cluster.",
        lambda status: max(len(status.releases), 1),
    ),
    "etcd_unreachable": (
        "1 while this process cannot read etcd.",
        lambda status: bool(status.read_error),
    ),
    "etcd_unwritable": (
        "1 while this process cannot write its heartbeat to etcd.",
        lambda status: bool(status.write_error),
    ),
}


def register_ring_metrics(
    registry: CollectorRegistry, rings: Rings, replication_factor: int
) -> None:
    Metrics(registry, "loki_").gauge(
        "distributor_replication_factor", "How many ingesters get each stream."
    ).set(replication_factor)
    members = Metrics(registry, "loki_").gauge(
        "ring_members",
        "Instances in a ring by state; Unhealthy if the last heartbeat is too old.",
        "name",
        "state",
    )

    def count(view: RingView, state: str) -> int:
        ring = view.shown
        healthy = partial(ring.is_healthy, heartbeat_ns_max=rings.heartbeat_ns_max)
        found = ring.instances.items()
        return [i.state.value if healthy(n) else UNHEALTHY for n, i in found].count(
            state
        )

    def value(of_status: Callable[[ClusterStatus], float]) -> float:
        return of_status(rings.cluster.status())

    for name, view in rings.views.items():
        for state in (*(each.value for each in InstanceState), UNHEALTHY):
            members.labels(name, state).set_function(partial(count, view, state))
    for name, (text, of_status) in _OF_STATUS.items():
        gauge = Metrics(registry, "loki_py_").gauge(name, text)
        gauge.set_function(partial(value, of_status))
