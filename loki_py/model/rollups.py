"""Rollups: entry counts by stream, interval of time and level, without the entries."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.model.batch import EntryBatch, Rows, StreamIndex, Timestamps
from loki_py.model.labels import LabelSet

ROLLUP_NAMES = ("detected_level", "level")
"""The metadata by which rollups are split: what Grafana's histogram groups by."""


@dataclass(frozen=True, slots=True)
class Rollups:
    """Sums over groups of entries, as columns of equal length.

    Attributes:
        stream: position in the scan's streams.
        min_ns: a time that the query treats like those of all entries of the group.
        kind: position in the columns of `kinds`.
        kinds: by metadata name, its value in each combination that occurs.
        entries, line_bytes, metadata_bytes: the sums.
    """

    stream: StreamIndex
    min_ns: Timestamps
    kind: Rows
    kinds: Mapping[str, "pa.LargeStringArray"]
    entries: Rows
    line_bytes: Rows
    metadata_bytes: Rows

    def __len__(self) -> int:
        return len(self.stream)

    def samples(self, streams: Sequence[LabelSet]) -> tuple[EntryBatch, Rows]:
        """Return an entry for each distinct stream and kind, and each rollup's entry.

        The entries have empty lines. Label filters treat them like the real ones.
        """
        kinds = int(self.kind.max(initial=0)) + 1
        pairs, row = dense_ids(self.stream.astype(np.int64) * kinds + self.kind)
        stream, kind = np.divmod(pairs, kinds)
        batch = EntryBatch(
            streams,
            stream.astype(np.uint32),
            np.zeros(len(pairs), np.int64),
            pa.repeat(pa.scalar("", pa.large_string()), len(pairs)),
            {name: values.take(pa.array(kind)) for name, values in self.kinds.items()},
        )
        return batch, row


class RollupQuery(Protocol):
    """A query that needs only sums over entries."""

    @property
    def rollup_metadata(self) -> frozenset[str] | None:
        """The metadata names whose values it reads; None for all."""
        ...

    def are_alike(self, min_ns: Rows, max_ns: Rows) -> npt.NDArray[np.bool_]:
        """Return for each interval whether all its times count for the same points."""
        ...


def dense_ids(keys: Rows) -> tuple[Rows, Rows]:
    """Return the distinct keys (none is negative), and the position of each key."""
    if keys.max(initial=0) > 8 * len(keys):
        return np.unique(keys, return_inverse=True)
    is_used = np.bincount(keys) > 0
    return np.flatnonzero(is_used), (np.cumsum(is_used) - 1)[keys]
