"""Deduplicate entries that several origins have, reading each origin once.

An entry belongs to the first origin that presents its hash (`digests.py`). Only rows in
overlaps are hashed, and only after a line search has dropped rows that cannot match.
"""

import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import EntryBatch, Rows, StreamIndex, Timestamps
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns
from loki_py.scan.digests import Digests, digests_of
from loki_py.scan.overlaps import Overlaps
from loki_py.scan.spec import ReadStats

_Mask = npt.NDArray[np.bool_]

_ALL_STREAMS = -1


@dataclass(frozen=True, slots=True)
class _Seen:
    """Entries that belong to one origin.

    Attributes:
        digests: sorted by key.
        streams: a bit set of the stream numbers that the entries may have.
    """

    origin: str
    digests: Digests
    streams: int
    min_ns: int
    max_ns: int


class DuplicateFilter:
    """The entries that were seen during one scan. Thread-safe.

    Reading the same rows again gives the same result.
    """

    def __init__(self, overlaps: Overlaps) -> None:
        self.overlaps = overlaps
        self._lock = threading.Lock()
        self._seen: list[_Seen] = []

    @property
    def size_bytes(self) -> int:
        return 16 * sum(len(each.digests) for each in self._seen)

    def unique(self, batch: EntryBatch, origin: str, stats: ReadStats) -> EntryBatch:
        """Return the rows that no other origin owns; needs all columns."""
        rows, streams = self.in_overlaps(
            batch.streams, batch.stream, batch.timestamp_ns
        )
        if not len(rows):
            return batch
        # If most rows are needed, hashing all is cheaper than copying those rows first.
        if 2 * len(rows) > len(batch):
            digests = digests_of(batch).take(rows)
        else:
            digests = digests_of(batch.take(rows))
        keep = np.ones(len(batch), np.bool_)
        keep[rows] = self.assign(digests, origin, stats, streams=streams)
        return batch.filter(keep)

    def in_overlaps(
        self, streams: Sequence[LabelSet], stream: StreamIndex, times: Timestamps
    ) -> tuple[Rows, int]:
        """Return the rows that other origins may have too, and `_Seen.streams`."""
        runs = StreamRuns(stream, times, times)
        rows = np.flatnonzero(self.overlaps.touched(streams, runs))
        number = self.overlaps.numbers.of(streams, stream[rows])
        bits = np.packbits(np.bincount(number) > 0, bitorder="little")
        return rows, int.from_bytes(bits.tobytes(), "little")

    def assign(
        self,
        digests: Digests,
        origin: str,
        stats: ReadStats,
        *,
        streams: int = _ALL_STREAMS,
    ) -> _Mask:
        """Assign the unseen entries to an origin; return a mask of its own."""
        is_own = np.zeros(len(digests), np.bool_)
        if not len(digests):
            return is_own
        order = digests.keys.argsort()
        own = digests.take(order)
        min_ns, max_ns = int(own.timestamp_ns.min()), int(own.timestamp_ns.max())
        with self._lock:
            for other in self._seen:
                meets = other.min_ns <= max_ns and min_ns <= other.max_ns
                if meets and other.origin != origin and other.streams & streams:
                    is_new = ~own.contained_in(other.digests)
                    own, order = own.take(is_new), order[is_new]
            if len(own):
                self._seen.append(_Seen(origin, own, streams, min_ns, max_ns))
        stats.duplicates += len(digests) - len(own)
        is_own[order] = True
        return is_own

    def forget(self, is_done: Callable[[int, int], bool]) -> None:
        """Free the hashes for which `is_done(min_ns, max_ns)` is true."""
        with self._lock:
            self._seen = [s for s in self._seen if not is_done(s.min_ns, s.max_ns)]
