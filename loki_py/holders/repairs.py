"""The repair that follows when a holder's entries are lost. Pure.

Entries that were stored on a quorum of disks now have fewer copies. The lost holder's
key becomes a *repair marker*, which reads count as a missing instance. Every other
holder flushes its entries and then *signs* the marker. The last signature removes the
marker, because the object store now has those entries. If several lost holders may
have been the whole quorum of an entry, the marker stays as a known loss until an
operator accepts it.

`keys` are the holder keys and markers of one ring, by name.
"""

from collections.abc import Collection
from dataclasses import replace

from msgspec import structs

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.holders.desc import (
    Holder,
    Holding,
    Key,
    Keys,
    Repair,
    RepairMarker,
    holders_in,
    markers_in,
)
from loki_py.holders.read_quorum import may_be_quorum, placement_of
from loki_py.model.losses import Loss
from loki_py.ring.desc import InstanceState, Placement

WAY_BACK = "send those entries again if you can"

NEW_DISK = "new_disk"
OLD_COPY = "old_copy"
FORGOTTEN = "forgotten"
DAMAGED = "damaged"
CAUSES = {
    NEW_DISK: "returned with another disk",
    OLD_COPY: "returned with an old copy of its disk",
    FORGOTTEN: "was forgotten",
    DAMAGED: "has a damaged WAL or block file",
}


def waiting_for(marker: RepairMarker, holders: Collection[str]) -> tuple[str, ...]:
    """Return the holders that have yet to flush and sign the marker.

    Those not in `holders` are left out: they have no key, so they have flushed.
    """
    return tuple(name for name in marker.repair.waiting if name in holders)


def running_in(keys: Keys) -> dict[str, RepairMarker]:
    """Return the markers of repairs that still wait for a holder to flush."""
    return {n: each for n, each in markers_in(keys).items() if waiting_for(each, keys)}


def losses_in(keys: Keys) -> dict[str, RepairMarker]:
    """Return the markers for entries that may have lost all their copies."""
    return {n: each for n, each in markers_in(keys).items() if each.repair.lost_with}


def cause_of(former: Holder, own: Holder, *, was_member: bool) -> str | None:
    """Return why a restarted holder has lost its entries; None if it still has them.

    Args:
        was_member: whether the disk was used in a ring before. This is the only
            evidence if `former` was written by a release without disk ids.
    """
    if not former.disk_id:
        return None if was_member else NEW_DISK
    if former.disk_id != own.disk_id:
        return NEW_DISK
    if former.holding and own.holding and former.holding.serial > own.holding.serial:
        return OLD_COPY
    return None


def marker_of(
    lost: Holder, cause: str, keys: Keys, configured: Placement, *, now_ns: int
) -> RepairMarker:
    """Return the marker that takes the place of a holder's key."""
    name = lost.instance_id
    # Combine this loss with earlier ones whose repairs still wait for this holder to
    # flush: it may have had the remaining copies of their entries.
    earlier = [m for m in markers_in(keys).values() if name in m.repair.waiting]
    together: list[Key] = [lost, *earlier]
    lost_with: tuple[str, ...] = ()
    if may_be_quorum(together, configured):
        lost_with = tuple(sorted({each.instance_id for each in together}))
    since_ns = min(_since_ns_of(each) for each in together)
    waiting = tuple(sorted(holders_in(keys).keys() - {name}))
    return RepairMarker(
        replace(lost.entry, state=InstanceState.LEAVING, heartbeat_ns=now_ns),
        holding=Holding(placement_of([lost], configured), since_ns),
        repair=Repair(cause, now_ns, waiting, lost_with),
    )


def signed(
    marker: RepairMarker, signers: Collection[str], keys: Keys
) -> RepairMarker | None:
    """Return the marker signed by `signers`; None if the marker is no longer needed."""
    waiting = tuple(name for name in waiting_for(marker, keys) if name not in signers)
    if not (waiting or marker.repair.lost_with):
        return None
    return replace(marker, repair=structs.replace(marker.repair, waiting=waiting))


def renamed(marker: RepairMarker, *, old: str, new: str) -> RepairMarker:
    """Return the marker, waiting for a holder under its new name."""
    waiting = sorted({new if name == old else name for name in marker.repair.waiting})
    return replace(marker, repair=structs.replace(marker.repair, waiting=(*waiting,)))


def accepted(marker: RepairMarker) -> RepairMarker:
    """Return the marker without its possible loss."""
    return replace(marker, repair=structs.replace(marker.repair, lost_with=()))


def event_of(marker: RepairMarker) -> str:
    """Return what happened, such as `ingester b was forgotten`."""
    cause = marker.repair.cause
    return f"ingester {marker.instance_id} {CAUSES.get(cause, cause)}"


def loss_of(name: str, marker: RepairMarker) -> Loss:
    """Describe the marker of a possible loss."""
    since_ns = _since_ns_of(marker)
    until = print_time(marker.repair.began_ns)
    when = f"between {print_time(since_ns)} and" if since_ns else "before"
    cause = (
        f"the unflushed data of ingester {' and '.join(marker.repair.lost_with)} is "
        f"lost, and no other copy may exist of what was pushed {when} {until}"
    )
    return Loss(name, cause, WAY_BACK)


def _since_ns_of(holder: Key) -> int:
    return holder.holding.since_ns if holder.holding else holder.entry.registered_ns
