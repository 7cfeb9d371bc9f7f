"""Count the rows of a pack into blocks of rollups; see `rollups`. Pure."""

import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.encoding.writer_options import ipc_options
from loki_py.base.time_units import HOUR_NS, MINUTE_NS
from loki_py.chunks.pack.footer import RollupBlock
from loki_py.chunks.pack.rollups import SUMS, Kinds, dense_ids, narrowed, slots_of
from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.rollups import ROLLUP_NAMES

BLOCK_ROLLUPS = 8_192
"""The number of rollups at which a block is closed.

A query reads only the blocks that cover its streams.
"""

type _Mask = npt.NDArray[np.bool_]


class _Groups(NamedTuple):
    """Rollups in file order, as columns.

    Attributes:
        is_first: for each rollup, whether it is the first of its stream and time slot.
        sums: one column for each name in SUMS.
    """

    is_first: _Mask
    slot: Rows
    kind: Rows
    sums: Sequence[Rows]


def _summed(
    starts_run: _Mask, slot: Rows, kind: Rows, sums: Sequence[Rows]
) -> tuple[_Groups, _Mask]:
    """Add up `sums` by run, time slot and kind (the values of ROLLUP_NAMES).

    Also returns a mask of the resulting rollups that are the first of their run.

    A *span* is the adjacent rows of one run and slot. For example, rows of one run with
    the slots [1, 1, 1, 3] and the kinds [0, 2, 0, 0] are two spans, and give three
    rollups: the kinds 0 and 2 of slot 1, and the kind 0 of slot 3.
    """
    starts_span = starts_run.copy()
    starts_span[1:] |= slot[1:] != slot[:-1]
    span_of_row = np.cumsum(starts_span) - 1
    kinds_count = int(kind.max()) + 1
    keys, rollup_of_row = dense_ids(span_of_row * kinds_count + kind)
    span, rollup_kind = np.divmod(keys, kinds_count)
    first_row = np.flatnonzero(starts_span)[span]
    is_first = np.diff(span, prepend=-1) > 0
    totals = [np.bincount(rollup_of_row, column).astype(np.int64) for column in sums]
    groups = _Groups(is_first, slot[first_row], rollup_kind, totals)
    return groups, is_first & starts_run[first_row]


@dataclass(slots=True)
class _OpenBlock:
    """The rollups of one resolution that are not encoded yet."""

    interval_ns: int
    row_first: int = 0
    groups: list[_Groups] = field(default_factory=list)
    kinds: Kinds = field(default_factory=dict)

    def add(self, groups: _Groups, kinds: Sequence[tuple[str | None, ...]]) -> None:
        numbers = [self.kinds.setdefault(each, len(self.kinds)) for each in kinds]
        self.groups.append(groups._replace(kind=np.array(numbers)[groups.kind]))

    def encode(self) -> tuple[RollupBlock, bytes]:
        """Encode the block and start a new one; the result's offset is not set."""
        is_first, slot, kind, sums = (
            np.concatenate(column, axis=-1) for column in zip(*self.groups, strict=True)
        )
        columns = {
            "is_first": is_first,
            "slot": narrowed(np.diff(slot, prepend=slot[0])),
            "kind": narrowed(kind),
            **dict(zip(SUMS, map(narrowed, sums), strict=True)),
        }
        kinds = dict(zip(ROLLUP_NAMES, zip(*self.kinds, strict=True), strict=True))
        header = {"first_slot": str(slot[0]), "kinds": json.dumps(kinds)}
        table = pa.table(columns, metadata=header)
        sink = pa.BufferOutputStream()
        with pa.ipc.new_stream(sink, table.schema, options=ipc_options()) as writer:
            writer.write_table(table)
        plain = sink.getvalue()
        data = pa.compress(plain, codec="zstd", asbytes=True)
        place = self.row_first, int(sums[0].sum())
        self.row_first, self.groups, self.kinds = sum(place), [], {}
        return RollupBlock(self.interval_ns, *place, 0, len(data), len(plain)), data


class RollupWriter:
    """Makes the rollups of a pack from its rows, in file order."""

    def __init__(self) -> None:
        self._open = [_OpenBlock(MINUTE_NS), _OpenBlock(HOUR_NS)]
        self._blocks: list[tuple[RollupBlock, bytes]] = []

    def append(self, batch: EntryBatch, line_bytes: Rows, metadata_bytes: Rows) -> None:
        """Count a non-empty batch; ROLLUP_NAMES must be columns, not in the map."""
        kinds, kind = _kinds_of(batch)
        starts_run = np.append(True, batch.stream[1:] != batch.stream[:-1])
        slot = slots_of(batch.timestamp_ns, MINUTE_NS)
        sums = [np.ones(len(batch), np.int64), line_bytes, metadata_bytes]
        minutes, starts_run = _summed(starts_run, slot, kind, sums)
        slot = slots_of(minutes.slot, 2 * HOUR_NS // MINUTE_NS)
        hours, _ = _summed(starts_run, slot, minutes.kind, minutes.sums)
        for block, groups in zip(self._open, (minutes, hours), strict=True):
            block.add(groups, kinds)
            if sum(len(each.slot) for each in block.groups) >= BLOCK_ROLLUPS:
                self._blocks.append(block.encode())

    def close(self) -> list[tuple[RollupBlock, bytes]]:
        """Return all blocks, sorted by resolution and row; offsets are not set yet."""
        self._blocks += [block.encode() for block in self._open if block.groups]
        return sorted(self._blocks)


def _kinds_of(batch: EntryBatch) -> tuple[list[tuple[str | None, ...]], Rows]:
    """Return the distinct value combinations of ROLLUP_NAMES, and each row's index."""
    kinds: list[tuple[str | None, ...]] = [()]
    kind = np.zeros(len(batch), np.int64)
    for name in ROLLUP_NAMES:
        column = batch.metadata.get(name)
        if column is None or column.null_count == len(column):
            kinds = [(*each, None) for each in kinds]
            continue
        coded = column.dictionary_encode(null_encoding="encode")
        values = coded.dictionary.to_pylist()
        keys, kind = dense_ids(kind * len(values) + coded.indices.to_numpy())
        pairs = (divmod(key, len(values)) for key in keys.tolist())
        kinds = [(*kinds[before], values[own]) for before, own in pairs]
    return kinds, kind
