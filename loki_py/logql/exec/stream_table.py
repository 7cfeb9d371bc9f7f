"""The label columns, groups and hashes that a query derives from a list of streams."""

from collections.abc import Collection, Iterator, Sequence
from itertools import chain

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.logql.exec.codes import Codes, combined
from loki_py.logql.exec.label_keys import (
    Hashes,
    Key,
    LabelPart,
    hashes_of,
    keys_of,
    numbered,
)
from loki_py.logql.stages.label_cells import Cells
from loki_py.model.batch import Rows, StreamIndex
from loki_py.model.label_maps import map_of_labels
from loki_py.model.labels import LabelSet
from loki_py.model.results import Labels, Mask
from loki_py.model.stream_list import MISSING, StreamList

COLUMNS_MAX = 128
"""More labels than this are read from each stream's pairs; most streams lack most."""


class StreamTable:
    """The label sets of a list of streams as columns, cached for one query."""

    def __init__(self, streams: Sequence[LabelSet]) -> None:
        self.streams = streams
        self._listed = StreamList.of(streams, is_reused=True)
        self.count = len(self._listed)
        self._names: Collection[str] | None = None
        self._columns: dict[str, pl.Series | None] = {}
        self._codes: dict[tuple[str, ...], tuple[Rows, Rows]] = {}
        self._groups: dict[tuple[str, ...], tuple[list[Labels], StreamIndex]] = {}

    def column(self, name: str) -> pl.Series | None:
        """Return the label's value for each stream; None if no stream has the label.

        The value is null for a stream that lacks the label.
        """
        if name not in self._columns:
            column = None
            if self.has(name) is not None:
                codes, values = self._listed.coded(name)
                at = pl.Series(pa.array(codes, mask=codes == MISSING))
                column = pl.Series(name, values, pl.String)[at]
            self._columns[name] = column
        return self._columns[name]

    def has(self, name: str) -> Mask | None:
        """Return a mask of the streams that have the label; None if there are none."""
        if self._names is not None and name not in self._names:
            return None
        found: Mask = self._listed.coded(name).codes != MISSING
        return found if found.any() else None

    def codes(self, names: tuple[str, ...]) -> Codes:
        """Return a code for each stream; streams that agree in `names` share a code."""
        first, codes = self._combined(names)
        return codes, len(first)

    def _combined(self, names: tuple[str, ...]) -> tuple[Rows, Rows]:
        if names not in self._codes:
            self._codes[names] = combined(self._codes_of(names), self.count)
        return self._codes[names]

    def _codes_of(self, names: Sequence[str]) -> Iterator[Codes]:
        if len(names) > COLUMNS_MAX:
            numbers: dict[Key, int] = {}
            keys = keys_of(self._labels_over(names, np.arange(self.count)))
            yield numbered(keys, numbers), len(numbers)
            return
        for codes, values in map(self._listed.coded, names):
            yield codes - MISSING, len(values) + 1

    def groups(
        self, names: tuple[str, ...], stream: StreamIndex
    ) -> tuple[list[Labels], Rows]:
        """Return the distinct label sets over `names`, and each row's index in them."""
        return self.groups_by_stream(names)[0], self.codes(names)[0].take(stream)

    def groups_by_stream(
        self, names: tuple[str, ...]
    ) -> tuple[list[Labels], StreamIndex]:
        """Return the distinct label sets over `names`, and each stream's index."""
        if names not in self._groups:
            codes, count = self.codes(names)
            labels = self.labels_of_codes(names, np.arange(count))
            self._groups[names] = labels, codes.astype(np.uint32)
        return self._groups[names]

    def labels_of_codes(self, names: tuple[str, ...], codes: Rows) -> list[Labels]:
        """Return the label sets over `names` that some of their `codes` stand for."""
        return self._labels_over(names, self._combined(names)[0].take(codes))

    def part_of(self, names: Sequence[str], stream: StreamIndex) -> LabelPart:
        """Return the named labels of each row's stream."""
        if len(names) > COLUMNS_MAX:
            return self._sparse_part_of(names, stream)
        used, at = np.unique(stream, return_inverse=True)
        parts = []
        for codes, values in map(self._listed.coded, names):
            own = codes.take(used)
            parts.append(values.take(pa.array(own, mask=own == MISSING)))
        return LabelPart.of_columns(names, pl.Series(pa.concat_arrays(parts)), at)

    def _sparse_part_of(self, names: Sequence[str], stream: StreamIndex) -> LabelPart:
        used, at = np.unique(stream, return_inverse=True)
        pairs = map_of_labels(self._labels_over(names, used.astype(np.int64)), at)
        return LabelPart.of_cells(Cells.of_map(pairs))

    def _labels_over(self, names: Sequence[str], streams: Rows) -> list[Labels]:
        wanted, found = frozenset(names), self._listed.labels_at(streams)
        return [tuple(p for p in each.pairs if p[0] in wanted) for each in found]

    def fingerprints(self, stream: StreamIndex) -> Hashes:
        """Return each row's `LabelSet.fingerprint`."""
        return self._listed.fingerprints.take(stream)

    def hashes(self, stream: StreamIndex) -> Hashes:
        """Return each row's stream hash, by which Loki breaks timestamp ties.

        The hash affects `first_over_time`, `last_over_time`, and which lines a limit
        keeps. It is XXH64 of all names and values, each followed by 0xff.
        """
        used, at = np.unique(stream, return_inverse=True)
        parts = (chain(*each.pairs, ("",)) for each in self._listed.labels_at(used))
        return hashes_of([b"\xff".join(map(str.encode, each)) for each in parts])[at]

    def names(self) -> Collection[str]:
        """Return every label name that occurs."""
        if self._names is None:
            self._names = dict.fromkeys(self._listed.names)
        return self._names


class StreamTables:
    """One query's cache of stream tables, keyed by the identity of the stream list."""

    def __init__(self) -> None:
        self._tables: dict[int, StreamTable] = {}

    def of(self, streams: Sequence[LabelSet]) -> StreamTable:
        """Return the table for a stream list; rebuild it if the list has grown."""
        table = self._tables.get(id(streams))
        if table is None or table.streams is not streams or table.count < len(streams):
            # Two threads may race here; their tables are equal, so either can win.
            table = StreamTable(streams)
            self._tables[id(streams)] = table
        return table
