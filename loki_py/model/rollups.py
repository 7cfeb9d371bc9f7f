"""Rollups: entry counts by stream, interval of time and level, without the entries."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.model.batch import LEVEL_NAMES, Rows, StreamIndex, Timestamps

ROLLUP_NAMES = LEVEL_NAMES
"""The metadata names that rollups are split by; Grafana's histogram groups by them."""


@dataclass(frozen=True, slots=True)
class Rollups:
    """Sums over groups of entries, as columns of equal length.

    Attributes:
        stream: position in the scan's streams.
        min_ns: a timestamp that falls into the same time bucket of the query as all the
            group's entries.
        kind: the group's combination of metadata values, as a row index into `kinds`.
        kinds: a table of the combinations that occur, with a column per metadata name.
        entries, line_bytes, metadata_bytes: the sums.
    """

    stream: StreamIndex
    min_ns: Timestamps
    kind: Rows
    kinds: Mapping[str, pa.LargeStringArray]
    entries: Rows
    line_bytes: Rows
    metadata_bytes: Rows

    def __len__(self) -> int:
        return len(self.stream)


class RollupQuery(Protocol):
    """A query that needs only sums over entries."""

    @property
    def rollup_metadata(self) -> frozenset[str] | None:
        """The metadata names whose values the query reads; None for all."""
        ...

    def are_in_one_bucket(self, min_ns: Rows, max_ns: Rows) -> npt.NDArray[np.bool_]:
        """Return for each interval whether it is within one bucket of the query."""
        ...
