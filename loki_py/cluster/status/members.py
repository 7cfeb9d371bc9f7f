"""List the processes of a cluster from its rings, before any is asked. Pure."""

from collections.abc import Collection
from typing import Literal, NamedTuple

from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.proofs.reports import current
from loki_py.ring.desc import InstanceDesc, InstanceState, RingDesc
from loki_py.ring.tokens import shares_of

NEW_NS = 15 * NS_PER_S
"""For this long after its start, a process that has not reported counts as starting."""

Presence = Literal["running", "starting", "not ready", "stopping", "down"]


class ListedMember(NamedTuple):
    """A process as the rings show it.

    Attributes:
        key: see `ProcessStatus.key`.
        presence: what the rings suggest, in case it does not respond.
        share: the fraction of streams that it owns first; None if it is not in the ring
            of ingesters.
    """

    key: str
    name: str
    desc: InstanceDesc
    presence: Presence
    share: float | None = None

    @property
    def may_listen(self) -> bool:
        """Whether a call may succeed. An early one would delay the later connection."""
        return self.share is not None and self.desc.state is not InstanceState.PENDING


_PRESENCE_OF_STATE: dict[InstanceState, Presence] = {
    InstanceState.PENDING: "starting",
    InstanceState.JOINING: "starting",
    InstanceState.ACTIVE: "running",
    InstanceState.LEAVING: "stopping",
}


def members_of(
    ingesters: RingDesc, processes: RingDesc, *, heartbeat_ns_max: int, now_ns: int
) -> list[ListedMember]:
    """Return the ingesters and then the other processes, each sorted by name."""
    shares = shares_of({n: each.tokens for n, each in ingesters.instances.items()})
    down = _unhealthy(ingesters, heartbeat_ns_max)
    by_name = {
        name: ListedMember(
            name,
            name,
            each,
            "down" if name in down else _PRESENCE_OF_STATE[each.state],
            round(shares[name], 6),
        )
        for name, each in sorted(ingesters.instances.items())
    }
    others, down = [], _unhealthy(processes, heartbeat_ns_max)
    for name, each in sorted(current([*processes.instances.values()]), key=_name_of):
        presence = "down" if each.instance_id in down else _presence_of(each, now_ns)
        if not each.disk_id:
            others.append(ListedMember(each.instance_id, name, each, presence))
        elif presence == "not ready" and name in by_name:
            by_name[name] = by_name[name]._replace(presence=presence)
        elif presence in {"starting", "not ready"}:  # otherwise it may have left
            by_name.setdefault(name, ListedMember(name, name, each, presence))
    return [*by_name.values(), *others]


def _presence_of(process: InstanceDesc, now_ns: int) -> Presence:
    if process.report and process.report.store_refusal:
        return "not ready"
    return "starting" if now_ns - process.started_ns < NEW_NS else "running"


def _unhealthy(ring: RingDesc, heartbeat_ns_max: int) -> Collection[str]:
    return {i.instance_id for i in ring.unhealthy(heartbeat_ns_max=heartbeat_ns_max)}


def _name_of(named: tuple[str, InstanceDesc]) -> str:
    return named[0]
