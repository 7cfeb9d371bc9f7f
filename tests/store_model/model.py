"""What one tenant's data must be, by the rules of docs/deletion.md. Plain sets; no I/O.

An entry passes through these states:

    visible    queries must return it
    hidden     expired or deleted; it must come back if that is undone
    removable  hidden, and a compactor run was allowed to take it out of the live packs
    optional   removable for the whole delete delay, so it may be destroyed

The store may destroy an optional entry at any time while it is hidden. If a query
returns it again, it has survived and must stay.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from store_model.entries import HOUR_NS, MINUTE_NS, Entry, Row
from store_model.queries import Filter

# The clock moves by whole hours, so neither period is ever just about to end.
CANCEL_PERIOD_NS = 90 * MINUTE_NS
DELETE_DELAY_NS = 150 * MINUTE_NS
DEFAULT_RETENTION_HOURS = 24


@dataclass(frozen=True)
class Retention:
    """A tenant's overrides; 0 is no limit.

    Attributes:
        jobs_hours: another period for the streams of the service `jobs`.
    """

    hours: int = 0
    jobs_hours: int = 0
    size_bytes: int = 0

    def overrides(self) -> dict[str, object]:
        jobs = {"selector": '{service_name="jobs"}', "period": f"{self.jobs_hours}h"}
        return {
            "retention_period": f"{self.hours}h",
            "retention_stream": [{**jobs, "priority": 1}] if self.jobs_hours else [],
            "retention_bytes": f"{self.size_bytes}B",
        }

    def has_expired(self, entry: Entry, now_ns: int) -> bool:
        is_job = self.jobs_hours and entry.labels["service_name"] == "jobs"
        hours = self.jobs_hours if is_job else self.hours
        return hours > 0 and entry.timestamp_ns < now_ns - hours * HOUR_NS


@dataclass(eq=False)
class DeleteRequest:
    """A request that is not cancelled; both ends of its range are included.

    Attributes:
        matched: the entries that it deletes.
        earlier: those of them that were last pushed before the request.
        processed_ns: when it was first seen as processed.
    """

    id: str
    filter: Filter
    start_ns: int
    end_ns: int
    created_ns: int
    matched: set[Entry] = field(default_factory=set)
    earlier: set[Entry] = field(default_factory=set)
    processed_ns: int | None = None

    def add_matches(self, entries: Iterable[Entry]) -> None:
        self.matched.update(
            e
            for e in entries
            if self.start_ns <= e.timestamp_ns <= self.end_ns and self.filter.matches(e)
        )

    def can_be_cancelled(self, now_ns: int) -> bool:
        return now_ns < self.created_ns + CANCEL_PERIOD_NS


@dataclass
class TenantModel:
    """Everything that was pushed, and what may have become of it.

    Attributes:
        entries: by their rows, in the order of their first push.
        removable_ns: since when each removable entry is so.
        beyond_size: the entries that a size limit hides.
        last_run_ns: when the last complete compactor run was.
    """

    name: str
    retention: Retention = field(default_factory=Retention)
    entries: dict[Row, Entry] = field(default_factory=dict)
    requests: dict[str, DeleteRequest] = field(default_factory=dict)
    unflushed: set[Entry] = field(default_factory=set)
    removable_ns: dict[Entry, int] = field(default_factory=dict)
    optional: set[Entry] = field(default_factory=set)
    beyond_size: set[Entry] = field(default_factory=set)
    last_run_ns: int = 0

    def push(self, entries: list[Entry]) -> None:
        """Add acknowledged entries; some may have been pushed before."""
        self.entries.update((entry.row, entry) for entry in entries)
        self.unflushed.update(entries)
        self.optional.difference_update(entries)
        for entry in entries:
            self.removable_ns.pop(entry, None)
        for request in self.requests.values():
            request.add_matches(entries)
            request.earlier.difference_update(entries)

    def delete(self, request: DeleteRequest) -> None:
        request.add_matches(self.entries.values())
        request.earlier = set(request.matched)
        self.requests[request.id] = request

    def cancel(self, request: DeleteRequest) -> None:
        del self.requests[request.id]
        if request.processed_ns is not None:
            self.optional |= request.matched & self.removable_ns.keys()

    def compact(self, now_ns: int, *, is_complete: bool, ahead_ns: int = 0) -> None:
        """Note a compactor run; one that was killed may have done all or nothing.

        Args:
            ahead_ns: by how much the clock is wrong; retention must not follow it.
        """
        removable = self.expired(now_ns - ahead_ns) | self.beyond_size
        for request in self.requests.values():
            if not request.can_be_cancelled(now_ns):
                removable |= request.matched
        for entry in removable:
            if self.removable_ns.setdefault(entry, now_ns) + DELETE_DELAY_NS <= now_ns:
                self.optional.add(entry)
        if is_complete:
            self.removable_ns = {e: self.removable_ns[e] for e in removable}
            self.last_run_ns = now_ns

    def expired(self, now_ns: int) -> set[Entry]:
        has_expired = self.retention.has_expired
        return {entry for entry in self.entries.values() if has_expired(entry, now_ns)}

    def hidden(self, now_ns: int) -> set[Entry]:
        deleted = (request.matched for request in self.requests.values())
        return self.expired(now_ns).union(self.beyond_size, *deleted)

    def visible(self, now_ns: int, returned: Iterable[Row]) -> list[Entry]:
        """Return what queries must see, given what one for everything returned."""
        hidden = self.hidden(now_ns)
        if self.optional - hidden:
            self.optional -= {self.entries.get(row) for row in returned} - hidden
        invisible = hidden | self.optional
        return [entry for entry in self.entries.values() if entry not in invisible]
