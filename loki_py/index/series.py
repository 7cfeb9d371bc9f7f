"""Label sets of flushed streams as columns, parsed once per distinct string.

There may be a million label sets, so they are not Python objects. Each is stored as a
string, plus a dictionary code for each label value. Parsing and matching are
vectorised.

A table is immutable. Adding series creates a new table that shares the unchanged data
with the old one and keeps the series numbers.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.index.label_texts import pairs_by_name
from loki_py.index.postings import SELECTIONS_MAX
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Condition, Conditions, Matcher
from loki_py.model.stream_list import (
    MISSING,
    Fingerprints,
    LabelColumn,
    Positions,
    StreamList,
)
from loki_py.model.value_matching import column_matched, streams_matched

LABELS_CACHED_MAX = 20_000
"""Maximum number of cached `LabelSet` objects; each caches its own derived values."""

LABELS_INHERITED_MAX = 2_000
"""The largest `LabelSet` cache that a table keeps when series are added. A larger cache
is dropped, since old streams may have ended."""

type SeriesMask = npt.NDArray[np.bool_]
_Codes = npt.NDArray[np.uint32]
_NO_TEXTS = pa.array([], pa.large_string())
_NO_CODES = np.zeros(0, np.uint32)
_NO_FINGERPRINTS = np.zeros(0, np.uint64)


@dataclass(frozen=True, slots=True)
class _SeriesColumn:
    """One label: the series that have it (ascending) and their encoded values."""

    series: _Codes
    codes: _Codes
    values: pa.Array

    def with_pairs(self, series: _Codes, values: pa.Array) -> _SeriesColumn:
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
    """Add distinct strings to a dictionary; return it and the index of each string."""
    # Hash the new strings, because the dictionary may be a thousand times as long.
    found = pc.index_in(dictionary, value_set=texts)
    known = found.drop_null().to_numpy()
    indices, is_new = np.zeros(len(texts), np.uint32), np.ones(len(texts), np.bool_)
    indices[known], is_new[known] = pc.indices_nonzero(found.is_valid()), False
    new = len(texts) - len(known)
    if new:
        indices[is_new] = np.arange(len(dictionary), len(dictionary) + new)
        dictionary = pa.concat_arrays([dictionary, texts.filter(pa.array(is_new))])
    return dictionary, indices


class SeriesTable:
    """Numbered label sets; thread-safe.

    Attributes:
        texts, fingerprints: those of `LabelSet`, indexed by series number.
    """

    def __init__(
        self,
        texts: pa.Array = _NO_TEXTS,
        fingerprints: Fingerprints = _NO_FINGERPRINTS,
        columns: Mapping[str, _SeriesColumn] | None = None,
        labels: dict[int, LabelSet] | None = None,
    ) -> None:
        self.texts, self.fingerprints = texts, fingerprints
        self._columns = columns or {}
        self._labels = {} if labels is None else labels
        self._selected: dict[tuple[Condition, ...], SeriesMask] = {}

    def __len__(self) -> int:
        return len(self.texts)

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle the columns, without the caches."""
        return SeriesTable, (self.texts, self.fingerprints, self._columns)

    @property
    def nbytes(self) -> int:
        """The size of all columns in bytes."""
        columns = self._columns.values()
        sizes = (c.series.nbytes + c.codes.nbytes + c.values.nbytes for c in columns)
        total: int = self.texts.nbytes + self.fingerprints.nbytes + sum(sizes)
        return total

    def with_texts(
        self, texts: pa.Array, fingerprints: Fingerprints
    ) -> tuple[SeriesTable, _Codes]:
        """Return a table extended by these label strings, and their series numbers.

        Args:
            texts: distinct; assumed to be canonical, since they come from verified
                data.
        """
        known = len(self.texts)
        everything, numbers = _extend_dictionary(
            self.texts, texts.cast(pa.large_string())
        )
        if len(everything) == known:
            return self, numbers
        columns = dict(self._columns)
        for name, series, values in pairs_by_name(everything[known:]):
            column = columns.get(name, _NO_COLUMN)
            columns[name] = column.with_pairs(series + np.uint32(known), values)
        labels = self._labels if len(self._labels) <= LABELS_INHERITED_MAX else None
        fingerprints = np.append(self.fingerprints, fingerprints[numbers >= known])
        return SeriesTable(everything, fingerprints, columns, labels), numbers

    def with_lists(
        self, lists: Sequence[tuple[pa.Array, Fingerprints]]
    ) -> tuple[SeriesTable, list[_Codes]]:
        """Like `with_texts`, for one or more lists that may have strings in common."""
        texts = pa.concat_arrays([each.cast(pa.large_string()) for each, _ in lists])
        distinct = texts.dictionary_encode()
        codes = distinct.indices.to_numpy()
        fingerprints = np.zeros(len(distinct.dictionary), np.uint64)
        fingerprints[codes] = np.concatenate([each for _, each in lists])
        table, numbers = self.with_texts(distinct.dictionary, fingerprints)
        ends = np.cumsum([len(each) for each, _ in lists])
        return table, np.split(numbers[codes], ends[:-1])

    def only(self, wanted: SeriesMask) -> SeriesTable:
        """Return a table of some of the series, in their order but with new numbers."""
        texts = self.texts.filter(pa.array(wanted))
        return SeriesTable().with_texts(texts, self.fingerprints[wanted])[0]

    def labels(self, numbers: Sequence[int]) -> tuple[LabelSet, ...]:
        """Return the label sets; repeated calls usually return the same objects."""
        cached = self._labels
        found = list(map(cached.get, numbers))
        if all(found):
            return tuple(found)  # type: ignore[arg-type]
        texts = self.texts.take(pa.array(numbers, pa.int64())).to_pylist()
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

    def select(self, matchers: Conditions) -> SeriesMask:
        """Return a read-only mask, indexed by series number, of the matching series."""
        known = self._selected.get(tuple(matchers))
        if known is None:
            if len(self._selected) >= SELECTIONS_MAX:
                self._selected.clear()
            known = self._selected[tuple(matchers)] = self._selection(matchers)
            known.flags.writeable = False
        return known

    def _selection(self, matchers: Conditions) -> SeriesMask:
        every = np.ones(len(self.texts), dtype=np.bool_)
        return streams_matched(matchers, every, self._matched)

    def _matched(self, matcher: Matcher) -> SeriesMask:
        column = self._columns.get(matcher.name, _NO_COLUMN)
        matched: SeriesMask = column_matched(matcher, column.values)[column.codes]
        if len(column.series) == len(self.texts):
            return matched
        every = np.full(len(self.texts), matcher.matches(""))
        every[column.series] = matched
        return every

    def names(self, wanted: SeriesMask) -> list[str]:
        """Return the label names of the wanted series, sorted."""
        return sorted(
            name
            for name, column in self._columns.items()
            if (
                wanted if len(column.series) == len(wanted) else wanted[column.series]
            ).any()
        )

    def coded(self, name: str, numbers: npt.NDArray[np.int64]) -> LabelColumn:
        """Return one label's value for each given series; see `StreamList.coded`."""
        column = self._columns.get(name, _NO_COLUMN)
        if len(column.series) == len(self):
            codes = column.codes.take(numbers).astype(np.int64)
        elif len(column.series):
            codes = np.full(len(self), MISSING)
            codes[column.series] = column.codes
            codes = codes[numbers]
        else:
            codes = np.full(len(numbers), MISSING)
        return LabelColumn(codes, column.values).trimmed()


class SeriesSubset(StreamList):
    """Some series of a table.

    Args:
        numbers: ascending.
    """

    def __init__(self, table: SeriesTable, numbers: npt.NDArray[np.int64]) -> None:
        self._table = table
        self._numbers = numbers
        self._coded: dict[str, LabelColumn] = {}

    def __len__(self) -> int:
        return len(self._numbers)

    def __reduce__(self) -> tuple[object, ...]:
        return SeriesSubset, (self._table, self._numbers)

    @cached_property
    def names(self) -> Sequence[str]:
        wanted = np.zeros(len(self._table), np.bool_)
        wanted[self._numbers] = True
        return self._table.names(wanted)

    @cached_property
    def fingerprints(self) -> Fingerprints:
        return self._table.fingerprints.take(self._numbers)

    def coded(self, name: str) -> LabelColumn:
        if name not in self._coded:
            self._coded[name] = self._table.coded(name, self._numbers)
        return self._coded[name]

    def texts_at(self, positions: Positions) -> pa.LargeStringArray:
        return self._table.texts.take(self._numbers.take(positions))

    def labels_at(self, positions: Positions) -> Sequence[LabelSet]:
        return self._table.labels(self._numbers.take(positions).tolist())
