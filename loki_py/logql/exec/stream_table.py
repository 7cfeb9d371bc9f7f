"""The label sets of a source as columns."""

from collections.abc import Hashable, Sequence
from itertools import chain
from typing import TypeAlias

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa

from loki_py.logql.exec.label_keys import Hashes, hashes_of
from loki_py.model import stream_list
from loki_py.model.batch import StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.results import Labels
from loki_py.model.stream_list import MISSING, HeldStreams, StreamList

Mask: TypeAlias = npt.NDArray[np.bool_]
Rows: TypeAlias = npt.NDArray[np.int64]


_CELLS_PER_STREAM = 4
"""Codes that may be unused while those of several labels are put together."""


class StreamTable:
    """The label sets of a source as columns, cached for one query."""

    def __init__(self, streams: Sequence[LabelSet]) -> None:
        self.streams = streams
        self.count = len(streams)
        self._listed = None
        if isinstance(streams, StreamList):
            self._listed = streams
        elif self.count >= stream_list.LISTED_MIN:
            self._listed = HeldStreams(streams[: self.count])
        self._columns: dict[str, pl.Series | None] = {}
        self._names: list[str] | None = None
        self._groups: dict[tuple[str, ...], tuple[list[Labels], StreamIndex]] = {}
        self._has: dict[str, Mask | None] = {}
        self._codes: dict[tuple[str, ...], tuple[Rows, int]] = {}

    def column(self, name: str) -> pl.Series | None:
        """Return the label's value by stream, null where missing; None if nowhere."""
        if name not in self._columns:
            self._columns[name] = None if self.has(name) is None else self._column(name)
        return self._columns[name]

    def _column(self, name: str) -> pl.Series:
        if self._listed is not None:
            codes, values = self._listed.coded(name)
            taken = values.take(pa.array(codes, mask=codes == MISSING))
            return pl.Series(name, pl.from_arrow(taken), pl.String)
        return pl.Series(name, self._values(name), pl.String)

    def _values(self, name: str) -> list[str | None]:
        return [each.as_dict.get(name) for each in self.streams[: self.count]]

    def has(self, name: str) -> Mask | None:
        """Return bool by stream, true where it has the label; None if nowhere."""
        if self._listed is None and name not in self.names():
            return None
        if name not in self._has:
            if self._listed is not None:
                has = self._listed.coded(name)[0] != MISSING
            else:
                has = np.array([value is not None for value in self._values(name)])
            self._has[name] = has if has.any() else None
        return self._has[name]

    def codes(self, names: tuple[str, ...]) -> tuple[Rows, int]:
        """Return a code for each stream; equal codes mean equal named labels."""
        if names not in self._codes and self._listed is not None:
            self._codes[names] = _codes_of(self._listed, names)
        if names not in self._codes:
            keys = self._keys(names)
            ids = {key: i for i, key in enumerate(dict.fromkeys(keys))}
            codes = np.fromiter(map(ids.__getitem__, keys), np.int64, self.count)
            self._codes[names] = codes, max(len(ids), 1)
        return self._codes[names]

    def _keys(self, names: tuple[str, ...]) -> Sequence[Hashable]:
        """Return a key for each stream; equal keys mean equal named labels."""
        if len(names) == 1:
            return self._values(names[0])
        if not set(self.names()).difference(names):
            return self.streams[: self.count]
        return list(zip(*map(self._values, names), strict=True)) or [()] * self.count

    def groups(
        self, names: tuple[str, ...], stream: StreamIndex
    ) -> tuple[list[Labels], Rows]:
        """Return the distinct combinations of the named labels, and each row's."""
        return self.groups_by_stream(names)[0], self.codes(names)[0].take(stream)

    def groups_by_stream(
        self, names: tuple[str, ...]
    ) -> tuple[list[Labels], StreamIndex]:
        """Return the distinct combinations of the named labels, and each stream's."""
        if names not in self._groups:
            codes, count = self.codes(names)
            labels: list[Labels] = [()] * count
            stream_of = np.zeros(count, np.int64)
            stream_of[codes] = np.arange(self.count)
            for code, i in enumerate(stream_of.tolist() if self.count else ()):
                pairs = self.streams[i].as_dict
                labels[code] = tuple(sorted((n, pairs[n]) for n in names if n in pairs))
            self._groups[names] = labels, codes.astype(np.uint32)
        return self._groups[names]

    def joined_columns(self, names: Sequence[str], streams: StreamIndex) -> pl.Series:
        """Return the named labels of some streams; see `Part.of_columns`."""
        labels = [self.streams[i].as_dict for i in streams.tolist()]
        values = [each.get(name) for name in names for each in labels]
        return pl.Series(values, dtype=pl.String)

    def hashes(self, stream: StreamIndex) -> Hashes:
        """Return by row the hash by which Loki orders streams at equal timestamps.

        Clients see it in `first_over_time` and `last_over_time`, and in which lines a
        limit keeps. It is XXH64 of all names and values, each followed by 0xff.
        """
        used, at = np.unique(stream, return_inverse=True)
        parts = (chain(*self.streams[i].pairs, ("",)) for i in used.tolist())
        return hashes_of([b"\xff".join(map(str.encode, each)) for each in parts])[at]

    def names(self) -> list[str]:
        """Return every label name that occurs; the caller must not change it."""
        if self._names is None and self._listed is not None:
            self._names = list(self._listed.names)
        if self._names is None:
            each = [labels.as_dict for labels in self.streams[: self.count]]
            self._names = list(dict.fromkeys(chain.from_iterable(each)))
        return self._names


def _codes_of(streams: StreamList, names: tuple[str, ...]) -> tuple[Rows, int]:
    """Return what `StreamTable.codes` does."""
    whole = np.zeros(len(streams), np.int64)
    count = 1
    for name in names:
        codes, values = streams.coded(name)
        whole = whole * (len(values) + 1) + (codes - MISSING)
        count *= len(values) + 1
        if count > _CELLS_PER_STREAM * len(streams):
            used, whole = np.unique(whole, return_inverse=True)
            count = len(used)
    is_used = np.zeros(count, np.bool_)
    is_used[whole] = True
    return (np.cumsum(is_used) - 1)[whole], max(int(is_used.sum()), 1)


class StreamTables:
    """The stream tables of one query's sources, by identity of `streams`."""

    def __init__(self) -> None:
        self._tables: dict[int, StreamTable] = {}

    def of(self, streams: Sequence[LabelSet]) -> StreamTable:
        """Return the table of the sequence; a grown sequence gets a new one."""
        table = self._tables.get(id(streams))
        if table is None or table.streams is not streams or table.count < len(streams):
            # Two threads may both come here; the tables are equal, one stays.
            table = StreamTable(streams)
            self._tables[id(streams)] = table
        return table
