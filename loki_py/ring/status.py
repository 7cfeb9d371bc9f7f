"""The cluster status for operators, as one process sees it. Pure."""

from collections.abc import Iterable, Mapping

import msgspec

from loki_py.config.units import print_time
from loki_py.ring import repairs
from loki_py.ring.desc import InstanceDesc, Placement
from loki_py.ring.reports import Misconfiguration

UNKNOWN_RELEASE = "f25f94c5 or earlier"
"""The name shown for releases whose ring entries carry no version."""


class RunningRepair(msgspec.Struct, frozen=True):
    """Why ingesters have to flush, and which of them have yet to finish."""

    cause: str
    waiting_for: tuple[str, ...]


class PossibleLoss(msgspec.Struct, frozen=True):
    """Entries that may have lost all copies; an operator accepts the loss by `id`."""

    id: str
    warning: str


class Release(msgspec.Struct, frozen=True):
    """A version of the program, the formats it reads, and the instances running it."""

    version: str
    reads: Mapping[str, int]
    instances: tuple[str, ...]


class ClusterStatus(msgspec.Struct, frozen=True):
    """The state of a cluster; the defaults describe a single-process deployment.

    Attributes:
        read_error, write_error: why etcd cannot be read or written; empty if it can.
        missing: the ingesters that may hold entries and do not serve them.
    """

    id: str = ""
    read_error: str = ""
    write_error: str = ""
    missing: tuple[str, ...] = ()
    repairs: tuple[RunningRepair, ...] = ()
    losses: tuple[PossibleLoss, ...] = ()
    releases: tuple[Release, ...] = ()
    misconfigurations: tuple[Misconfiguration, ...] = ()

    def problems(self) -> list[str]:
        """Return a message for each problem."""
        found = [f"Possible loss: {each.warning}." for each in self.losses]
        if self.read_error:
            found.append(
                f"etcd cannot be reached; its last state is shown: {self.read_error}"
            )
        elif self.write_error:
            found.append(f"etcd cannot be written: {self.write_error}")
        if self.missing:
            found.append(f"Missing with their data: {', '.join(self.missing)}.")
        found += [
            f"Repair: {each.cause}. Waiting for {', '.join(each.waiting_for)} to flush."
            for each in self.repairs
        ]
        found += [
            f"{each.kind.capitalize()}: {each.message}."
            for each in self.misconfigurations
        ]
        if len(self.releases) > 1:
            listed = (f"{r.version} ({', '.join(r.instances)})" for r in self.releases)
            found.append(f"Mixed versions: {'; '.join(listed)}.")
        return found


def repairs_in(keys: repairs.Keys, configured: Placement) -> tuple[RunningRepair, ...]:
    """Return the running repairs: for lost disks, and for under-replicated entries."""
    found = [
        RunningRepair(
            f"{repairs.event_of(marker)} at {print_time(marker.repair.began_ns)}",
            repairs.waiting_for(marker, keys),
        )
        for marker in repairs.running_in(keys).values()
        if marker.repair
    ]
    weak = tuple(
        name
        for name, each in sorted(repairs.holders_in(keys).items())
        if each.holding and not each.holding.placement.covers(configured)
    )
    if weak:
        cause = "entries may have fewer replicas or zones than are configured"
        found.append(RunningRepair(cause, weak))
    return tuple(found)


def losses_in(keys: repairs.Keys) -> tuple[PossibleLoss, ...]:
    found = sorted(repairs.losses_in(keys).items())
    return tuple(PossibleLoss(name, repairs.warning_of(each)) for name, each in found)


def releases_of(instances: Iterable[InstanceDesc]) -> tuple[Release, ...]:
    """Group instances, from any rings, by release and by the formats they can read."""
    names: dict[tuple[str, tuple[tuple[str, int], ...]], set[str]] = {}
    for each in instances:
        release = each.release or UNKNOWN_RELEASE, tuple(sorted(each.reads.items()))
        names.setdefault(release, set()).add(each.instance_id.partition("~")[0])
    return tuple(
        Release(version, dict(reads), tuple(sorted(own)))
        for (version, reads), own in sorted(names.items())
    )
