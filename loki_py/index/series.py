"""Label sets of flushed streams as columns, parsed once per distinct string.

There may be a million label sets, so they are not Python objects. Each is stored as a
string, plus a dictionary code for each label value. Parsing and matching are
vectorised.

A table is immutable. Adding series creates a new table that shares the unchanged data
with the old one and keeps the series numbers.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias, overload

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.index.label_texts import pairs_by_name
from loki_py.index.postings import SELECTIONS_MAX, column_matched
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher
from loki_py.model.stream_list import MISSING, LabelColumn, StreamList

LABELS_CACHED_MAX = 20_000
"""Maximum number of cached `LabelSet` objects; each caches its own derived values."""

LABELS_INHERITED_MAX = 2_000
"""The largest `LabelSet` cache that a table keeps when series are added. A larger cache
is dropped, since old streams may have ended."""

SeriesMask: TypeAlias = npt.NDArray[np.bool_]
_Codes = npt.NDArray[np.uint32]
_NO_TEXTS = pa.array([], pa.large_string())
_NO_CODES = np.zeros(0, np.uint32)


@dataclass(frozen=True, slots=True)
class _SeriesColumn:
    """One label: the series that have it (ascending) and their encoded values."""

    series: _Codes
    codes: _Codes
    values: pa.Array

    def with_pairs(self, series: _Codes, values: pa.Array) -> "_SeriesColumn":
        """Return the column extended by the values of newly added series."""
        order = np.argsort(series, kind="stable")
        encoded = pc.dictionary_encode(values)
        found = encoded.dictionary.cast(pa.large_string())
        known, codes = _extend_dictionary(self.values, found)
        more = codes[encoded.indices.to_numpy()[order]]
        return _SeriesColumn(
            np.concatenate((self.series, series[order])),
            np.concatenate((self.codes, more)),
            known,
        )


_NO_COLUMN = _SeriesColumn(_NO_CODES, _NO_CODES, _NO_TEXTS)


def _extend_dictionary(
    dictionary: pa.Array, texts: pa.Array
) -> tuple[pa.Array, _Codes]:
    """Append new strings to a dictionary; return it and the index of each string."""
    found = pc.index_in(texts, value_set=dictionary)
    is_new = found.is_null().to_numpy(zero_copy_only=False)
    indices = found.fill_null(0).to_numpy().astype(np.uint32)
    new = int(np.count_nonzero(is_new))
    if new:
        indices[is_new] = np.arange(len(dictionary), len(dictionary) + new)
        dictionary = pa.concat_arrays([dictionary, texts.filter(pa.array(is_new))])
    return dictionary, indices


class SeriesTable:
    """Numbered label sets; thread-safe."""

    def __init__(
        self,
        texts: pa.Array = _NO_TEXTS,
        columns: Mapping[str, _SeriesColumn] | None = None,
        labels: dict[int, LabelSet] | None = None,
    ) -> None:
        self._texts = texts
        self._columns = columns or {}
        self._labels = {} if labels is None else labels
        self._selected: dict[tuple[Matcher, ...], SeriesMask] = {}

    def __len__(self) -> int:
        return len(self._texts)

    @property
    def nbytes(self) -> int:
        """The size of all columns in bytes."""
        columns = self._columns.values()
        sizes = (c.series.nbytes + c.codes.nbytes + c.values.nbytes for c in columns)
        total: int = self._texts.nbytes + sum(sizes)
        return total

    def with_texts(self, texts: pa.Array) -> "tuple[SeriesTable, _Codes]":
        """Return a table extended by these label strings, and their series numbers.

        Args:
            texts: distinct; assumed to be canonical, since they come from verified
                data.
        """
        known = len(self._texts)
        everything, numbers = _extend_dictionary(
            self._texts, texts.cast(pa.large_string())
        )
        if len(everything) == known:
            return self, numbers
        columns = dict(self._columns)
        for name, series, values in pairs_by_name(everything[known:]):
            column = columns.get(name, _NO_COLUMN)
            columns[name] = column.with_pairs(series + np.uint32(known), values)
        labels = self._labels if len(self._labels) <= LABELS_INHERITED_MAX else None
        return SeriesTable(everything, columns, labels), numbers

    def only(self, wanted: SeriesMask) -> "SeriesTable":
        """Return a table of some of the series, in their order but with new numbers."""
        return SeriesTable().with_texts(self._texts.filter(pa.array(wanted)))[0]

    def labels(self, numbers: Sequence[int]) -> tuple[LabelSet, ...]:
        """Return the label sets; repeated calls usually return the same objects."""
        cached = self._labels
        found = list(map(cached.get, numbers))
        if all(found):
            return tuple(found)  # type: ignore[arg-type]
        texts = self._texts.take(pa.array(numbers, pa.int64())).to_pylist()
        if len(cached) + len(numbers) > LABELS_CACHED_MAX:
            cached.clear()
            if len(numbers) > LABELS_CACHED_MAX:
                return tuple(map(LabelSet.of_text, texts))
        return tuple(
            [
                labels or cached.setdefault(number, LabelSet.of_text(text))
                for number, labels, text in zip(numbers, found, texts, strict=True)
            ]
        )

    def select(self, matchers: Sequence[Matcher]) -> SeriesMask:
        """Return a read-only mask, indexed by series number, of the matching series."""
        known = self._selected.get(tuple(matchers))
        if known is None:
            if len(self._selected) >= SELECTIONS_MAX:
                self._selected.clear()
            known = self._selected[tuple(matchers)] = self._selection(matchers)
            known.flags.writeable = False
        return known

    def _selection(self, matchers: Sequence[Matcher]) -> SeriesMask:
        selected = np.ones(len(self._texts), dtype=np.bool_)
        for matcher in matchers:
            column = self._columns.get(matcher.name, _NO_COLUMN)
            matched = column_matched(matcher, column.values)[column.codes]
            if len(column.series) != len(selected):
                every = np.full(len(selected), matcher.matches(""))
                every[column.series] = matched
                matched = every
            selected &= matched
        return selected

    def names(self, wanted: SeriesMask) -> list[str]:
        """Return the label names of the wanted series, sorted."""
        return sorted(
            name
            for name, column in self._columns.items()
            if (
                wanted if len(column.series) == len(wanted) else wanted[column.series]
            ).any()
        )

    def values(self, name: str, wanted: SeriesMask) -> list[str]:
        """Return the values of a label on the wanted series, sorted."""
        column = self._columns.get(name, _NO_COLUMN)
        is_used = np.zeros(len(column.values), np.bool_)
        is_used[column.codes[wanted[column.series]]] = True
        return sorted(column.values.filter(pa.array(is_used)).to_pylist())

    def coded(self, name: str, numbers: npt.NDArray[np.int64]) -> LabelColumn:
        """Return one label's value for each given series; see `StreamList.coded`."""
        column = self._columns.get(name, _NO_COLUMN)
        codes = np.full(len(self._texts), MISSING)
        codes[column.series] = column.codes
        return LabelColumn(codes[numbers], column.values)


class SeriesSubset(StreamList):
    """Some series of a table, when there are too many to create an object for each.

    Args:
        numbers: ascending.
    """

    def __init__(self, table: SeriesTable, numbers: npt.NDArray[np.int64]) -> None:
        self._table = table
        self._numbers = numbers

    def __len__(self) -> int:
        return len(self._numbers)

    @overload
    def __getitem__(self, at: int) -> LabelSet: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[LabelSet]: ...
    def __getitem__(self, at: Any) -> LabelSet | Sequence[LabelSet]:
        """Return a label set, or several."""
        if isinstance(at, slice):
            return self._table.labels(self._numbers[at].tolist())
        return self._table.labels((int(self._numbers[at]),))[0]

    def __iter__(self) -> "Any":
        return iter(self[:])

    @property
    def names(self) -> Sequence[str]:
        """Every label name that occurs."""
        wanted = np.zeros(len(self._table), np.bool_)
        wanted[self._numbers] = True
        return self._table.names(wanted)

    def coded(self, name: str) -> LabelColumn:
        """Return one label's value for each stream; see `StreamList`."""
        return self._table.coded(name, self._numbers)
