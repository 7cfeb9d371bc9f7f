"""List the processes of a cluster from its rings, before any is asked. Pure."""

from collections.abc import Collection
from typing import Literal, NamedTuple

from loki_py.config.units import NS_PER_S
from loki_py.ring.desc import InstanceDesc, InstanceState, RingDesc
from loki_py.ring.reports import current
from loki_py.ring.tokens import shares_of

NEW_NS = 15 * NS_PER_S
"""For this long after its start, a process that has not reported counts as starting."""

Presence = Literal["running", "starting", "stopping", "down"]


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
    found = [
        ListedMember(
            name,
            name,
            each,
            "down" if name in down else _PRESENCE_OF_STATE[each.state],
            round(shares[name], 6),
        )
        for name, each in sorted(ingesters.instances.items())
    ]
    down = _unhealthy(processes, heartbeat_ns_max)
    for name, each in sorted(current([*processes.instances.values()]), key=_name_of):
        is_down, is_new = each.instance_id in down, now_ns - each.started_ns < NEW_NS
        if not each.disk_id:
            presence: Presence = "starting" if is_new else "running"
            key = each.instance_id
            found.append(ListedMember(key, name, each, "down" if is_down else presence))
        elif name not in shares and not is_down:  # its ingester has not registered
            found.append(ListedMember(name, name, each, "starting"))
    return found


def _unhealthy(ring: RingDesc, heartbeat_ns_max: int) -> Collection[str]:
    return {i.instance_id for i in ring.unhealthy(heartbeat_ns_max=heartbeat_ns_max)}


def _name_of(named: tuple[str, InstanceDesc]) -> str:
    return named[0]
