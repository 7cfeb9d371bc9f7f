"""How many replicas must respond, and when their responses complete a read.

A read is complete if so few responses are missing that every acknowledged entry is in
the others. With zones, the zones of the missing instances are counted, because two
replicas of an entry are never in the same zone.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum

from loki_py.ring.desc import InstanceDesc, InstanceState, RingDesc


def quorum_of(replica_count: int) -> int:
    """Return the smallest majority."""
    assert replica_count >= 1
    return replica_count // 2 + 1


def lost_domains_max(replication_factor: int) -> int:
    """Return how many instances (or zones) a read may do without.

    An acknowledged entry is stored in a quorum of them, whatever the ring looked like
    then. If fewer than a quorum are missing, at least one copy is left.
    """
    return quorum_of(replication_factor) - 1


class ReadOutcome(Enum):
    PENDING = "pending"
    WHOLE = "whole"
    """Every acknowledged entry is in the responses seen."""
    LOST = "lost"
    """So many instances are missing that acknowledged entries may be missing too."""


@dataclass(frozen=True, slots=True)
class ReadSet:
    """The instances that a read calls, and those that are missing.

    Attributes:
        asked: healthy instances that serve reads.
        missing: instances that may hold entries and cannot respond.
    """

    asked: tuple[InstanceDesc, ...]
    missing: tuple[InstanceDesc, ...]


def read_set(ring: RingDesc, *, heartbeat_ns_max: int) -> ReadSet:
    """Return the instances that a query must call.

    An instance without tokens never accepted a push, so it is not missing.
    """
    asked: list[InstanceDesc] = []
    missing: list[InstanceDesc] = []
    for name in sorted(ring.instances):
        instance = ring.instances[name]
        if not instance.tokens:
            continue
        healthy = ring.is_healthy(name, heartbeat_ns_max=heartbeat_ns_max)
        can_serve = healthy and instance.state is not InstanceState.PENDING
        (asked if can_serve else missing).append(instance)
    return ReadSet(tuple(asked), tuple(missing))


@dataclass(slots=True)
class ReadTracker:
    """Decide one read from the responses seen so far.

    `outcome` leaves PENDING at most once: a complete read stays complete, and a lost
    one stays lost.
    """

    instances: ReadSet
    replication_factor: int
    zone_aware: bool
    answered: set[str] = field(default_factory=set)
    failed: dict[str, Exception] = field(default_factory=dict)

    def answer(self, instance_id: str) -> ReadOutcome:
        assert instance_id not in self.failed
        self.answered.add(instance_id)
        return self.outcome

    def fail(self, instance_id: str, error: Exception) -> ReadOutcome:
        assert instance_id not in self.answered
        self.failed[instance_id] = error
        return self.outcome

    @property
    def outcome(self) -> ReadOutcome:
        missing = self.instances.missing
        lost = [i for i in self.instances.asked if i.instance_id in self.failed]
        silent = [i for i in self.instances.asked if i.instance_id not in self.answered]
        tolerated = lost_domains_max(self.replication_factor)
        if len(lost) == len(self.instances.asked):
            return ReadOutcome.LOST
        if self._domains_count((*missing, *lost)) > tolerated:
            return ReadOutcome.LOST
        if self.answered and self._domains_count((*missing, *silent)) <= tolerated:
            return ReadOutcome.WHOLE
        return ReadOutcome.PENDING

    def reason_lost(self) -> str:
        """Return which instances are missing, and how many may be."""
        if not self.instances.asked and not self.instances.missing:
            return "empty ring"
        gone: Mapping[str, str] = {
            **{i.instance_id: "unreachable" for i in self.instances.missing},
            **{
                name: str(error).removeprefix(f"ingester {name}: ")
                for name, error in self.failed.items()
            },
        }
        details = ", ".join(f"{name} ({why})" for name, why in sorted(gone.items()))
        kind = "zones" if self.zone_aware else "instances"
        return (
            f"too many unhealthy instances in the ring: missing {details}; at most "
            f"{lost_domains_max(self.replication_factor)} {kind} may be missing"
        )

    def domain_of(self, instance: InstanceDesc) -> str:
        """Return the failure domain of an instance: its zone, or itself."""
        return instance.zone if self.zone_aware else instance.instance_id

    def _domains_count(self, instances: Iterable[InstanceDesc]) -> int:
        return len(set(map(self.domain_of, instances)))
