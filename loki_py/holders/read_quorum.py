"""Decide when the responses of replicas complete a read. Pure.

A read is complete if the instances that have not responded cannot be the whole write
quorum of any acknowledged entry. In a zone-aware ring, zones are counted instead of
instances, because two replicas of an entry are never in the same zone. The check uses
the placement (replication factor and zone awareness) with which the entries were
written, not the placement that is configured now. Holders whose claims do not reach the
read do not count.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from functools import reduce

from loki_py.holders.claims.desc import Claims, reaches
from loki_py.holders.desc import Holder, Key, RepairMarker, Tenure
from loki_py.ring.desc import InstanceDesc, InstanceState, Placement, RingDesc
from loki_py.ring.lookup import quorum_of


def lost_domains_max(replication_factor: int) -> int:
    """Return how many missing instances (or zones) a read tolerates.

    An acknowledged entry is stored on a quorum of instances, whatever the ring looked
    like at the time. If fewer than a quorum are missing, at least one copy is left.
    """
    return quorum_of(replication_factor) - 1


def placement_of(holders: Iterable[Key], configured: Placement) -> Placement:
    """Return the weakest placement among the holders, which must not be empty.

    The configured placement is used for a holder that records none.
    """
    placements = (h.placement or configured for h in holders)
    return reduce(Placement.weakest, placements)


def may_be_quorum(holders: Sequence[Key], configured: Placement) -> bool:
    """Whether an acknowledged entry may have been stored by these holders alone."""
    if not holders:
        return False
    placement = placement_of(holders, configured)
    domains = {h.entry.zone if placement.zone_aware else h.instance_id for h in holders}
    return len(domains) > lost_domains_max(placement.replication_factor)


class ReadOutcome(Enum):
    PENDING = "pending"
    COMPLETE = "whole"
    """Every acknowledged entry is in the responses seen."""
    LOST = "lost"
    """So many instances are missing that acknowledged entries may be missing too."""


@dataclass(frozen=True, slots=True)
class ReadSet:
    """The instances that a read calls, and the instances that are missing.

    Attributes:
        queried: healthy instances that serve reads.
        missing: instances that may hold entries and cannot respond.
        lost: the markers of running repairs.
        holders: the holder keys, by instance id.
        losses: the markers of entries that may have lost all copies, by name.
        warnings: for all responses.
        why_empty: the error message to use if there are no instances.
    """

    queried: tuple[InstanceDesc, ...]
    missing: tuple[InstanceDesc, ...]
    lost: tuple[RepairMarker, ...] = ()
    holders: Mapping[str, Holder] = field(default_factory=dict)
    warnings: tuple[str, ...] = ()
    why_empty: str = "empty ring"
    losses: Mapping[str, RepairMarker] = field(default_factory=dict)


def read_set(
    ring: RingDesc, holders: Mapping[str, Holder], *, heartbeat_ns_max: int
) -> ReadSet:
    """Return the instances that a query must call.

    An instance without tokens and without a holder key never accepted a push, so it is
    not missing. Neither is a starting instance whose disk has a former name's key.
    """
    queried: list[InstanceDesc] = []
    missing: list[InstanceDesc] = []
    for name in sorted({*ring.instances, *holders}):
        instance = ring.instances.get(name)
        holder = holders.get(name)
        if instance is None:
            missing.append(holders[name].entry)
        elif holder or (instance.tokens and not _is_renamed(instance, holders)):
            is_healthy = ring.is_healthy(name, heartbeat_ns_max=heartbeat_ns_max)
            if is_healthy and _serves_entries_of(instance, holder):
                queried.append(instance)
            else:
                missing.append(instance)
    return ReadSet(tuple(queried), tuple(missing), holders=holders)


def _is_renamed(instance: InstanceDesc, holders: Mapping[str, Holder]) -> bool:
    disks = (each.disk_id for each in holders.values() if each.disk_id)
    return instance.state is InstanceState.PENDING and instance.disk_id in disks


def _serves_entries_of(instance: InstanceDesc, holder: Holder | None) -> bool:
    """Whether a process serves the entries that its holder key represents."""
    if holder is not None and (holder.disk_id or instance.disk_id):
        # A process rewrites the holder key after checking its disk, and before joining.
        # So equal start times show that this process has checked its disk.
        return holder.started_ns == instance.started_ns
    return instance.state is not InstanceState.PENDING


@dataclass(slots=True)
class ReadTracker:
    """Decides from the responses so far whether a read is complete, lost or pending.

    A complete read stays complete. A lost read stays lost, unless claims clear it.

    Attributes:
        cleared: the holders and markers that have nothing that the read needs.
    """

    instances: ReadSet
    replication_factor: int
    zone_aware: bool
    responded: set[str] = field(default_factory=set)
    failed: dict[str, Exception] = field(default_factory=dict)
    cleared: set[Tenure] = field(default_factory=set)

    def clear(
        self, claims: Mapping[Tenure, Claims], tenant: str, end_ns: float
    ) -> ReadOutcome:
        """Take into account claims that were read after this read began."""
        self.cleared.update(
            tenure for tenure, own in claims.items() if not reaches(own, tenant, end_ns)
        )
        return self.outcome

    def pending(self) -> list[InstanceDesc]:
        """Return the instances that have neither responded nor failed."""
        return [each for each in self._silent() if each.instance_id not in self.failed]

    def absent(self, *, with_silent: bool) -> list[Key]:
        """Return the uncleared holders that are missing or have failed, and markers.

        Args:
            with_silent: whether to include those that have yet to respond.
        """
        failed_or_silent = self._silent() if with_silent else self._failed()
        return self._uncleared(
            *self._holders_of((*self.instances.missing, *failed_or_silent)),
            *self.instances.lost,
        )

    def succeed(self, instance_id: str) -> ReadOutcome:
        assert instance_id not in self.failed
        self.responded.add(instance_id)
        return self.outcome

    def fail(self, instance_id: str, error: Exception) -> ReadOutcome:
        assert instance_id not in self.responded
        self.failed[instance_id] = error
        return self.outcome

    @property
    def outcome(self) -> ReadOutcome:
        if self.cleared and self._all and not self.absent(with_silent=True):
            return ReadOutcome.COMPLETE  # even if nobody has responded
        failed = self._failed()
        if len(failed) == len(self.instances.queried) or self._may_hide(failed):
            return ReadOutcome.LOST
        if self.responded and not self._may_hide(self._silent()):
            return ReadOutcome.COMPLETE
        return ReadOutcome.PENDING

    def reason_lost(self) -> str:
        """Return a message naming the missing instances and how many are tolerated."""
        if not self.instances.queried and not self.instances.missing:
            return self.instances.why_empty
        gone: Mapping[str, str] = {
            **{i.instance_id: "unreachable" for i in self.instances.missing},
            **{
                name: str(error).removeprefix(f"ingester {name}: ")
                for name, error in self.failed.items()
            },
        }
        details = ", ".join(f"{name} ({why})" for name, why in sorted(gone.items()))
        return (
            f"too many unhealthy instances in the ring: missing {details}; "
            f"{self._tolerance([i for i in self._all if i.instance_id in gone])}"
        )

    def domain_of(self, instance: InstanceDesc) -> str:
        """Return the failure domain of an instance: its zone, or itself."""
        return instance.zone if self.zone_aware else instance.instance_id

    @property
    def _all(self) -> tuple[InstanceDesc, ...]:
        return (*self.instances.queried, *self.instances.missing)

    @property
    def _configured(self) -> Placement:
        return Placement(self.replication_factor, self.zone_aware)

    def _failed(self) -> list[InstanceDesc]:
        return [i for i in self.instances.queried if i.instance_id in self.failed]

    def _silent(self) -> list[InstanceDesc]:
        return [
            i for i in self.instances.queried if i.instance_id not in self.responded
        ]

    def _uncleared(self, *keys: Key) -> list[Key]:
        cleared = self.cleared
        return [key for key in keys if not cleared or key.tenure not in cleared]

    def _holders_of(self, instances: Iterable[InstanceDesc]) -> list[Holder]:
        known = self.instances.holders
        return [known.get(i.instance_id) or Holder(i, None) for i in instances]

    def _may_hide(self, silent: Iterable[InstanceDesc]) -> bool:
        """Whether `silent` and missing instances may hold all copies of an entry."""
        absent = self._uncleared(*self._holders_of((*self.instances.missing, *silent)))
        lost = self._uncleared(*self.instances.lost)
        return bool(absent) and may_be_quorum([*absent, *lost], self._configured)

    def _tolerance(self, gone: Sequence[InstanceDesc]) -> str:
        lost = self.instances.lost
        configured = self._configured
        placement = placement_of(
            [*self._holders_of(gone or self._all), *lost], configured
        )
        kind = "zones" if placement.zone_aware else "instances"
        count = lost_domains_max(placement.replication_factor)
        text = f"at most {count} {kind} may be missing"
        if not placement.covers(configured):
            zones = "" if placement.zone_aware == self.zone_aware else " and no zones"
            text += (
                ", until entries that were written with a replication factor of "
                f"{placement.replication_factor}{zones} are flushed"
            )
        if lost:
            names = ", ".join(sorted({marker.instance_id for marker in lost}))
            text += f"; the lost disk of {names} counts too, until its repair has ended"
        return text
