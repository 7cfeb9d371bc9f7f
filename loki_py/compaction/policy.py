"""Decide which entries are due for removal, from settings and delete requests.

Blocking; used by one thread at a time for each tenant.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, field, replace

from loki_py.base.runtime.clock import Clock
from loki_py.compaction.catalog import Catalog
from loki_py.compaction.holds import Holds
from loki_py.compaction.size_limits import Cutoff, cutoff_of, usage_of
from loki_py.config.limits import Overrides
from loki_py.deletion.due import REMOVES, Due
from loki_py.deletion.requests import RequestState
from loki_py.deletion.retention import retention_of
from loki_py.deletion.store import DeleteStore
from loki_py.model.tombstones import FIRST_NS, Tombstones


@dataclass(slots=True)
class AgeClock[K: Hashable]:
    """Measures the age of items, even if the wall clock is wrong or is being set."""

    clock: Clock
    # By item: the monotonic time when it was first seen, and its age then.
    _first_seen: dict[K, tuple[int, int]] = field(default_factory=dict)

    def note_new(self, key: K) -> None:
        """Record that an item was made just now, whatever its creation time says."""
        self._first_seen[key] = self.clock.monotonic_ns(), 0

    def of(self, made_ns: Mapping[K, int | None]) -> dict[K, int]:
        """Return the age of each item, and forget all other items.

        Once an item has been seen, it ages by the monotonic clock. So setting the wall
        clock forward makes it no older, and a creation time in the future is harmless.

        Args:
            made_ns: the creation time of each item; None if unknown.
        """
        wall_ns, monotonic_ns = self.clock.now_ns(), self.clock.monotonic_ns()
        known, self._first_seen, ages = self._first_seen, {}, {}
        for key, created_ns in made_ns.items():
            by_wall_ns = max(wall_ns - (created_ns or wall_ns), 0)
            seen_ns, then_ns = known.get(key, (monotonic_ns, by_wall_ns))
            self._first_seen[key] = seen_ns, then_ns
            elapsed_ns = monotonic_ns - seen_ns
            # The wall clock may have been ahead when the item was first seen.
            ages[key] = min(elapsed_ns + then_ns, max(elapsed_ns, by_wall_ns))
        return ages


@dataclass(slots=True)
class CompactionPolicy:
    """Decides for each tenant which tombstones are due.

    Attributes:
        is_enabled: `compactor.retention_enabled`; nothing is due without it.
        cancel_ns: the cancel period; a delete request is due once it is this old.
    """

    requests: DeleteStore
    overrides: Overrides
    holds: Holds
    clock: Clock
    cancel_ns: int
    is_enabled: bool = True
    _ages: dict[str, AgeClock[str]] = field(default_factory=dict)

    def due_of(self, tenant: str) -> Due:
        """Return a tenant's due tombstones; none while deletion is suspended.

        Raises: DataUnreadable, Unavailable.
        """
        listed, erasing = self.requests.list_with_erasing(tenant)
        done = RequestState.PROCESSED
        processed = frozenset(each.request.id for each in listed if each.state is done)
        if not self.is_enabled or self.holds.reason_of(tenant):
            return Due((), processed, erasing)
        limits = self.overrides.limits_of(tenant)
        requests = [each.request for each in listed if limits.deletion_mode == REMOVES]
        ages = self._ages.pop(tenant, None) or AgeClock[str](self.clock)
        age_ns = ages.of({each.id: each.created_ns for each in requests})
        if requests:
            self._ages[tenant] = ages
        due = tuple(
            each
            for each in requests
            if each.id in processed or age_ns[each.id] >= self.cancel_ns
        )
        return self.at_present(Due(due, processed, erasing, retention_of(limits)))

    def retained_from_ns(self, tenant: str) -> int:
        """Return the timestamp before which all entries are due by retention."""
        if not self.is_enabled or self.holds.reason_of(tenant):
            return FIRST_NS
        retention = retention_of(self.overrides.limits_of(tenant))
        return Tombstones((), retention, self.holds.retention_now_ns()).retained_from_ns

    def at_present(self, due: Due) -> Due:
        """Return a copy of `due` with `now_ns` set to the latest trusted time."""
        return replace(due, now_ns=self.holds.retention_now_ns())

    def cutoff_of(self, tenant: str, catalog: Catalog, disk: Cutoff) -> Cutoff:
        """Return the stricter of the disk's cutoff and the tenant's size cutoff."""
        bytes_max = self.overrides.limits_of(tenant).retention_bytes
        if not self.is_enabled or self.holds.reason_of(tenant):
            return Cutoff()
        if not bytes_max:
            return disk
        return max(disk, cutoff_of(usage_of(catalog), bytes_max, "retention_bytes"))

    def mark_processed(self, tenant: str, request_id: str) -> None:
        """Record that a request is done, unless it was cancelled meanwhile."""
        self.requests.mark(tenant, request_id, RequestState.PROCESSED)


def disk_cutoff_of(catalogs: Iterable[Catalog], bytes_max: int) -> Cutoff:
    """Return which days of all tenants to drop so that their packs fit the disk."""
    usage = sum(map(usage_of, catalogs), Counter[str]())
    return cutoff_of(usage, bytes_max, "disk_share_max")
