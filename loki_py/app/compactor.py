"""Construct the compactor of a process."""

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from loki_py.api.backends import CompactorBackend
from loki_py.app.base import Base, Component
from loki_py.app.children.merge_process import scratch_of
from loki_py.app.deletion import Deletion, installation_id
from loki_py.app.ingester import Ingesters
from loki_py.app.losses import LossNews
from loki_py.app.querier import ReadPath
from loki_py.base.runtime.lifecycle import Service
from loki_py.compaction.disk_share import DiskShare
from loki_py.compaction.holds import Holds
from loki_py.compaction.installations import Installations
from loki_py.compaction.pattern_files import PatternScrubber
from loki_py.compaction.policy import CompactionPolicy
from loki_py.compaction.reports import CompactorMetrics
from loki_py.compaction.retention_rules import ActiveRetentionRules
from loki_py.compaction.service import Compactor, HotCopies
from loki_py.compaction.tenant import CompactorContext
from loki_py.config.limits import RETENTION_LIMITS
from loki_py.datadir.installation import stored_id
from loki_py.deletion.store import DeleteStore
from loki_py.errors import ConfigInvalid

if TYPE_CHECKING:
    from loki_py.lake.sink import Sink


def compactor_component(
    base: Base,
    ingesters: Ingesters,
    reads: ReadPath | None,
    deletion: Deletion,
    news: LossNews,
) -> Component[CompactorBackend]:
    """Construct the compactor.

    Raises: ConfigInvalid if `disk_share_max` is set in a cluster or with a bucket.
    """
    own, cluster = base.config.compactor, ingesters.cluster
    ring = cluster.rings.compactors if cluster else None
    owns = ring.owns if ring else lambda _: True
    jobs = base.environment.job_runner_of(base.config, base.instance_id)
    metrics = CompactorMetrics(base.registry)
    tables = None
    sinks: list[Sink] = []
    if base.config.lake.enabled:
        from loki_py.app.lake import tables_of  # noqa: PLC0415  # rarely needed

        tables, sinks = tables_of(base, jobs, metrics.failures, owns)

    def on_changed(tenant: str) -> None:
        if reads:
            reads.reader.index.refresh_listing(tenant)
        if base.workers:
            base.workers.index_changed(tenant)

    context = CompactorContext(
        base.store.store,
        jobs,
        _policy_of(base),
        ingesters.copies,
        PatternScrubber(base.store.store),
        base.clock,
        closed_ns=own.closed_ns,
        delay_ns=own.grace_ns,
        tables=tables,
        on_changed=on_changed,
        ledger=base.ledger,
        all_keep_ledgers=cluster.all_keep_ledgers if cluster else lambda: True,
        on_losses_changed=news.notify,
    )
    compactor = Compactor(
        context,
        metrics,
        partial(installation_id, base, cluster),
        own.interval_ns,
        owns=owns,
        disk=_disk_of(base, ingesters),
        scratch=scratch_of(base.config, base.instance_id),
        on_confirmed=partial(deletion.requests.notify, "")
        if deletion.requests
        else None,
    )
    deletion.on_confirmed.append(compactor.reread_holds)
    news.listeners.append(compactor.suspect)
    base.overrides.on_change.append(compactor.rules_changed.set)
    services: dict[str, Service] = {} if ring is None else {"compactor-ring": ring}
    services |= {f"clickhouse-{number}": sink for number, sink in enumerate(sinks)}
    services["compactor"] = compactor
    return Component(CompactorBackend(compactor, sinks), services)


def _policy_of(base: Base) -> CompactionPolicy:
    store, overrides, own = base.store.store, base.overrides, base.config.compactor

    def has_overrides() -> bool:
        return any(each.given & RETENTION_LIMITS for each in overrides.tenants.values())

    share_max = base.config.storage.disk_share_max
    rules = ActiveRetentionRules(overrides, share_max, own.retention_enabled)
    installations = Installations(store, rules, base.instance_id, delay_ns=own.grace_ns)
    if base.config.is_clustered:
        installations.former_id = stored_id(Path(base.config.common.path_prefix))
    return CompactionPolicy(
        DeleteStore(store, base.ledger),
        overrides,
        Holds(store, base.clock, has_overrides, installations),
        base.clock,
        own.cancel_ns,
        is_enabled=own.retention_enabled,
    )


def _disk_of(base: Base, ingesters: Ingesters) -> tuple[DiskShare, HotCopies] | None:
    config = base.config
    share_max = config.storage.disk_share_max
    if not share_max or not config.compactor.retention_enabled:
        return None
    if ingesters.cluster is not None or config.common.storage.remote:
        raise ConfigInvalid(
            "storage.disk_share_max is for one process that stores on its own disk"
        )
    objects, blocks = Path(config.chunks_directory), Path(config.block_directory)
    others = config.wal_directory, config.ruler_wal_directory
    share = DiskShare(share_max, objects, blocks, [*map(Path, others)])
    assert ingesters.own is not None
    return share, ingesters.own
