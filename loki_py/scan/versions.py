"""Versions of a tenant's entries, which tell a repeated query what has changed. Pure.

An entry is in an ingester or in a pack. So an earlier result is still right before the
oldest timestamp among the entries that ingesters have received since, and among the
packs that have come or gone.
"""

from dataclasses import dataclass
from typing import NamedTuple

import msgspec
import numpy as np
import numpy.typing as npt

from loki_py.model.tombstones import Tombstone
from loki_py.scan.scopes import END_NS, FIRST_NS

UNKNOWN_NS = FIRST_NS
"""The time from which entries have changed, according to a source that cannot tell."""

type PackSpans = npt.NDArray[np.int64]
"""A column for each pack: a hash that identifies it, its first and last timestamp."""

_ID, _FIRST, _LAST = range(3)

NO_SPANS: PackSpans = np.zeros((3, 0), np.int64)


def spans_from(spans: PackSpans, start_ns: int) -> PackSpans:
    """Return a copy of the packs that have entries at or after a time."""
    return spans[:, spans[_LAST] >= start_ns]


class Position(msgspec.Struct, frozen=True, array_like=True):
    """How far an ingester had got with a tenant's entries; a part of messages.

    Attributes:
        run: random; it changes when the ingester restarts.
        generation, rows: the open generation, and the tenant's rows in it.
        held_count: how many generations had entries of the tenant.
    """

    run: str
    generation: int
    rows: int
    held_count: int


class Since(msgspec.Struct, frozen=True):
    """Asks what has changed after these positions, among entries from `start_ns` on."""

    positions: tuple[Position, ...]
    start_ns: int


class Changes(NamedTuple):
    """The response of ingesters to `Since`.

    Attributes:
        positions: where they are now.
        from_ns: no selected stream has changed before this timestamp.
    """

    positions: tuple[Position, ...] = ()
    from_ns: int = UNKNOWN_NS


def joined_changes(each: list[Changes]) -> Changes:
    return Changes(
        tuple(position for own in each for position in own.positions),
        min((own.from_ns for own in each), default=END_NS),
    )


@dataclass(frozen=True, slots=True)
class Version:
    """The state of all sources when a scan selected its fragments.

    Attributes:
        since: what the ingesters were asked.
        packs, requests: those that reach the entries from `since.start_ns` on.
    """

    since: Since
    changes: Changes
    packs: PackSpans
    requests: tuple[Tombstone, ...]

    def changed_from_ns(self, earlier: Version) -> int:
        """Return the timestamp before which the entries are those of `earlier`."""
        start_ns = self.since.start_ns
        is_repeatable = all(each.is_repeatable for each in self.requests)
        if self.requests != earlier.requests or not is_repeatable:
            return start_ns
        now, before = self.packs, spans_from(earlier.packs, start_ns)
        changed_ns = self.changes.from_ns
        if not np.array_equal(now, before):
            both = np.hstack([now, before])
            has_moved = np.isin(both[_ID], np.setxor1d(now[_ID], before[_ID]))
            changed_ns = min([changed_ns, *both[_FIRST, has_moved].tolist()])
        return max(changed_ns, start_ns)
