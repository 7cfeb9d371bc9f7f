"""Construct the rings that a process watches, its entries there, and its heartbeat."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from importlib.metadata import version as version_of
from typing import Never

from loki_py.app.base import Base
from loki_py.app.member.membership import CompactorRing, Member, RulerRing
from loki_py.app.member.settings import address_of
from loki_py.app.member.shared_formats import READS, READS_MIN
from loki_py.base.runtime.clock import new_ulid
from loki_py.base.runtime.lifecycle import Service
from loki_py.holders.claims.keys import ClaimKeys
from loki_py.holders.mirror import HeaderMirror
from loki_py.holders.ring import HolderRing
from loki_py.ring.heartbeats import Heartbeats
from loki_py.ring.identity import OwnIdentity
from loki_py.ring.kv.abc import KvStore
from loki_py.ring.settings import OwnInstance, RingSettings
from loki_py.ring.watcher import KeyWatcher, RingWatcher

PROCESS_ID_CHARS = 12
"""This many characters at the end of a ULID are 60 random bits."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessRings:
    """A process joins a ring only if the component that the ring is for starts it.

    Attributes:
        own, identity: describe this process in the rings.
        processes: the ring of all processes.
    """

    kv: KvStore
    own: OwnInstance
    identity: OwnIdentity
    heartbeats: Heartbeats
    ingesters: HolderRing
    claim_keys: ClaimKeys
    claim_headers: KeyWatcher[Never]
    processes: Member
    distributors: Member
    queriers: Member
    compactors: CompactorRing
    rulers: RulerRing
    feeders: Member

    def rollbacks(self) -> int:
        """Count the rollbacks of etcd that this process has noticed."""
        others = self.heartbeats.watcher.rollbacks + self.claim_headers.rollbacks
        return self.ingesters.all_rollbacks + others

    def shown(self) -> Mapping[str, RingWatcher]:
        """Return the rings that have a page, by the name of their component."""
        return {
            "ingester": self.ingesters,
            "distributor": self.distributors.watcher,
            "compactor": self.compactors.watcher,
            "ruler": self.rulers.watcher,
        }

    def watchers_besides(self, roles: Collection[str]) -> dict[str, Service]:
        """Return the watchers that only the pages need, given our components."""
        return {
            f"{name}-ring": watcher
            for name, watcher in self.shown().items()
            if name not in roles and watcher is not self.ingesters
        }


def rings_of(base: Base) -> ProcessRings:
    config, clock = base.config, base.clock
    kv = base.environment.kv_of(config)
    own = OwnInstance(base.instance_id, address_of(config), config.common.ring.zone)
    settings = RingSettings.of(
        config.common.ring,
        name="ingester",
        replication_factor=config.common.replication_factor,
    )
    identity = OwnIdentity(
        kv,
        settings.prefix,
        new_id=new_ulid(clock.now_ns()),
        release=version_of("loki-py"),
        reads=READS,
    )
    ulid = new_ulid(clock.now_ns())
    heartbeats = Heartbeats(kv, settings, ulid[-PROCESS_ID_CHARS:], clock, READS_MIN)
    ingesters = HolderRing(kv, settings, clock=clock)
    heartbeats.add_watcher(ingesters)

    def member[M: Member](kind: type[M], name: str, instance: OwnInstance) -> M:
        return kind.of(config, name, instance, identity, heartbeats, clock)

    listed = replace(own, tokens_count=0)
    # Processes without data may share an instance id, but each needs its own entry in
    # the ring of all processes, so append a unique suffix.
    process = replace(listed, instance_id=f"{own.instance_id}~{ulid}")
    return ProcessRings(
        kv=kv,
        own=own,
        identity=identity,
        heartbeats=heartbeats,
        ingesters=ingesters,
        claim_keys=ClaimKeys(kv, settings),
        claim_headers=KeyWatcher(kv, HeaderMirror(settings, clock), clock),
        processes=member(Member, "member", process),
        distributors=member(Member, "distributor", listed),
        queriers=member(Member, "querier", own),
        compactors=member(CompactorRing, "compactor", own),
        rulers=member(RulerRing, "ruler", own),
        feeders=member(Member, "feeder", own),
    )
