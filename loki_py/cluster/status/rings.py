"""Derive the state of the cluster from the rings that this process watches.

Used on one event loop.
"""

from collections.abc import Callable
from dataclasses import dataclass

from loki_py.base.runtime.clock import Clock
from loki_py.base.time_units import HOUR_NS, NS_PER_S
from loki_py.cluster.proofs.reports import Misconfiguration, current
from loki_py.cluster.status.members import ListedMember, members_of
from loki_py.cluster.status.ring_status import (
    ClusterStatus,
    losses_in,
    releases_of,
    repairs_in,
)
from loki_py.holders.ring import HolderRing
from loki_py.ring.heartbeats import Heartbeats
from loki_py.ring.identity import OwnIdentity
from loki_py.ring.watcher import RingWatcher

COMPACTOR_EXPECTED_NS = HOUR_NS
"""After this long, a compactor is missed even if this process has never seen one."""


@dataclass(kw_only=True)
class RingsStatus:
    """Reads only local copies of the rings, so it never waits.

    Attributes:
        processes: the ring of all processes.
        etcd: its endpoints.
    """

    ingesters: HolderRing
    processes: RingWatcher
    compactors: RingWatcher
    heartbeats: Heartbeats
    identity: OwnIdentity
    misconfigurations: Callable[[], tuple[Misconfiguration, ...]]
    etcd: str
    clock: Clock

    def __post_init__(self) -> None:
        self._compactor_expected_ns = self.clock.monotonic_ns() + COMPACTOR_EXPECTED_NS
        self._last_compactors: tuple[str, ...] = ()
        self.compactors.subscribe(self._note_compactors)

    def status(self) -> ClusterStatus:
        ring = self.ingesters
        keys, settings = ring.keys, ring.settings
        watchers = ring, self.processes
        known = ring.shown.instances.items()
        processes = current([*self.processes.ring.instances.values()])
        unhealthy = {each.instance_id for each in self.processes.unhealthy()}
        skews_ns = self.heartbeats.clocks.skews_ns()
        return ClusterStatus(
            id=self.identity.cluster_id,
            read_error=ring.store_error,
            write_error=self.heartbeats.store_error,
            missing=tuple(each.instance_id for each in ring.read_set().missing),
            repairs=repairs_in(keys, settings.placement),
            losses=losses_in(keys),
            releases=releases_of(i for each in watchers for i in each.writable()),
            misconfigurations=self.misconfigurations(),
            etcd=self.etcd,
            silent=tuple(
                n for n, i in processes if i.instance_id in unhealthy and not i.disk_id
            ),
            replication_factor=settings.replication_factor,
            zone_aware=settings.zone_aware,
            domains={n: i.zone if settings.zone_aware else n for n, i in known},
            lacks_compactor=self._lacks_compactor(),
            last_compactors=self._last_compactors,
            clock_skews_s={
                name: round(skews_ns[each.process_id] / NS_PER_S)
                for name, each in processes
                if each.process_id in skews_ns
            },
        )

    def members(self) -> list[ListedMember]:
        return members_of(
            self.ingesters.shown,
            self.processes.ring,
            heartbeat_ns_max=self.ingesters.settings.heartbeat_timeout_ns,
            now_ns=self.clock.now_ns(),
        )

    def _lacks_compactor(self) -> bool:
        if self.compactors.ring.instances or self.compactors.store_error:
            return False
        is_due = self.clock.monotonic_ns() >= self._compactor_expected_ns
        return is_due or bool(self._last_compactors)

    def _note_compactors(self) -> None:
        self._last_compactors = (
            *self.compactors.ring.instances,
        ) or self._last_compactors
