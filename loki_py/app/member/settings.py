"""Adapt the settings of a process to being a member of a cluster."""

import json
import socket
import zlib
from collections.abc import Collection
from pathlib import Path

from loki_py.app.machine import is_local_folder
from loki_py.base.time_units import MINUTE_NS, NS_PER_S
from loki_py.cluster.proofs.reports import TOKENS_KEY
from loki_py.cluster.transport.grpc_names import host_port
from loki_py.config.schema import Config
from loki_py.errors import ConfigInvalid
from loki_py.model.tenancy import Mode, TenancyRecord
from loki_py.querier.sources.index import INDEX_REFRESH_NS

INDEX_MARGIN_NS = 5 * NS_PER_S
"""A safety margin on the time that queriers need to see a flush."""

DIRECTORY_CACHE_NS = MINUTE_NS
"""How long a new file in a shared directory may be invisible to other machines. This is
the default lifetime of the NFS directory cache (the mount option `acdirmax`)."""

HEAD_STAGGER_MAX = 0.3
"""The largest fraction by which an instance's heads are smaller than configured."""

# Listen addresses that mean "all interfaces"; they are only compared here, never bound.
_WILDCARDS = {"", "0.0.0.0", "::"}  # noqa: S104


def check_cluster(config: Config, roles: Collection[str]) -> None:
    """Check the settings that all members of a cluster need."""
    storage = config.common.storage
    if not storage.remote and not storage.filesystem.chunks_directory:
        raise ConfigInvalid(
            "a cluster needs an object store that all its processes share: set "
            "common.storage.s3, .azure or .gcs, or "
            "common.storage.filesystem.chunks_directory to a "
            "directory that all of them have"
        )
    ring = config.common.ring
    if ring.zone_awareness_enabled and not ring.zone and "ingester" in roles:
        raise ConfigInvalid(
            "common.ring: zone_awareness_enabled is set; instance_availability_zone is "
            "empty"
        )
    if not config.server.grpc_listen_port:
        raise ConfigInvalid("a cluster needs a server.grpc_listen_port")


def address_of(config: Config) -> str:
    """Return the address at which other processes reach our gRPC server."""
    host = config.common.instance_addr
    if not host:
        host = config.server.grpc_listen_address
        if host in _WILDCARDS:
            host = _own_address()
    return host_port(host, config.server.grpc_listen_port)


def _own_address() -> str:
    name = socket.gethostname()
    try:
        found = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except OSError as error:
        raise ConfigInvalid(
            f"the host name {name} has no address ({error}); set common.instance_addr"
        ) from None
    return str(min(found, key=lambda each: each[0] != socket.AF_INET)[4][0])


def disk_folders_of(config: Config) -> tuple[Path, Path]:
    """Return the folders that make up an ingester's disk."""
    return Path(config.wal_directory), Path(config.block_directory)


def shared_settings(
    config: Config, roles: Collection[str], tenancy: TenancyRecord | None
) -> dict[str, str]:
    """Return the settings that must be equal in all processes that use them, by key.

    Args:
        tenancy: the mode in force, if it is known.
    """
    found: dict[str, object] = {
        "common.replication_factor": config.common.replication_factor,
        "common.ring.zone_awareness_enabled": config.common.ring.zone_awareness_enabled,
        TOKENS_KEY: config.security.enabled,  # every process has admin routes
    }
    if tenancy and ("distributor" in roles or "querier" in roles):
        found["auth_enabled"] = config.auth_enabled
        if not config.auth_enabled:
            found["tenants_enabled"] = tenancy.mode is Mode.SEPARATE
            found["no_auth_tenant"] = config.no_auth_tenant
    if "querier" in roles or "ruler" in roles:
        found["lbac.enabled"] = config.lbac.enabled  # the others would show everything
    return {key: json.dumps(value) for key, value in found.items()}


def clustered(config: Config, instance_id: str) -> Config:
    return staggered(retained(config), instance_id)


def retained(config: Config) -> Config:
    """Return settings with which no querier misses data that was just flushed.

    An ingester keeps flushed data until every querier must have listed the index again.
    """
    least_ns = index_lag_ns(config)
    if config.ingester.chunk_retain_ns >= least_ns:
        return config
    return _with_ingester(config, chunk_retain_ns=least_ns)


def index_lag_ns(config: Config) -> int:
    """Return the longest time that a querier may take to see a flush."""
    lag_ns = INDEX_REFRESH_NS + INDEX_MARGIN_NS
    storage = config.common.storage
    if storage.remote or is_local_folder(Path(config.chunks_directory)):
        return lag_ns
    return lag_ns + DIRECTORY_CACHE_NS


def staggered(config: Config, instance_id: str) -> Config:
    """Return settings with which replicas do not write their heads at the same time.

    Replicas get the same pushes, so heads of the same size would be full together, and
    all disks would be busy at once. So each instance lowers its head size and age
    limits by a fraction derived from its instance id.
    """
    share = 1 - HEAD_STAGGER_MAX * (zlib.crc32(instance_id.encode()) % 1_000) / 1_000
    return _with_ingester(
        config,
        head_bytes_max=int(config.ingester.head_bytes_max * share),
        head_age_ns_max=int(config.ingester.head_age_ns_max * share),
    )


def _with_ingester(config: Config, **changes: int) -> Config:
    ingester = config.ingester.model_copy(update=changes)
    return config.model_copy(update={"ingester": ingester})
