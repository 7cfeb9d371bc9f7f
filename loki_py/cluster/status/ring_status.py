"""The cluster status for operators, as one process sees it. Pure."""

from collections.abc import Iterable, Iterator, Mapping

import msgspec

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.proofs.reports import Misconfiguration
from loki_py.config.units import print_duration
from loki_py.holders import repairs
from loki_py.holders.desc import Keys, holders_in
from loki_py.holders.read_quorum import lost_domains_max
from loki_py.model.problems import Kind, Problem, listed
from loki_py.ring.desc import InstanceDesc, Placement
from loki_py.ring.lookup import quorum_of

UNKNOWN_RELEASE = "0.1.0"
"""The version of the releases whose ring entries carry none."""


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
        etcd: its endpoints.
        silent: the processes without an ingester that send no heartbeats.
        domains: the failure domain of each known ingester: its zone with zone
            awareness, otherwise its name.
        lacks_compactor: whether a compactor is expected, and none runs.
        last_compactors: those that ran most recently.
        clock_skews_s: how far each wrong clock is ahead, by instance id.
    """

    id: str = ""
    read_error: str = ""
    write_error: str = ""
    missing: tuple[str, ...] = ()
    repairs: tuple[RunningRepair, ...] = ()
    losses: tuple[PossibleLoss, ...] = ()
    releases: tuple[Release, ...] = ()
    misconfigurations: tuple[Misconfiguration, ...] = ()
    etcd: str = ""
    silent: tuple[str, ...] = ()
    replication_factor: int = 1
    zone_aware: bool = False
    domains: Mapping[str, str] = {}
    lacks_compactor: bool = False
    last_compactors: tuple[str, ...] = ()
    clock_skews_s: Mapping[str, int] = {}

    def problems(self) -> list[Problem]:
        """Return the problems that the rings show; those of etcd are a process's own.

        A problem has `members` if it explains why those are absent.
        """
        return [*self._of_data(), *self._of_members()]

    def effect_of_absence(self, ingesters: Iterable[str]) -> str:
        """Return a further sentence if the replicas cannot make up for these."""
        count = len({self.domains.get(name, name) for name in ingesters})
        if count > lost_domains_max(self.replication_factor):
            return ". Too few replicas are left, so pushes may fail"
        return ""

    def _of_data(self) -> Iterator[Problem]:
        for loss in self.losses:
            yield Problem.of(Kind.POSSIBLE_LOSS, loss.warning)
        if missing := self.missing:
            text = ", ".join(missing) + self.effect_of_absence(missing)
            yield Problem.of(Kind.INGESTERS_MISSING, text, missing)
        for each in self.repairs:
            text = f"{each.cause}. Waiting for {', '.join(each.waiting_for)} to flush"
            yield Problem.of(Kind.REPAIR, text)
        count, factor = len({*self.domains.values()}), self.replication_factor
        if self.etcd and count < factor and not self.read_error:
            what = "zones" if self.zone_aware else "ingesters"
            text = (
                f"{factor} replicas need {factor} {what}, and the ring has {count}. "
                f"Pushes fail unless {quorum_of(factor)} are up"
            )
            yield Problem.of(Kind.TOO_FEW_INGESTERS, text)

    def _of_members(self) -> Iterator[Problem]:
        for each in self.misconfigurations:
            names = [] if each.kind in {"setting", "cluster"} else [each.subject]
            title = each.kind.capitalize()
            yield Problem.of(Kind.MISCONFIGURATION, each.message, names, title=title)
        if silent := self.silent:
            title = f"No response from {listed(silent)}"
            yield Problem.of(Kind.MEMBER_SILENT, "no heartbeats", silent, title=title)
        if self.lacks_compactor:
            text = "packs are not merged, and expired lines are not removed"
            if names := [*self.last_compactors]:
                text = f"{listed(names)} has stopped, so {text}"
            yield Problem.of(Kind.NO_COMPACTOR, text, names)
        if self.clock_skews_s:
            skews = [
                f"{name} is {print_duration(abs(skew_s) * NS_PER_S)} "
                f"{'ahead' if skew_s > 0 else 'behind'}"
                for name, skew_s in self.clock_skews_s.items()
            ]
            yield Problem.of(Kind.CLOCKS_DIFFER, listed(skews))
        if len(self.releases) > 1:
            texts = (f"{r.version} ({', '.join(r.instances)})" for r in self.releases)
            yield Problem.of(Kind.MIXED_VERSIONS, "; ".join(texts))


def repairs_in(keys: Keys, configured: Placement) -> tuple[RunningRepair, ...]:
    """Return the running repairs: for lost disks, and for under-replicated entries."""
    found = [
        RunningRepair(
            f"{repairs.event_of(marker)} at {print_time(marker.repair.began_ns)}",
            repairs.waiting_for(marker, keys),
        )
        for marker in repairs.running_in(keys).values()
    ]
    weak = tuple(
        name
        for name, each in sorted(holders_in(keys).items())
        if each.holding and not each.holding.placement.covers(configured)
    )
    if weak:
        cause = "entries may have fewer replicas or zones than are configured"
        found.append(RunningRepair(cause, weak))
    return tuple(found)


def losses_in(keys: Keys) -> tuple[PossibleLoss, ...]:
    found = sorted(repairs.losses_in(keys).items())
    return tuple(
        PossibleLoss(name, repairs.loss_of(name, each).message) for name, each in found
    )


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
