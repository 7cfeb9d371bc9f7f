"""What waits for a slow reader: some entries, and a note of those that did not fit."""

from dataclasses import dataclass, field

from loki_py.model.batch import EntryBatch

DROPPED_ROWS_MAX = 1_000
"""The maximum number of dropped entries that are listed; more are only counted."""


@dataclass(slots=True)
class EntryQueue[Item]:
    """Items with entries; the reader replaces the queue to take them.

    Attributes:
        dropped: the first dropped entries, without their lines.
    """

    items: list[Item] = field(default_factory=list)
    size_bytes: int = 0
    dropped: list[EntryBatch] = field(default_factory=list)
    dropped_count: int = 0

    def try_put(self, item: Item, size_bytes: int, room_bytes: int) -> bool:
        """Queue an item if it fits; an empty queue accepts any size."""
        if self.items and size_bytes > room_bytes:
            return False
        self.items.append(item)
        self.size_bytes += size_bytes
        return True

    def drop(self, batch: EntryBatch) -> None:
        if (rows := DROPPED_ROWS_MAX - self.dropped_count) > 0:
            stream, times = batch.stream[:rows].copy(), batch.timestamp_ns[:rows].copy()
            self.dropped.append(EntryBatch(batch.streams, stream, times, None))
        self.dropped_count += len(batch)
