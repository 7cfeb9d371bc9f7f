"""The delete requests and retention that the compactor applies to a tenant. Pure."""

from collections.abc import Collection
from dataclasses import dataclass, replace

from loki_py.deletion.requests import DeleteRequest, tombstone_of
from loki_py.model.tombstones import FOR_EVER, Retention, Tombstones

REMOVES = "filter-and-delete"
"""The only deletion mode in which requests remove anything from the store."""


@dataclass(frozen=True, slots=True)
class Due:
    """The reasons to remove entries of one tenant; it can be pickled.

    Attributes:
        requests: delete requests whose cancel period is over, oldest first.
        processed: ids of the requests that are processed and still in force.
        erasing: ids of the processed requests whose hidden packs may still exist. Those
            packs are deleted even if the request is cancelled.
        retention, now_ns: entries that are expired at `now_ns` are removed too.
    """

    requests: tuple[DeleteRequest, ...] = ()
    processed: frozenset[str] = frozenset()
    erasing: frozenset[str] = frozenset()
    retention: Retention = FOR_EVER
    now_ns: int = 0

    @property
    def unprocessed(self) -> list[DeleteRequest]:
        return [each for each in self.requests if each.id not in self.processed]

    def within(
        self, *, oldest_ns: int, newest_ns: int, applied: Collection[str]
    ) -> Due | None:
        """Return the reasons that can apply to entries in an inclusive time range.

        Args:
            applied: ids of requests that are known to match none of those entries.
        """
        requests = tuple(
            each
            for each in self.requests
            if each.start_ns <= newest_ns and oldest_ns < each.end_ns
            if each.id not in applied
        )
        if oldest_ns < Tombstones((), self.retention, self.now_ns).expiry_ns:
            return replace(self, requests=requests)
        if requests:
            return replace(self, requests=requests, retention=FOR_EVER, now_ns=0)
        return None

    def tombstones(self) -> Tombstones:
        """Return the tombstones to apply to entries."""
        requests = tuple(map(tombstone_of, self.requests))
        return Tombstones(requests, self.retention, self.now_ns)
