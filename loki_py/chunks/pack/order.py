"""The order of rows in packs, and where row groups end.

Streams are sorted by service, both in packs and in block files. In a merged pack, each
service is also cut into time slices, so the order is (service, slice, stream, time).
The rows of one service and slice are a *segment*. Row groups end at segment boundaries,
so that a query for one service or one hour reads little else. A query may read row
groups in any order, so they do not end among a stream's equal timestamps. Pure.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

import numpy as np
import numpy.typing as npt

from loki_py.chunks.pack.schema import SERVICE
from loki_py.model.batch import EntryBatch, Rows, StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.runs import cut_between_runs, run_starts
from loki_py.model.stream_list import StreamList

ROW_GROUP_BYTES = 1 << 20
"""The target size of a row group, counting its lines and a fraction of its metadata."""

MERGED_ROW_GROUP_BYTES = 1_280 << 10
"""The target size of a row group in merged packs.

Real logs compress 1 % better at this size than at ROW_GROUP_BYTES.
"""

ROW_GROUP_ROWS_MAX = 1 << 16
"""The maximum number of rows in a row group, however short its lines are."""

SLACK_RATIO = 4
"""A row group may miss its target size by 1/SLACK_RATIO to end at a stream boundary."""

COLUMN_SHARE = 1 / 400
"""Decides which segments are too small for a row group of their own.

Segments share a row group if they are smaller than COLUMN_SHARE * number of columns *
target size, because even an empty column chunk takes some 150 bytes.
"""


def pack_order_of(
    streams: Sequence[LabelSet],
    fingerprints: npt.NDArray[np.uint64] | None = None,
    *,
    ends: Rows | None = None,
) -> tuple[StreamIndex, StreamIndex]:
    """Return each stream's rank in the sort order of packs, and its service's rank.

    Args:
        streams: distinct label sets.
        fingerprints: the streams' fingerprints, if already known.
        ends: if given, the streams of a service are sorted by these times first.
    """
    codes, names = StreamList.of(streams).coded(SERVICE)
    by_name = np.argsort(np.array(names.to_pylist(), object))
    service = np.append(np.argsort(by_name) + 1, 0)[codes].astype(np.uint32)
    if fingerprints is None:
        fingerprints = np.array([labels.fingerprint for labels in streams], np.uint64)
    ranks = np.empty(len(streams), np.uint32)
    keys = (fingerprints, service) if ends is None else (fingerprints, ends, service)
    ranks[np.lexsort(keys)] = np.arange(len(streams))
    return ranks, service


@dataclass(slots=True)
class RowGroupCutter:
    """Decides where row groups end as batches are appended.

    Attributes:
        size_bytes: the target size of a row group.
        columns_count: the number of columns in the pack.
    """

    size_bytes: int
    columns_count: int
    _open_bytes: int = 0
    _open_rows: int = 0

    def cuts(self, batch: EntryBatch, weights: Rows, segments: Rows) -> list[int]:
        """Return the rows of the next batch at which a new row group starts.

        Args:
            weights: the bytes of each row.
            segments: the rows that begin a segment, ascending.
        """
        offsets = np.append(0, np.cumsum(weights)) + self._open_bytes
        walk = _Walk(self.size_bytes, offsets, batch, -self._open_rows)
        starts = segments.tolist()
        if starts[:1] != [0]:
            walk.fill(0, starts[0] if starts else len(weights))
        for start, end in pairwise([*starts, len(weights)]):
            walk.begin_segment(start, end, COLUMN_SHARE * self.columns_count)
            walk.fill(start, end)
        self._open_bytes = int(offsets[-1]) - walk.first_byte
        self._open_rows = len(weights) - walk.first_row
        return walk.cuts


class _Walk:
    """Walks through one batch and collects the rows at which new row groups start.

    Args:
        offsets: the byte offset of each row, and of the batch's end, from the start of
            the open row group.
        first_row: the open row group's first row, relative to the batch; 0 or less.
    """

    def __init__(
        self, size_bytes: int, offsets: Rows, batch: EntryBatch, first_row: int
    ) -> None:
        self._size_bytes = size_bytes
        self._offsets = offsets
        self._stream_starts = run_starts(batch.stream)
        self._tie_starts = run_starts(batch.stream, batch.timestamp_ns)
        self.first_row, self.first_byte = first_row, 0
        self.cuts: list[int] = []

    def begin_segment(self, start: int, end: int, share_min: float) -> None:
        before = self._offsets.item(start) - self.first_byte
        own = self._offsets.item(end) - self._offsets.item(start)
        if max(before, own) >= share_min * self._size_bytes:
            self._cut(start)

    def fill(self, start: int, end: int) -> None:
        """Split the open row group plus the rows up to `end` into equal row groups."""
        slack = self._size_bytes // SLACK_RATIO
        while True:
            left = self._offsets.item(end) - self.first_byte
            row = self.first_row + ROW_GROUP_ROWS_MAX
            if left > self._size_bytes + slack:
                parts = max(round(left / self._size_bytes), 2)
                row = min(row, self._row_near(self.first_byte + left // parts, slack))
            row = max(row, start, self.first_row + 1)
            if row >= end:
                return
            self._cut(cut_between_runs(self._tie_starts, row, after=self.first_row))

    def _row_near(self, byte: int, slack: int) -> int:
        """Return the row at this byte offset, preferring a nearby start of a stream."""
        row = int(self._offsets.searchsorted(byte))
        near = int(self._stream_starts.searchsorted(row))
        for start in self._stream_starts[max(near - 1, 0) : near + 1].tolist():
            is_near = abs(self._offsets.item(start) - byte) <= slack
            if is_near and start > self.first_row:
                return int(start)
        return row

    def _cut(self, row: int) -> None:
        if row > self.first_row:
            self.cuts.append(row)
            self.first_row, self.first_byte = row, self._offsets.item(row)
