"""Label sets of many streams, with columns of their labels.

Most queries need one label's value for each stream. Building a dict per stream takes
ten times as long as building a column, and uses more memory.
"""

from abc import abstractmethod
from collections.abc import Collection, Iterator, Sequence
from functools import cached_property
from itertools import chain
from typing import Any, NamedTuple, overload

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher
from loki_py.model.value_matching import column_matched

LISTED_MIN = 10_000
"""With at least this many streams, ingesters return a `StreamList`, which provides
label columns without building a dict for each stream."""

SEARCHED_MIN = 256
"""With at least this many streams, a regex extracts a label from the label texts.

For fewer streams, building their dicts costs less than compiling the regex.
"""

MISSING = -1
"""The code of a label that a stream does not have."""


ITERATED_AT_ONCE = 4_096
"""How many `LabelSet` objects are created at a time to iterate over a list."""

type Positions = npt.NDArray[np.integer[Any]]
type Fingerprints = npt.NDArray[np.uint64]

_NO_VALUES = pa.array([], pa.large_string())


class LabelColumn(NamedTuple):
    """One label of many streams, dictionary-encoded.

    Attributes:
        codes: for each stream, the position of its value in `values`, or MISSING.
        values: the label's distinct values; some may be unused.
    """

    codes: npt.NDArray[np.int64]
    values: pa.LargeStringArray

    @property
    def used_values(self) -> pa.LargeStringArray:
        is_used = np.zeros(len(self.values) + 1, np.bool_)
        is_used[self.codes] = True
        return self.values.filter(pa.array(is_used[:-1]))

    def trimmed(self) -> LabelColumn:
        """Drop unused values if there are more values than streams."""
        if len(self.values) <= len(self.codes):
            return self
        used, codes = np.unique(
            np.append(np.int64(MISSING), self.codes), return_inverse=True
        )
        return LabelColumn(codes[1:] + MISSING, self.values.take(used[1:]))


class StreamList(Sequence[LabelSet]):
    """An immutable list of label sets that also provides each label as a column.

    A list may have a million streams. Its `LabelSet` objects may exist only on request,
    so ask for those of a result, and use the columns for everything else.
    """

    @property
    @abstractmethod
    def names(self) -> Collection[str]:
        """Every label name that occurs."""

    @property
    @abstractmethod
    def fingerprints(self) -> Fingerprints:
        """The `LabelSet.fingerprint` of each stream."""

    @abstractmethod
    def coded(self, name: str) -> LabelColumn:
        """Return one label's value for each stream, dictionary-encoded."""

    @abstractmethod
    def texts_at(self, positions: Positions) -> pa.LargeStringArray:
        """Return the canonical texts of some streams."""

    def labels_at(self, positions: Positions) -> Sequence[LabelSet]:
        """Return some label sets; much cheaper than indexing the list for each."""
        return tuple(map(LabelSet.of_text, self.texts_at(positions).to_pylist()))

    @overload
    def __getitem__(self, at: int) -> LabelSet: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[LabelSet]: ...
    def __getitem__(self, at: Any) -> LabelSet | Sequence[LabelSet]:
        """Return a label set, or several."""
        if isinstance(at, slice):
            return self.labels_at(np.arange(*at.indices(len(self))))
        return self.labels_at(np.array([range(len(self))[at]]))[0]

    def __iter__(self) -> Iterator[LabelSet]:
        for start in range(0, len(self), ITERATED_AT_ONCE):
            yield from self[start : start + ITERATED_AT_ONCE]

    def matched(self, matchers: Sequence[Matcher]) -> npt.NDArray[np.bool_]:
        """Return a mask of the streams that all matchers match."""
        found = np.ones(len(self), np.bool_)
        for matcher in matchers:
            codes, values = self.coded(matcher.name)
            hit = np.append(column_matched(matcher, values), matcher.matches(""))
            found &= hit[codes]
        return found

    def listed(self, name: str | None) -> list[str]:
        """Return the label names, or the values of one label; sorted."""
        if name is None:
            return sorted(self.names)
        return sorted(self.coded(name).used_values.to_pylist())

    def take(self, positions: Positions) -> StreamList:
        """Return a list of some streams, without copying their labels."""
        return _Taken(self, positions)

    @staticmethod
    def joined(lists: Sequence[StreamList]) -> StreamList:
        """Return the streams of all lists, one list after the other."""
        return lists[0] if len(lists) == 1 else _Joined(lists)

    @staticmethod
    def of(streams: Sequence[LabelSet], *, is_reused: bool = False) -> StreamList:
        """Return a snapshot of the label sets as a `StreamList`.

        Args:
            is_reused: whether later queries get the same `LabelSet` objects. Building
                label dicts then pays off, because each `LabelSet` caches its dict.
        """
        if isinstance(streams, StreamList):
            return streams
        searched_min = LISTED_MIN if is_reused else SEARCHED_MIN
        return _ListOfObjects(streams[:], is_searched=len(streams) >= searched_min)


def labels_at(streams: Sequence[LabelSet], positions: Positions) -> Sequence[LabelSet]:
    """Return some label sets of any list."""
    if isinstance(streams, StreamList):
        return streams.labels_at(positions)
    return tuple([streams[at] for at in positions.tolist()])


def texts_at(streams: Sequence[LabelSet], positions: Positions) -> pa.LargeStringArray:
    """Return the canonical texts of some label sets of any list."""
    if isinstance(streams, StreamList):
        return streams.texts_at(positions)
    return pa.array([streams[at].text for at in positions.tolist()], pa.large_string())


class _Taken(StreamList):
    def __init__(self, whole: StreamList, positions: Positions) -> None:
        self._whole, self._positions = whole, positions

    def __len__(self) -> int:
        return len(self._positions)

    @cached_property
    def names(self) -> Collection[str]:
        return [n for n in self._whole.names if (self.coded(n).codes != MISSING).any()]

    @property
    def fingerprints(self) -> Fingerprints:
        return self._whole.fingerprints[self._positions]

    def coded(self, name: str) -> LabelColumn:
        codes, values = self._whole.coded(name)
        return LabelColumn(codes[self._positions], values).trimmed()

    def texts_at(self, positions: Positions) -> pa.LargeStringArray:
        return self._whole.texts_at(self._positions[positions])


class _Joined(StreamList):
    def __init__(self, lists: Sequence[StreamList]) -> None:
        self._lists = lists
        self._starts = np.cumsum([0, *map(len, lists)])

    def __len__(self) -> int:
        return int(self._starts[-1])

    @property
    def names(self) -> Collection[str]:
        return {name for each in self._lists for name in each.names}

    @property
    def fingerprints(self) -> Fingerprints:
        parts = (each.fingerprints for each in self._lists)
        return np.concatenate([np.zeros(0, np.uint64), *parts])

    def coded(self, name: str) -> LabelColumn:
        columns = [each.coded(name) for each in self._lists]
        every = pa.concat_arrays([_NO_VALUES, *(each.values for each in columns)])
        encoded, codes, start = every.dictionary_encode(), [np.zeros(0, np.int64)], 0
        for own, values in columns:
            known = encoded.indices[start : start + len(values)].to_numpy()
            codes.append(np.append(known, np.int64(MISSING))[own])
            start += len(values)
        return LabelColumn(np.concatenate(codes), encoded.dictionary)

    def texts_at(self, positions: Positions) -> pa.LargeStringArray:
        owner = self._starts.searchsorted(positions, "right") - 1
        texts = [
            self._lists[at].texts_at(positions[owner == at] - self._starts[at])
            for at in np.unique(owner).tolist()
        ]
        places = owner.argsort(kind="stable").argsort()
        return pa.concat_arrays([_NO_VALUES, *texts]).take(places)


class _ListOfObjects(StreamList):
    """A `StreamList` of existing `LabelSet` objects; columns are built on first use."""

    def __init__(self, streams: Sequence[LabelSet], *, is_searched: bool) -> None:
        self._streams = streams
        self._is_searched = is_searched
        self._names: Collection[str] | None = None
        self._coded: dict[str, LabelColumn] = {}

    def __len__(self) -> int:
        return len(self._streams)

    @overload
    def __getitem__(self, at: int) -> LabelSet: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[LabelSet]: ...
    def __getitem__(self, at: Any) -> LabelSet | Sequence[LabelSet]:
        """Return a label set, or several."""
        found: LabelSet | Sequence[LabelSet] = self._streams[at]
        return found

    @property
    def names(self) -> Collection[str]:
        if self._names is None:
            pairs = chain.from_iterable([each.pairs for each in self._streams])
            self._names = dict(pairs).keys()
        return self._names

    @cached_property
    def fingerprints(self) -> Fingerprints:
        return np.array([each.fingerprint for each in self._streams], np.uint64)

    def texts_at(self, positions: Positions) -> pa.LargeStringArray:
        return texts_at(self._streams, positions)

    def labels_at(self, positions: Positions) -> Sequence[LabelSet]:
        return labels_at(self._streams, positions)

    def coded(self, name: str) -> LabelColumn:
        column = self._coded.get(name)
        if column is None:
            if self._is_searched and name.isidentifier():
                texts = pl.Series(
                    [each.text for each in self._streams], dtype=pl.String
                )
                column = _from_texts(self._streams, texts, name)
            elif name in self.names:
                column = _from_dicts(self._streams, name)
            else:  # a frequent case: parsers look up each field name as a stream label
                column = LabelColumn(np.full(len(self), MISSING), _NO_VALUES)
            # Two threads may race here, harmlessly: their columns are equal.
            self._coded[name] = column
        return column


class ListOfTexts(StreamList):
    """A `StreamList` of canonical texts; most queries need no object for each."""

    def __init__(self, texts: pa.LargeStringArray) -> None:
        self._texts = texts
        self._coded: dict[str, LabelColumn] = {}

    def __len__(self) -> int:
        return len(self._texts)

    @cached_property
    def _objects(self) -> StreamList:
        return StreamList.of(self[:])

    @property
    def names(self) -> Collection[str]:
        return self._objects.names

    @property
    def fingerprints(self) -> Fingerprints:
        return self._objects.fingerprints

    def texts_at(self, positions: Positions) -> pa.LargeStringArray:
        return self._texts.take(positions)

    def coded(self, name: str) -> LabelColumn:
        if not name.isidentifier():
            return self._objects.coded(name)
        if name not in self._coded:
            self._coded[name] = _from_texts(self, pl.Series(self._texts), name)
        return self._coded[name]


def _from_dicts(streams: Sequence[LabelSet], name: str) -> LabelColumn:
    values = [each.as_dict.get(name) for each in streams]
    distinct = [value for value in dict.fromkeys(values) if value is not None]
    code_of = {None: MISSING} | {value: i for i, value in enumerate(distinct)}
    codes = np.fromiter(map(code_of.__getitem__, values), np.int64, len(values))
    return LabelColumn(codes, pa.array(distinct, pa.large_string()))


def _from_texts(
    streams: Sequence[LabelSet], texts: pl.Series, name: str
) -> LabelColumn:
    # Quotes in values are escaped, so this matches a name and not part of a value.
    values = texts.str.extract(rf'(?:^\{{|", ){name}="([^"\\]*)"')
    escaped = texts.str.contains("\\", literal=True).arg_true()
    if len(escaped):
        rare = [s.as_dict.get(name) for s in labels_at(streams, escaped.to_numpy())]
        values = values.scatter(escaped, pl.Series(rare, dtype=pl.String))
    encoded = pc.dictionary_encode(
        values.to_arrow(compat_level=pl.CompatLevel.oldest())
    )
    codes = encoded.indices.fill_null(MISSING).to_numpy().astype(np.int64)
    return LabelColumn(codes, encoded.dictionary)
