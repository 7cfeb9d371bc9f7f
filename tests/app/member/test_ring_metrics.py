"""The metrics of the rings and the cluster are computed when they are scraped."""

from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry

from loki_py.api.admin.ring_pages import Rings
from loki_py.app.member.ring_metrics import register_ring_metrics
from loki_py.app.wiring import SingleProcessRing
from loki_py.cluster.status.ring_status import (
    ClusterStatus,
    PossibleLoss,
    Release,
    RunningRepair,
)
from loki_py.ring.desc import InstanceDesc, InstanceState, RingDesc

HEARTBEAT_NS = 100


def instance(name, state, *, seen_ns):
    return InstanceDesc(name, "host:1", state, seen_ns=seen_ns)


def test_members_are_counted_by_state_and_stale_ones_as_unhealthy():
    registry = CollectorRegistry()
    view = SingleProcessRing(instance("x", InstanceState.ACTIVE, seen_ns=0))
    view.shown = RingDesc()
    register_ring_metrics(registry, Rings({"ingester": view}, HEARTBEAT_NS), 3)

    def counted(state):
        return registry.get_sample_value(
            "loki_ring_members", {"name": "ingester", "state": state}
        )

    states = ("PENDING", "JOINING", "ACTIVE", "LEAVING", "Unhealthy")
    assert [counted(state) for state in states] == [0] * 5
    members = [
        instance("a", InstanceState.ACTIVE, seen_ns=1_000),
        instance("b", InstanceState.ACTIVE, seen_ns=1_000),
        instance("c", InstanceState.ACTIVE, seen_ns=1),
        instance("d", InstanceState.LEAVING, seen_ns=1_000),
    ]
    view.shown = RingDesc({each.instance_id: each for each in members}, 1_000)

    assert [counted(state) for state in states] == [0, 0, 2, 1, 1]


@pytest.mark.parametrize(
    ("name", "status", "values"),
    [
        ("ring_missing_ingesters", {"missing": ("a", "b")}, [0, 2]),
        ("ring_repairs", {"repairs": (RunningRepair("", ("a",)),)}, [0, 1]),
        ("ring_possible_losses", {"losses": (PossibleLoss("", ""),)}, [0, 1]),
        ("ring_releases", {"releases": (Release("", {}, ()),) * 2}, [1, 2]),
        ("etcd_unreachable", {"read_error": "down"}, [0, 1]),
        ("etcd_unwritable", {"write_error": "full"}, [0, 1]),
    ],
)
def test_each_problem_of_a_cluster_has_a_metric(name, status, values):
    registry, cluster = CollectorRegistry(), SimpleNamespace(status=ClusterStatus)
    register_ring_metrics(registry, Rings({}, HEARTBEAT_NS, cluster), 3)
    before = registry.get_sample_value(f"loki_py_{name}")

    cluster.status = lambda: ClusterStatus(**status)

    assert [before, registry.get_sample_value(f"loki_py_{name}")] == values
