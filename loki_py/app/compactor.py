"""Construct the compactor of a process."""

import asyncio
from functools import partial
from pathlib import Path

from loki_py.app.installation import id_in_directory
from loki_py.app.parts import Brought, Parts
from loki_py.compaction.disk_share import DiskShare
from loki_py.compaction.holds import Holds
from loki_py.compaction.installations import Installations
from loki_py.compaction.policy import Policy
from loki_py.compaction.process import MergeProcess
from loki_py.compaction.reports import CompactorMetrics
from loki_py.compaction.retention_rules import RulesInForce
from loki_py.compaction.service import Compactor, HotTier
from loki_py.compaction.tenant import Tools
from loki_py.config.limits import RETENTION_LIMITS
from loki_py.deletion.store import DeleteStore
from loki_py.errors import ConfigInvalid
from loki_py.runtime.clock import new_ulid
from loki_py.runtime.lifecycle import Service


def compactor_brings(parts: Parts) -> Brought:
    """Raise ConfigInvalid if `disk_share_max` is set but the disk is not ours alone."""
    ring = parts.cluster.compactors if parts.cluster else None
    own = parts.config.compactor
    jobs = MergeProcess((parts.config, parts.instance_id))
    metrics = CompactorMetrics(parts.registry)
    lake = Brought({})
    tables = None
    if parts.config.lake.enabled:
        from loki_py.app.lake import tables_of  # noqa: PLC0415  # rarely needed

        tables, lake = tables_of(parts, jobs, metrics.failures)
    tools = Tools(
        parts.store.store,
        jobs,
        _policy_of(parts),
        parts.local_copies,
        parts.pattern_scrubber,
        parts.clock,
        closed_ns=own.closed_ns,
        delay_ns=own.grace_ns,
        tables=tables,
        on_changed=(
            parts.reader.index.look_again
            if "querier" in parts.roles
            else lambda _: None
        ),
    )
    compactor = Compactor(
        tools,
        metrics,
        partial(_installation_id, parts),
        own.interval_ns,
        owns=(lambda _: True) if ring is None else ring.owns,
        disk=_disk_of(parts),
    )
    members: dict[str, Service] = {} if ring is None else {"compactor-ring": ring}
    return Brought(
        {**members, **lake.services, "compactor": compactor},
        asked={"compactor": compactor, **lake.asked},
    )


def _policy_of(parts: Parts) -> Policy:
    store, overrides, own = parts.store.store, parts.overrides, parts.config.compactor

    def has_overrides() -> bool:
        return any(each.given & RETENTION_LIMITS for each in overrides.tenants.values())

    share_max = parts.config.storage.disk_share_max
    rules = RulesInForce(overrides, share_max, own.retention_enabled)
    installations = Installations(store, rules, parts.instance_id)
    return Policy(
        DeleteStore(store),
        overrides,
        Holds(store, parts.clock, has_overrides, installations),
        parts.clock,
        own.cancel_ns,
        is_enabled=own.retention_enabled,
    )


async def _installation_id(parts: Parts) -> str:
    if parts.cluster is not None:
        return await parts.cluster.identity.stored_cluster_id()
    common, new_id = parts.config.common, new_ulid(parts.clock.now_ns())
    return await asyncio.to_thread(id_in_directory, Path(common.path_prefix), new_id)


def _disk_of(parts: Parts) -> tuple[DiskShare, HotTier] | None:
    config = parts.config
    share_max = config.storage.disk_share_max
    if not share_max or not config.compactor.retention_enabled:
        return None
    if parts.cluster is not None or config.common.storage.s3.bucket:
        raise ConfigInvalid(
            "storage.disk_share_max is for one process that stores on its own disk"
        )
    objects, blocks = Path(config.chunks_directory), Path(config.block_directory)
    others = config.wal_directory, config.ruler_wal_directory, config.pattern_directory
    share = DiskShare(share_max, objects, blocks, [*map(Path, others)])
    return share, parts.own_ingester
