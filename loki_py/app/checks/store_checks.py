"""Verify a whole store, or rebuild its index, from the command line."""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cache, partial
from pathlib import Path

from prometheus_client import CollectorRegistry

from loki_py.app.checks.limit_checks import overrides_of
from loki_py.app.environment import SYSTEM
from loki_py.app.stores import WiredStore, ledger_of, store_of
from loki_py.backup.command import check_complete
from loki_py.backup.local_checks import local_findings
from loki_py.base.runtime.clock import Clock, SystemClock
from loki_py.base.system.ownership import keeping_owners
from loki_py.compaction.verify import (
    Finding,
    RebuiltDay,
    findings_of,
    rebuild_index,
)
from loki_py.compaction.workspace import Workspace
from loki_py.config.schema import Config
from loki_py.datadir.lock import DataLock
from loki_py.datadir.volumes import Volumes
from loki_py.deletion.removals import Removals
from loki_py.deletion.retention import retention_of
from loki_py.errors import (
    ConfigInvalid,
    NotReady,
    ObjectNotFound,
    Unavailable,
)
from loki_py.ingester.blocks.store import HotFlush
from loki_py.ingester.blocks.unflushed import hot_flushes
from loki_py.ingester.flush.checks import FlushChecks
from loki_py.model.tombstones import FOR_EVER, Tombstones
from loki_py.ring.kv.etcd import EtcdKv
from loki_py.ring.settings import RingSettings
from loki_py.ring.watcher import RingWatcher
from loki_py.storage.abc import ObjectStore
from loki_py.storage.inventory import has_objects, problem_of, tenants_in


def verify_all(
    config: Config,
    tenants: Collection[str],
    on_pack: Callable[[str, int, int], None],
    *,
    has_disk: bool = True,
) -> Iterator[Finding]:
    """Yield the problems found in the stored data of `tenants`.

    If `tenants` is empty, check all tenants, and also the local WAL and block files.

    Args:
        on_pack: a progress callback; gets the tenant, and its checked and total bytes.
        has_disk: whether the local block files were flushed to this store.

    Raises: ConfigInvalid if the store or a tenant does not exist; Unavailable.
    """
    with store_to_read(config) as wired:
        store = wired.store
        flushes = hot_flushes(Path(config.block_directory)) if has_disk else {}
        ledger = ledger_of(config, wired, SystemClock())
        recorded = {*flushes, *ledger.pages_by_tenant()}
        chosen = chosen_tenants(store, tenants, recorded)
        # With a forgotten prefix, its first folder looks like an empty tenant.
        if config.common.storage.remote and not any(
            each in recorded or has_objects(store, each) for each in chosen
        ):
            raise ConfigInvalid("the bucket has no tenant; check its name and prefix")
        for tenant in chosen:
            lost = _lost_flushes(config, store, tenant, flushes.get(tenant, ()))
            yield from dict.fromkeys(lost.values())
            from_ns, on_own = (
                cache(partial(_retained_from_ns, config, tenant)),
                partial(on_pack, tenant),
            )
            for finding in findings_of(
                store, tenant, on_own, ledger, retained_from_ns=from_ns
            ):
                if not any(key in finding.problem for key in lost):
                    yield finding
    if not tenants:
        folders = config.wal_directory, config.block_directory
        yield from local_findings(*map(Path, folders))
        for record in Volumes(config).missing():
            yield Finding(record.problem, record.remedy)


def _retained_from_ns(config: Config, tenant: str) -> int:
    """Return the tenant's oldest unexpired timestamp."""
    retention = FOR_EVER
    if config.compactor.retention_enabled:
        overrides = overrides_of(config, CollectorRegistry())
        overrides.load()
        retention = retention_of(overrides.limits_of(tenant))
    return Tombstones((), retention, SystemClock().now_ns()).retained_from_ns


def _lost_flushes(
    config: Config, store: ObjectStore, tenant: str, flushes: Sequence[HotFlush]
) -> dict[str, Finding]:
    """Return a finding for each local flush that the store lacks, by its keys."""
    overrides = overrides_of(config, CollectorRegistry())
    checks = FlushChecks(store, Removals.of(config), overrides, SystemClock())
    if not (incomplete := checks.incomplete(flushes)):
        return {}
    overrides.load()
    try:
        lost = checks.judge(tenant, incomplete).lost
    except Unavailable as error:
        key = incomplete[0].record.ulid
        problem = f"the flush {key} cannot be checked: {error}"
        return {problem: Finding(problem, "remove that cause, and verify again")}
    repair = (
        f"keep {config.block_directory}, which still has its lines; the store uploads "
        "them again after a start, or at POST /flush"
    )
    return {
        key: Finding(
            f"{problem_of(lost[record.ulid], ObjectNotFound())} or cut short", repair
        )
        for record, _ in incomplete
        if record.ulid in lost
        for key in record.keys
    }


def rebuild_all(
    config: Config, tenants: Collection[str]
) -> Iterator[tuple[str, RebuiltDay]]:
    """Repair the index of these tenants, or of all if none is named.

    Raises: NotReady if a server uses the data directory or the store; ConfigInvalid;
    Unavailable.
    """
    clock, folder = SystemClock(), Path(config.common.path_prefix)
    check_complete(folder)
    if config.is_clustered:
        asyncio.run(_check_unused(config, clock))
    objects = [] if config.common.storage.remote else [Path(config.chunks_directory)]
    with (
        keeping_owners(folder, *objects),
        DataLock(folder),
        _store_of(config, opened=True) as wired,
    ):
        space = Workspace(wired.store, "rebuild", folder, clock)
        ledger = ledger_of(config, wired, clock)
        for tenant in chosen_tenants(wired.store, tenants, ledger.pages_by_tenant()):
            for found in rebuild_index(space, tenant, ledger):
                yield tenant, found


def store_to_read(config: Config) -> contextlib.AbstractContextManager[WiredStore]:
    check_complete(Path(config.common.path_prefix))
    is_local = not config.common.storage.remote
    if is_local and not Path(config.chunks_directory).is_dir():
        raise ConfigInvalid(
            f"there is no store in {config.chunks_directory}; name the server's "
            "directory with --data-dir, its bucket with --bucket, or its configuration "
            "with --config"
        )
    # Do not open a local store: opening cleans it up, and it may be a read-only backup.
    return _store_of(config, opened=not is_local)


@contextlib.contextmanager
def _store_of(config: Config, *, opened: bool) -> Iterator[WiredStore]:
    wired = store_of(config, SYSTEM, CollectorRegistry())
    if opened:
        wired.open()
    try:
        yield wired
    finally:
        for close in wired.closing:
            close()


def chosen_tenants(
    store: ObjectStore, tenants: Collection[str], local: Collection[str] = ()
) -> list[str]:
    """Return the named tenants, or all if none is named.

    Raises: ConfigInvalid for an unknown name, so that a typo does not pass as healthy.
    """
    found = sorted({*tenants_in(store), *local})
    if unknown := sorted(set(tenants) - set(found)):
        raise ConfigInvalid(f"the store has no tenant {unknown[0]!r}")
    return [each for each in found if each in tenants or not tenants]


async def _check_unused(config: Config, clock: Clock) -> None:
    """Raise NotReady if members of the cluster write to the store."""
    kv = EtcdKv(config.common.ring.kvstore.etcd)
    try:
        for name in ("ingester", "compactor"):
            settings = RingSettings.of(
                config.common.ring, name=name, replication_factor=1
            )
            watcher = RingWatcher(kv, settings, clock=clock)
            await watcher.load()
            members = ", ".join(each.instance_id for each in watcher.writable())
            if members:
                raise NotReady(f"first stop all writers of the store: {name} {members}")
    finally:
        await kv.close()
