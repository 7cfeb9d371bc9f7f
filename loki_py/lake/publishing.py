"""Publish a snapshot when a tenant's live packs have changed, and remove old snapshots.

`Publisher` runs on a thread of the compactor, `write_snapshot` in its merge process.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import msgspec

from loki_py.base.runtime.clock import Clock, new_ulid
from loki_py.base.time_units import HOUR_NS
from loki_py.compaction.catalog import Catalog
from loki_py.compaction.policy import AgeClock
from loki_py.compaction.process import JobRunner
from loki_py.compaction.workspace import Workspace
from loki_py.lake.selection import inputs_of, table_of
from loki_py.lake.snapshots import (
    committed,
    current_state,
    key_of,
    name_of,
    sequence_of,
    snapshots_of,
    written_ns_of,
)
from loki_py.lake.table import (
    PROPERTIES,
    LakeTable,
    SnapshotPart,
    SnapshotState,
    digest_of,
)
from loki_py.storage.abc import ObjectStore
from loki_py.storage.removal import Reason, remove_object


class Published(NamedTuple):
    """The current snapshot of a tenant.

    Attributes:
        outdated: the packs that the table omits until they are rewritten in a newer
            format.
        is_final: False if a pack could not be read, so that a retry with the same index
            may give a different table.
    """

    name: str
    outdated: frozenset[str]
    is_final: bool


def write_snapshot(
    space: Workspace, tenant: str, catalog: Catalog, location: str, flushed_ns: int
) -> Published:
    """Write a snapshot of the catalog, unless it would equal the current snapshot.

    Args:
        flushed_ns: the ingesters have flushed all entries before this time.

    Raises: Unavailable.
    """
    store, now_ns = space.store, space.clock.now_ns()
    name, before = current_state(store, tenant) or (
        "",
        SnapshotState(LakeTable(), "", 0, 0),
    )
    table = table_of(store, catalog, before.table)
    complete_ns = flushed_ns if table.missing_ns is None else table.missing_ns
    state = SnapshotState(
        table, location, before.sequence, min(complete_ns, flushed_ns), PROPERTIES
    )
    if state != before:
        from loki_py.lake.iceberg import files_of  # noqa: PLC0415  # slow to import

        sequence = 1 + max(map(sequence_of, snapshots_of(store, tenant)), default=0)
        state = msgspec.structs.replace(state, sequence=sequence)
        name = name_of(sequence, new_ulid(now_ns))
        key = partial(key_of, tenant, name)
        files = dict(files_of(state, lambda part: location + key(part), now_ns=now_ns))
        files[SnapshotPart.STATE] = msgspec.json.encode(state)
        for part in filter(files.__contains__, SnapshotPart):
            store.put(key(part), files[part])
            space.at_step(f"{part.value} written")
    is_final = all(day.is_final for day in table.days.values())
    return Published(name, table.outdated, is_final)


@dataclass(slots=True)
class Publisher:
    """Keeps the tables up to date; implements the compactor's `LakeTables`.

    Attributes:
        location: returns the URL of the store.
        flush_ns: how long an entry stays in an ingester at most.
        delay_ns: how long a replaced snapshot stays, for the scans that use it.
        on_current: called with a tenant and its current snapshot in each round.
    """

    store: ObjectStore
    jobs: JobRunner
    clock: Clock
    location: Callable[[], str]
    flush_ns: int
    delay_ns: int
    on_current: Callable[[str, str], None] = lambda *_: None
    _published: dict[str, tuple[str, Published]] = field(default_factory=dict)
    _ages: dict[str, AgeClock[str]] = field(default_factory=dict)

    def update(
        self, tenant: str, catalog: Catalog, *, may_remove: bool
    ) -> Collection[str]:
        snapshots, live = snapshots_of(self.store, tenant), catalog.live()
        if not (snapshots or live):
            return ()
        # `flushed_ns` is rounded down to the hour and capped at an hour after the
        # newest entry, so that the table of an idle tenant stops changing.
        newest_ns = max((file.newest_ns for file in live), default=0)
        flushed_ns = min(self.clock.now_ns() - self.flush_ns, newest_ns + HOUR_NS)
        flushed_ns -= flushed_ns % HOUR_NS
        inputs = digest_of([inputs_of(live), str(flushed_ns), *catalog.damaged])
        known, last = self._published.get(tenant, ("", None))
        # Check that our last snapshot is still the current one: another compactor may
        # have published an older state of the table since.
        is_current = last and committed(snapshots)[-1:] == [last.name]
        if not (last and is_current and last.is_final and known == inputs):
            last = self.jobs.run(
                write_snapshot, tenant, catalog, self.location(), flushed_ns
            )
            self._published[tenant] = inputs, last
            snapshots = snapshots_of(self.store, tenant)
        self.on_current(tenant, last.name)
        if may_remove:
            self._remove_replaced(tenant, snapshots)
        return last.outdated

    def _remove_replaced(
        self, tenant: str, snapshots: Mapping[str, Sequence[SnapshotPart]]
    ) -> None:
        """Remove snapshots superseded at least `delay_ns` ago, even if uncommitted."""
        ages = self._ages.setdefault(tenant, AgeClock(self.clock))
        made = {name: written_ns_of(name) for name in committed(snapshots)}
        ripe = (name for name, age in ages.of(made).items() if age >= self.delay_ns)
        first_needed = max(ripe, default="")
        for name, parts in snapshots.items():
            if name < first_needed:
                for part in filter(parts.__contains__, reversed(SnapshotPart)):
                    key = key_of(tenant, name, part)
                    remove_object(self.store, key, Reason.REPLACED, quiet=True)
