"""Group rows by their labels, so that label-only stages run once per group."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.logql.exec.codes import Codes, combined
from loki_py.model.batch import EntryBatch, Rows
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
    ) -> "DistinctRows":
        """Group the rows of a batch by stream, metadata and promoted fields.

        The batch has promoted fields instead of lines.

        Args:
            apart: marks rows that must not share a group with unmarked rows.
        """
        assert batch.fields is not None
        rows = np.arange(len(batch))
        codes = [(batch.stream.astype(np.int64), len(batch.streams))]
        codes += map(_codes_of, (*batch.fields.values(), *batch.metadata.values()))
        if apart is not None:
            codes.append((apart.astype(np.int64), 2))
        if batch.metadata_rest is not None:
            codes = [(rows, len(rows))]
        first, group = combined(codes, len(batch))
        np.minimum.at(first, group, rows)
        # Order the groups by their first row, so that a pipeline reports the same first
        # error as it would for the ungrouped rows.
        order = first.argsort()
        some, group = batch.take(first[order]), order.argsort()[group]
        plain = {n: c.cast(pa.large_string()) for n, c in (some.fields or {}).items()}
        return cls(replace(some, fields=plain), group)

    @classmethod
    def of_rollups(
        cls, streams: Sequence[LabelSet], rollups: Rollups
    ) -> "DistinctRows":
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


def _codes_of(column: "pa.Array") -> Codes:
    coded = column.dictionary_encode()
    count = len(coded.dictionary)
    return coded.indices.fill_null(count).to_numpy().astype(np.int64), count + 1
