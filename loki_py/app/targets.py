"""The targets, and which components each of them runs."""

from collections.abc import Collection, Mapping

from loki_py.app.member.settings import check_cluster
from loki_py.base.runtime.logs import logger_of
from loki_py.config.schema import Config
from loki_py.errors import ConfigInvalid

_log = logger_of("targets")


COMPONENTS: Mapping[str, Collection[str]] = {
    "ingester": {"write"},
    # In Loki deployments, queries are sent to the target `query-frontend`.
    "querier": {"read", "query-frontend"},
    "distributor": {"write"},
    "compactor": {"backend"},
    "ruler": {"backend"},
    "feeder": (),
}
"""Maps each component to the additional targets that run it. Every component is also
run by the target `all` and by the target named after the component."""

TARGET_NAMES = (
    "all", "write", "read", "backend", "distributor", "ingester", "querier",
    "query-frontend", "bloom-builder", "bloom-gateway", "bloom-planner", "compactor",
    "index-gateway", "overrides-exporter", "pattern-ingester", "query-scheduler",
    "ruler", "ui", "feeder",
)  # fmt: skip
"""Loki's targets, and `feeder`. A target that has no component in loki_py still starts,
so that deployments made for Loki work."""

TARGETS: Mapping[str, frozenset[str]] = {
    target: frozenset(
        name
        for name, targets in COMPONENTS.items()
        if target in {"all", name, *targets}
    )
    for target in TARGET_NAMES
}
"""The components that each target runs."""


def roles_of(config: Config) -> frozenset[str]:
    """Return the names of the components that this process runs.

    Raises: ConfigInvalid if the target is unknown or the settings do not fit it.
    """
    names = [name.strip() for name in config.target.split(",")]
    if not TARGETS.keys() >= set(names):
        raise ConfigInvalid(
            f"unknown target {config.target!r}; it is one of {', '.join(TARGETS)}, or "
            "a comma-separated list of them"
        )
    roles = frozenset[str]().union(*(TARGETS[name] for name in names))
    if config.is_clustered:
        check_cluster(config, roles)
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
