"""Labels of rows in sparse form: one cell for each value that exists.

A column for each name would cost names x rows, and lines may have thousands of names.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import compress

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa

from loki_py.base.encoding.string_views import Views, as_views, views_of

type Mask = npt.NDArray[np.bool_]
type Numbers = npt.NDArray[np.uint32]
type Positions = npt.NDArray[np.int64]

_VIEW = np.dtype((np.void, 16))


@dataclass(frozen=True)
class Cells:
    """Sparse label values: c cells of (row, name, value), ordered by row.

    A row has at most one cell for each name.

    Attributes:
        rows_count: how many rows there are, with or without cells.
        names: the distinct label names; some may have no cell.
        name: uint32[c], the position of each cell's name in `names`.
        row: uint32[c], the row of each cell.
        views: uint32[c, 4], the values as Arrow's string views into `buffers`.
    """

    rows_count: int
    names: Sequence[str]
    name: Numbers
    row: Numbers
    views: Views
    buffers: Sequence[pa.Buffer]

    @classmethod
    def of_map(cls, pairs: pa.MapArray) -> Cells:
        """Return the values of a map column that are not empty."""
        offsets = np.asarray(pairs.offsets)
        own = slice(offsets[0], offsets[-1])
        coded, values = pairs.keys[own].dictionary_encode(), as_views(pairs.items[own])
        name, views = np.asarray(coded.indices).astype(np.uint32), views_of(values)
        row = np.arange(len(pairs), dtype=np.uint32).repeat(np.diff(offsets))
        names = coded.dictionary.to_pylist()
        cells = cls(len(pairs), names, name, row, views, values.buffers()[2:])
        # Of a name that a row has twice, the first value counts.
        is_first = np.zeros(len(row), np.bool_)
        is_first[
            np.unique(row.astype(np.int64) * len(names) + name, return_index=True)[1]
        ] = 1
        return cells.where(is_first & (views[:, 0] > 0))

    def __len__(self) -> int:
        return len(self.row)

    @cached_property
    def numbers(self) -> dict[str, int]:
        """The position of each name in `names`."""
        return {name: number for number, name in enumerate(self.names)}

    @property
    def values(self) -> pl.Series:
        """The value of each cell."""
        return self._strings(self.views, None)

    @property
    def size_bytes(self) -> int:
        return int(self.views[:, 0].sum(dtype=np.int64))

    def counts(self) -> Positions:
        """Return how many rows have each name."""
        return np.bincount(self.name, minlength=len(self.names))

    def positions_of(self, name: str) -> Positions:
        """Return the positions of the cells that hold values of the label `name`."""
        number = self.numbers.get(name, len(self.names))
        return np.flatnonzero(self.name == number)

    def column(self, name: str) -> pl.Series:
        """Return the name's value in each row, null where it is missing."""
        row, views = self.row, self.views
        if [*self.names[:2]] != [name]:
            positions = self.positions_of(name)
            row, views = row.take(positions), views.take(positions, axis=0)
        if len(row) == self.rows_count:
            return self._strings(views, None)
        row = row.astype(np.int64)
        dense = np.zeros((self.rows_count, 4), np.uint32)
        dense.view(_VIEW).ravel()[row] = views.view(_VIEW).ravel()
        present = np.zeros(self.rows_count, np.bool_)
        present[row] = True
        return self._strings(dense, np.packbits(present, bitorder="little"))

    def where(self, keep: Mask) -> Cells:
        """Return the cells for which `keep`, bool[c], is true."""
        if keep.all():
            return self
        at = np.flatnonzero(keep)
        name, row = self.name.take(at), self.row.take(at)
        return replace(self, name=name, row=row, views=self.views.take(at, axis=0))

    def without(self, names: Collection[str]) -> Cells:
        """Return the cells whose names are not in `names`."""
        keep = np.array([name not in names for name in self.names], np.bool_)
        cells = self.where(keep.take(self.name))
        number = np.cumsum(keep, dtype=np.uint32) - np.uint32(1)
        others = [name for name in self.names if name not in names]
        return replace(cells, names=others, name=number.take(cells.name))

    def not_in(self, other: Cells) -> Cells:
        """Return the cells whose row lacks their name in `other`."""
        if other.numbers.keys().isdisjoint(self.names):
            return self
        count = len(other.names)
        theirs = np.array([other.numbers.get(name, count) for name in self.names])
        own = self.row.astype(np.int64) * (count + 1) + theirs.take(self.name)
        taken = other.row.astype(np.int64) * (count + 1) + other.name
        cells = self.where(~np.isin(own, taken))
        return cells.without({*compress(cells.names, cells.counts() == 0)})

    def filter(self, keep: Mask) -> Cells:
        """Return the cells of the rows for which `keep` is true, renumbered."""
        cells = self.where(keep.take(self.row))
        number = np.cumsum(keep, dtype=np.uint32) - np.uint32(1)
        count = int(np.count_nonzero(keep))
        return replace(cells, rows_count=count, row=number.take(cells.row))

    def spread(self, rows: Mask) -> Cells:
        """Restore the row numbers from before `filter(rows)`; added rows are empty."""
        number = np.flatnonzero(rows).astype(np.uint32)
        return replace(self, rows_count=len(rows), row=number.take(self.row))

    def _strings(
        self, views: Views, validity: npt.NDArray[np.uint8] | None
    ) -> pl.Series:
        head = [
            None if validity is None else pa.py_buffer(validity),
            pa.py_buffer(views),
        ]
        buffers = [*head, *self.buffers]
        return pl.Series(pa.Array.from_buffers(pa.string_view(), len(views), buffers))
