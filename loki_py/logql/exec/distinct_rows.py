"""Group rows by their labels, so that label-only stages run once per group."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.logql.exec.codes import Codes, combined, keys_of
from loki_py.model.batch import EntryBatch, Rows, array_of, numbers_of
from loki_py.model.labels import LabelSet
from loki_py.model.rollups import Rollups


@dataclass(frozen=True, slots=True)
class DistinctRows:
    """One entry for each group of rows that have the same labels.

    Attributes:
        group: for each original row, the index of its group's entry in `batch`.
    """

    batch: EntryBatch
    group: Rows

    @classmethod
    def of(
        cls, batch: EntryBatch, *, apart: npt.NDArray[np.bool_] | None = None
    ) -> DistinctRows:
        """Group the rows of a batch by stream, metadata and fields.

        The batch has fields instead of lines.

        Args:
            apart: marks rows that must not share a group with unmarked rows.
        """
        assert batch.fields is not None
        rows = np.arange(len(batch))
        if batch.metadata_rest is not None:
            return cls(batch, rows)
        codes = [(batch.stream.astype(np.int64), len(batch.streams))]
        codes += map(_codes_of, (*batch.fields.values(), *batch.metadata.values()))
        if apart is not None:
            codes.append((apart.astype(np.int64), 2))
        # Groups are in the order of their first rows, so that a pipeline reports the
        # same first error as it would for the ungrouped rows.
        keys = array_of(pa.int64(), keys_of(codes, len(batch))[0]).dictionary_encode()
        group = numbers_of(keys.indices, np.int32).astype(np.int64)
        first = np.empty(len(keys.dictionary), np.int64)
        first[group[::-1]] = rows[::-1]
        return cls(batch.take(first), group)

    @classmethod
    def of_rollups(cls, streams: Sequence[LabelSet], rollups: Rollups) -> DistinctRows:
        """Group rollups by stream and metadata; the entries get empty lines."""
        kinds = int(rollups.kind.max(initial=0)) + 1
        codes = (rollups.stream.astype(np.int64), len(streams)), (rollups.kind, kinds)
        some, group = combined(codes, len(rollups))
        kind = pa.array(rollups.kind[some])
        batch = EntryBatch(
            streams,
            rollups.stream[some],
            rollups.min_ns[some],
            pa.repeat(pa.scalar("", pa.large_string()), len(some)),
            {name: values.take(kind) for name, values in rollups.kinds.items()},
        )
        return cls(batch, group)

    def rows_of(self, passed: Rows) -> Rows:
        """Return the original rows that the entries `passed` of `batch` represent."""
        return self.expanded(passed)[0]

    def expanded(self, passed: Rows) -> tuple[Rows, Rows]:
        """Return `rows_of(passed)`, and the index in `passed` of each row's entry."""
        if len(passed) == len(self.batch):
            return np.arange(len(self.group)), self.group
        position = np.full(len(self.batch), -1)
        position[passed] = np.arange(len(passed))
        at = position[self.group]
        rows = np.flatnonzero(at >= 0)
        return rows, at[rows]


def _codes_of(column: pa.Array) -> Codes:
    if column.type == pa.uint8():
        numbers = numbers_of(column, np.uint8)
        return numbers, int(numbers.max()) + 1
    if not isinstance(column, pa.DictionaryArray):
        column = column.dictionary_encode(null_encoding="encode")
    return numbers_of(column.indices, np.int32), len(column.dictionary)
