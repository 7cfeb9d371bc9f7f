"""The shapes of some rows of several blocks, numbered through.

A stage has a fixed cost that exceeds its work on one service in one pack. So the rows
of many packs are decided together.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.model.batch import Rows, joined_arrays
from loki_py.shapes.block import ShapeBlock, Values


class _Part(NamedTuple):
    """Rows of a block, and ranges that include their shapes and those shapes' slots."""

    block: ShapeBlock
    row: Rows
    shapes: slice
    slots: slice


class Dictionary:
    """Has the attributes of a `ShapeBlock` that rules need.

    Args:
        parts: blocks, each with at least one of its rows that have a shape.
    """

    def __init__(self, parts: Sequence[tuple[ShapeBlock, Rows]]) -> None:
        self._parts: list[_Part] = []
        self.outlines = [each for block, _ in parts for each in block.outlines]
        self.alphabets = joined_arrays([block.alphabets for block, _ in parts])
        self.is_stored = joined_arrays([block.is_stored for block, _ in parts])
        columns = []
        texts = []
        shapes_count = slots_count = alphabets_count = outlines_count = 0
        for block, row in parts:
            code = block.code.take(row)
            own = slice(int(code.min()), int(code.max()) + 1)
            slots = slice(*map(block.first_slot.item, (own.start, own.stop)))
            self._parts.append(_Part(block, row, own, slots))
            texts.append(block.texts[own])
            columns.append((
                np.add(code, shapes_count - own.start, dtype=np.int64),
                block.first_slot[own] - slots.start + slots_count,
                block.slot_alphabet[slots] + alphabets_count,
                block.logfmt_names[own],
                block.outline[own] + outlines_count,
            ))  # fmt: skip
            shapes_count += own.stop - own.start
            slots_count += slots.stop - slots.start
            alphabets_count += len(block.alphabets)
            outlines_count += len(block.outlines)
        self.texts = texts[0] if len(texts) == 1 else pa.concat_arrays(texts)
        (
            self.code,
            self.first_slot,
            self.slot_alphabet,
            self.logfmt_names,
            self.outline,
        ) = map(joined_arrays, zip(*columns, strict=True))
        self.classes = joined_arrays([p.block.classes[p.shapes] for p in self._parts])

    def values_of(self, is_wanted: npt.NDArray[np.bool_]) -> Values:
        """Return the values of the marked, stored slots. Raises: Undecodable."""
        start = np.zeros(len(is_wanted), np.uint32)
        value = []
        distinct = []
        rank = []
        first = values_count = distinct_count = 0
        for block, row, _, slots in self._parts:
            wanted = is_wanted[first:][: slots.stop - slots.start].nonzero()[0]
            own = block.values_of(wanted + slots.start)
            start[wanted + first] = own.start + values_count
            value.append(own.value + distinct_count)
            distinct.append(own.distinct)
            rank.append(own.rank.take(row))
            first += slots.stop - slots.start
            values_count += len(own.value)
            distinct_count += len(own.distinct)
        return Values(
            start, joined_arrays(value), pa.concat_arrays(distinct), joined_arrays(rank)
        )
