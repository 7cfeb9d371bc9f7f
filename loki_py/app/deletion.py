"""Construct the services that hide deleted or expired entries and accept deletes."""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from loki_py.app.base import Base
from loki_py.app.notifications import notifications_of
from loki_py.base.runtime.clock import new_ulid
from loki_py.base.runtime.lifecycle import Service
from loki_py.compaction.installations import Installations
from loki_py.compaction.retention_rules import ActiveRetentionRules
from loki_py.datadir.installation import id_in_directory
from loki_py.deletion.active import AcceptedRetentions, ActiveTombstones
from loki_py.deletion.service import Deletions
from loki_py.deletion.store import DeleteStore
from loki_py.model.tombstones import Retention

if TYPE_CHECKING:
    from loki_py.app.member.cluster import Cluster


@dataclass(frozen=True, slots=True)
class Deletion:
    """The deletion services; empty unless `compactor.retention_enabled` is set.

    Attributes:
        tombstones: the active tombstones, whose entries queries skip.
        requests: accepts delete requests.
        services: needed by every component that uses `tombstones` or `requests`.
        on_confirmed: called when an operator has confirmed holds, at any member.
        reread: makes this process list a tenant's requests again.
    """

    tombstones: ActiveTombstones | None = None
    requests: Deletions | None = None
    services: Mapping[str, Service] = field(default_factory=dict)
    on_confirmed: list[Callable[[], None]] = field(default_factory=list)
    reread: Callable[[str], None] = lambda _: None


class RecordedRetentions:
    """The `AcceptedRetentions` of a main process."""

    def __init__(self, base: Base, cluster: Cluster | None) -> None:
        self._base, self._cluster = base, cluster
        rules = ActiveRetentionRules(base.overrides)
        self._records = Installations(base.store.store, rules, base.instance_id)

    async def read(self) -> Mapping[str, Retention] | None:
        records, cluster = self._records, self._cluster
        known = cluster.rings.identity.cluster_id if cluster else records.own_id
        records.own_id = known or await installation_id(self._base, cluster)
        return await asyncio.to_thread(
            records.accepted, now_ns=self._base.clock.now_ns()
        )


async def installation_id(base: Base, cluster: Cluster | None) -> str:
    if cluster is not None:
        return await cluster.rings.identity.stored_cluster_id()
    common, new_id = base.config.common, new_ulid(base.clock.now_ns())
    return await asyncio.to_thread(id_in_directory, Path(common.path_prefix), new_id)


def deletion_of(base: Base, cluster: Cluster | None) -> Deletion:
    own, overrides, clock = base.config.compactor, base.overrides, base.clock
    if not own.retention_enabled:
        return Deletion()
    stored = DeleteStore(base.store.store, base.ledger)
    accepted: AcceptedRetentions = RecordedRetentions(base, cluster)
    if base.main is not None:
        accepted = base.main.proxy(AcceptedRetentions)
    tombstones = ActiveTombstones(stored, overrides, clock, accepted)

    on_confirmed: list[Callable[[], None]] = []

    def changed(tenant: str | None = None) -> None:
        tombstones.changed(tenant)
        if base.workers:
            base.workers.deletions_changed(tenant)
        for listener in on_confirmed if tenant == "" else ():
            listener()

    services, notify = notifications_of(
        base, cluster, "deletion", changed=changed, all_changed=changed
    )
    requests = Deletions(
        stored, overrides, clock, own.cancel_ns, own.delete_interval_ns_max, notify
    )
    return Deletion(tombstones, requests, services, on_confirmed, changed)
