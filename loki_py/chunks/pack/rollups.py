"""Rollups of a pack: precomputed entry counts by stream, interval and level.

Every entry is counted twice: by the minute and by the hour. Each interval has two time
*slots*, one for its first nanosecond and one for the rest, because an hour is
[10:00, 11:00) in one query and (10:00, 11:00] in another. The rows of one stream and
slot are adjacent; they are a *span*.

A block holds the rollups of some consecutive rows as a zstd-compressed Arrow IPC stream
(docs/formats/pack.md). Pure.
"""

import json
import sys
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.chunks.pack.byte_ranges import Fetched
from loki_py.chunks.pack.footer import PackFooter, RollupBlock
from loki_py.errors import CorruptData
from loki_py.model.batch import Rows
from loki_py.model.rollups import ROLLUP_NAMES
from loki_py.model.runs import first_indexes

SUMS = ("entries", "line_bytes", "metadata_bytes")
_TABLE_BYTES, _KIND_BYTES = 2_048, 64
_FIRST_NS, _LAST_NS = -(1 << 63), (1 << 63) - 1

type Kind = tuple[str | None, ...]
"""A combination of values of ROLLUP_NAMES."""

type Kinds = dict[Kind, int]
type _Numbers = npt.NDArray[Any]


class RollupColumns(NamedTuple):
    """Rollups in file order, in integers of any width.

    Attributes:
        row, rows: the first row and the row count of each rollup's stream and slot.
        time, kind: indices into a `RollupTable`'s `min_ns` and `max_ns`, and `kinds`.
    """

    row: _Numbers
    rows: _Numbers
    time: _Numbers
    kind: _Numbers
    entries: _Numbers
    line_bytes: _Numbers
    metadata_bytes: _Numbers


class RollupTable(NamedTuple):
    """A decoded block; it never changes, and is meant to be cached.

    Attributes:
        min_ns, max_ns: the first and the last time of each slot that occurs.
    """

    columns: RollupColumns
    min_ns: Rows
    max_ns: Rows
    kinds: Sequence[Kind]

    @property
    def memory_bytes(self) -> int:
        arrays = *self.columns, self.min_ns, self.max_ns
        texts = sum(sys.getsizeof(value) for kind in self.kinds for value in kind)
        objects = _TABLE_BYTES + _KIND_BYTES * len(self.kinds)
        return sum(each.nbytes for each in arrays) + texts + objects


def decoded_blocks(
    footer: PackFooter, fetched: Fetched, blocks: Iterable[RollupBlock]
) -> Iterator[tuple[RollupBlock, RollupTable]]:
    """Yield each block that is intact, with its rollups."""
    for block in blocks:
        try:
            [data] = footer.checksums.checked(fetched, [(block.offset, block.length)])
        except CorruptData:
            continue
        plain = pa.decompress(data, block.unpacked_bytes, codec="zstd")
        stored = pa.ipc.open_stream(plain).read_next_batch()
        yield block, _table_of(stored, block) if block.interval_ns else _of_v2(stored)


def _table_of(stored: pa.RecordBatch, block: RollupBlock) -> RollupTable:
    header = stored.schema.metadata
    kind, *sums = (stored[name].to_numpy().copy() for name in ("kind", *SUMS))
    # A span has one rollup for each kind, and their entries add up to its rows.
    begins_span = stored["is_first"].to_numpy(zero_copy_only=False)
    span = np.cumsum(begins_span) - 1
    span_rows = np.add.reduceat(sums[0], np.flatnonzero(begins_span), dtype=np.int64)
    span_row = block.row_first + first_indexes(span_rows)
    # Slots are stored as differences.
    slot = np.cumsum(stored["slot"].to_numpy(), dtype=np.int64)
    lowest = int(slot.min())
    slots, time = dense_ids(slot - lowest)
    bounds = bounds_of(slots + lowest + int(header[b"first_slot"]), block.interval_ns)
    values = json.loads(header[b"kinds"])
    kinds = [*zip(*(values[name] for name in ROLLUP_NAMES), strict=True)]
    columns = RollupColumns(
        span_row[span], narrowed(span_rows)[span], narrowed(time), kind, *sums
    )
    return RollupTable(columns, *bounds, kinds)


def _of_v2(stored: pa.RecordBatch) -> RollupTable:
    """Decode version 2 rollups, which store their own times and ignore `level`."""
    names = "row", "rows", "min_ns", "max_ns", *SUMS
    row, rows, min_ns, max_ns, *sums = (
        stored[name].to_numpy().astype(np.int64) for name in names
    )
    level = stored["level"]
    kind = level.indices.to_numpy().copy()
    kinds = [(each, None) for each in level.dictionary.to_pylist()]
    columns = RollupColumns(row, rows, np.arange(len(row)), kind, *sums)
    return RollupTable(columns, min_ns, max_ns, kinds)


def slots_of(times: Rows, interval: int) -> Rows:
    """Map times to slots: 2n at the exact start of interval n, else 2n + 1."""
    number = times // interval
    slots: Rows = 2 * number + (times != number * interval)
    return slots


def bounds_of(slots: Rows, interval_ns: int) -> tuple[Rows, Rows]:
    """Return the first and the last timestamp of each slot."""
    number, is_rest = slots >> 1, slots & 1
    first, last = number * interval_ns + is_rest, (number + is_rest) * interval_ns
    # Clamp the intervals that extend beyond the range of int64.
    first[number < -(-_FIRST_NS // interval_ns)] = _FIRST_NS
    last -= is_rest
    last[number + is_rest > _LAST_NS // interval_ns] = _LAST_NS
    return first, last


def dense_ids(keys: Rows) -> tuple[Rows, Rows]:
    """Return the distinct keys, and each key's index among them; keys must be >= 0."""
    if keys.max(initial=0) > 8 * len(keys):
        return np.unique(keys, return_inverse=True)
    is_used = np.bincount(keys) > 0
    return np.flatnonzero(is_used), (np.cumsum(is_used) - 1)[keys]


def narrowed(numbers: Rows) -> _Numbers:
    """Return the numbers in the smallest signed type that holds them."""
    widest = max(int(numbers.max()), -int(numbers.min()))
    return numbers.astype(np.min_scalar_type(-widest - 1))
