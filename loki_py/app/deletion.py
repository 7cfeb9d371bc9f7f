"""Construct the services that hide deleted or expired entries and accept deletes."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from loki_py.app.base import Base
from loki_py.app.notifications import notifications_of
from loki_py.base.runtime.lifecycle import Service
from loki_py.deletion.active import ActiveTombstones
from loki_py.deletion.service import Deletions
from loki_py.deletion.store import DeleteStore

if TYPE_CHECKING:
    from loki_py.app.member.cluster import Cluster


@dataclass(frozen=True, slots=True)
class Deletion:
    """The deletion services; empty unless `compactor.retention_enabled` is set.

    Attributes:
        tombstones: the active tombstones, whose entries queries skip.
        requests: accepts delete requests.
        services: needed by every component that uses `tombstones` or `requests`.
    """

    tombstones: ActiveTombstones | None = None
    requests: Deletions | None = None
    services: Mapping[str, Service] = field(default_factory=dict)


def deletion_of(base: Base, cluster: "Cluster | None") -> Deletion:
    own, overrides, clock = base.config.compactor, base.overrides, base.clock
    if not own.retention_enabled:
        return Deletion()
    stored = DeleteStore(base.store.store)
    tombstones = ActiveTombstones(stored, overrides, clock)

    def changed(tenant: str | None = None) -> None:
        tombstones.changed(tenant)
        if base.workers:
            base.workers.deletions_changed(tenant)

    services, notify = notifications_of(
        base, cluster, "deletion", changed=changed, all_changed=changed
    )
    requests = Deletions(
        stored, overrides, clock, own.cancel_ns, own.delete_interval_ns_max, notify
    )
    return Deletion(tombstones, requests, services)
