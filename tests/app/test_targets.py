"""Targets: their components, required cluster settings and per-instance settings."""

import pytest

from loki_py.app.member import settings as member_settings
from loki_py.app.member.settings import (
    HEAD_STAGGER_MAX,
    address_of,
    clustered,
    retained,
)
from loki_py.app.targets import COMPONENTS, roles_of
from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.base.time_units import NS_PER_S
from loki_py.config.loader import parse_config
from loki_py.errors import ConfigInvalid
from loki_py.querier.sources.index import INDEX_REFRESH_NS

CLUSTER = (
    "common.ring.kvstore.store=etcd",
    "common.ring.kvstore.etcd.endpoints=['127.0.0.1:1']",
    "common.storage.filesystem.chunks_directory=/tmp/chunks",
    "common.replication_factor=3",
)


def config_of(*assignments, target="all"):
    return parse_config(f"target: {target}", assignments=assignments)


@pytest.mark.parametrize(
    ("target", "roles"),
    [
        ("all", set(COMPONENTS)),
        ("write", {"distributor", "ingester"}),
        ("read", {"querier"}),
        ("backend", {"compactor", "ruler"}),
        ("ingester", {"ingester"}),
        ("query-frontend", {"querier"}),
        ("index-gateway", set()),
        ("compactor", {"compactor"}),
        ("ruler", {"ruler"}),
        ("feeder", {"feeder"}),
        ("write, backend,read,feeder", set(COMPONENTS)),
    ],
)
def test_target_runs_its_components(target, roles):
    assert roles_of(config_of(*CLUSTER, target=target)) == roles


def test_single_process_may_combine_targets():
    """Loki's web UI target `ui` is accepted together with the others."""
    assert roles_of(config_of(target="all,ui")) == set(COMPONENTS)
    assert roles_of(config_of(target="read,write")) == set(COMPONENTS) - {
        "compactor",
        "feeder",
        "ruler",
    }


@pytest.mark.parametrize(
    ("assignments", "target", "why"),
    [
        ((), "read", "part of a cluster"),
        (("common.replication_factor=3",), "all", "has one replica"),
        (CLUSTER[:2], "all", "object store that all its processes share"),
        ((*CLUSTER, "server.grpc_listen_port=0"), "write", "grpc_listen_port"),
    ],
)
def test_settings_that_can_not_work_are_refused(assignments, target, why):
    with pytest.raises(ConfigInvalid, match=why):
        roles_of(config_of(*assignments, target=target))


@pytest.mark.parametrize(
    ("target", "present", "absent"),
    [
        ("write", {"ingester", "grpc", "replication"}, {"querier"}),
        ("read", {"querier", "ring"}, {"ingester", "grpc", "replication"}),
        ("distributor", {"replication", "ring"}, {"ingester", "data-directory"}),
        ("backend", {"ring", "compactor", "ruler"}, {"ingester", "replication"}),
        ("compactor", {"ring", "compactor"}, {"ingester", "querier", "ruler"}),
    ],
)
async def test_target_determines_the_services(tmp_path, target, present, absent):
    config = config_of(*CLUSTER, f"common.path_prefix={tmp_path}", target=target)
    services = set(wire(config, LogLevel()).lifecycle.states)

    assert present <= services
    assert not absent & services


@pytest.mark.parametrize(
    ("assignments", "address"),
    [
        (("server.grpc_listen_address=10.0.0.1",), "10.0.0.1:9095"),
        (("common.instance_addr=10.0.0.2",), "10.0.0.2:9095"),
        (("common.instance_addr='fd00::1'",), "[fd00::1]:9095"),
    ],
)
def test_advertised_address_comes_from_the_settings(assignments, address):
    assert address_of(config_of(*CLUSTER, *assignments)) == address


def test_flushed_data_stays_until_every_querier_has_seen_it():
    """An ingester in a cluster drops no data that a querier may not yet know about."""
    retain_ns = retained(config_of(*CLUSTER)).ingester.chunk_retain_ns
    longer = config_of(*CLUSTER, "ingester.chunk_retain_period=1h")

    assert retain_ns > INDEX_REFRESH_NS
    assert retained(longer) is longer


def test_retain_period_is_longer_on_a_network_directory(monkeypatch):
    """NFS clients cache directory listings for a minute."""
    monkeypatch.setattr(member_settings, "is_local_folder", lambda _: False)
    retain_ns = retained(config_of(*CLUSTER)).ingester.chunk_retain_ns

    assert retain_ns > INDEX_REFRESH_NS + 60 * NS_PER_S


def test_replicas_have_staggered_head_sizes():
    """Each replica seals its head at a different size, just below `head_size`."""
    config = config_of(*CLUSTER)
    sizes = {clustered(config, f"i-{n}").ingester.head_bytes_max for n in range(8)}
    configured = config.ingester.head_bytes_max

    assert len(sizes) == 8
    assert all(
        configured * (1 - HEAD_STAGGER_MAX) <= size <= configured for size in sizes
    )


def test_only_an_ingester_needs_a_zone():
    zones = *CLUSTER, "common.ring.zone_awareness_enabled=true"

    assert roles_of(config_of(*zones, target="distributor")) == {"distributor"}
    with pytest.raises(ConfigInvalid, match="instance_availability_zone is empty"):
        roles_of(config_of(*zones, target="write"))
