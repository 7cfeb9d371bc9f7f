"""Holders, which may have unflushed entries, and the markers of lost ones. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from loki_py.ring.desc import InstanceDesc, Placement


class Holding(msgspec.Struct, frozen=True):
    """A holder key's description of the unflushed entries on an instance's disk.

    Attributes:
        placement: the weakest placement of any of the entries.
        since_ns: all of the entries were pushed at or after this time.
        serial: a counter that is also stored on the disk. A disk with a lower value is
            an outdated copy.
    """

    placement: Placement
    since_ns: int = 0
    serial: int = 0


class Repair(msgspec.Struct, frozen=True):
    """The details of a repair marker, which records that a holder's entries are lost.

    Attributes:
        cause: why the entries are lost; a key of `repairs.CAUSES`, used in messages.
        waiting: the holders that have yet to flush what they had at `began_ns`.
        lost_with: the lost holders that together may have had all copies of an
            acknowledged entry; empty if there is no such risk.
    """

    cause: str
    began_ns: int
    waiting: tuple[str, ...]
    lost_with: tuple[str, ...] = ()


class Tenure(NamedTuple):
    """The use of a disk by one process; claims are valid for no longer than that."""

    disk_id: str
    started_ns: int


@dataclass(frozen=True, slots=True)
class _Disk:
    """A disk, as the last process that used it has described it.

    Attributes:
        entry: that process's entry in the ring.
        holding: None if the process ran release 0.1.0, or has written no key.
    """

    entry: InstanceDesc
    holding: Holding | None

    @property
    def instance_id(self) -> str:
        return self.entry.instance_id

    @property
    def disk_id(self) -> str:
        return self.entry.disk_id

    @property
    def started_ns(self) -> int:
        return self.entry.started_ns

    @property
    def tenure(self) -> Tenure:
        return Tenure(self.disk_id, self.started_ns)

    @property
    def heartbeat_ns(self) -> int:
        """When the key was written, by its writer's clock."""
        return self.entry.heartbeat_ns

    @property
    def placement(self) -> Placement | None:
        return self.holding.placement if self.holding else None


@dataclass(frozen=True, slots=True)
class Holder(_Disk):
    """An ingester that may have unflushed entries; see `holders.ring`."""


@dataclass(frozen=True, slots=True)
class RepairMarker(_Disk):
    """A holder whose entries are lost; see `repairs`."""

    repair: Repair


type Key = Holder | RepairMarker

type Keys = Mapping[str, Key]
"""The holders and markers of one ring, by the names of their keys."""


def holders_in(keys: Keys) -> dict[str, Holder]:
    return {name: each for name, each in keys.items() if isinstance(each, Holder)}


def markers_in(keys: Keys) -> dict[str, RepairMarker]:
    return {name: each for name, each in keys.items() if isinstance(each, RepairMarker)}
