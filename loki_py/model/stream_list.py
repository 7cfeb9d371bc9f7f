"""Label sets of many streams, with columns of their labels.

Most queries need one label's value for each stream. Building a dict per stream takes
ten times as long as building a column, and uses more memory.
"""

from abc import abstractmethod
from collections.abc import Collection, Sequence
from itertools import chain
from typing import Any, NamedTuple, overload

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.model.labels import LabelSet

LISTED_MIN = 10_000
"""With at least this many streams, the index and ingesters return a `StreamList`, which
provides label columns without building a dict for each stream."""

SEARCHED_MIN = 256
"""With at least this many streams, a regex extracts a label from the label texts.

For fewer streams, building their dicts costs less than compiling the regex.
"""

MISSING = -1
"""The code of a label that a stream does not have."""


_NO_VALUES = pa.array([], pa.large_string())


class LabelColumn(NamedTuple):
    """One label of many streams, dictionary-encoded.

    Attributes:
        codes: for each stream, the position of its value in `values`, or MISSING.
        values: the label's distinct values; some may be unused.
    """

    codes: npt.NDArray[np.int64]
    values: "pa.LargeStringArray"


class StreamList(Sequence[LabelSet]):
    """An immutable list of label sets that also provides each label as a column."""

    @property
    @abstractmethod
    def names(self) -> Collection[str]:
        """Every label name that occurs."""

    @abstractmethod
    def coded(self, name: str) -> LabelColumn:
        """Return one label's value for each stream, dictionary-encoded."""

    @staticmethod
    def of(streams: Sequence[LabelSet], *, is_reused: bool = False) -> "StreamList":
        """Return a snapshot of the label sets as a `StreamList`.

        Args:
            is_reused: whether later queries get the same `LabelSet` objects. Building
                label dicts then pays off, because each `LabelSet` caches its dict.
        """
        if isinstance(streams, StreamList):
            return streams
        searched_min = LISTED_MIN if is_reused else SEARCHED_MIN
        return _ListOfObjects(streams[:], is_searched=len(streams) >= searched_min)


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

    def coded(self, name: str) -> LabelColumn:
        column = self._coded.get(name)
        if column is None:
            if self._is_searched and name.isidentifier():
                column = _from_texts(self._streams, name)
            elif name in self.names:
                column = _from_dicts(self._streams, name)
            else:  # a frequent case: parsers look up each field name as a stream label
                column = LabelColumn(np.full(len(self), MISSING), _NO_VALUES)
            # Two threads may race here, harmlessly: their columns are equal.
            self._coded[name] = column
        return column


def _from_dicts(streams: Sequence[LabelSet], name: str) -> LabelColumn:
    values = [each.as_dict.get(name) for each in streams]
    distinct = [value for value in dict.fromkeys(values) if value is not None]
    code_of = {None: MISSING} | {value: i for i, value in enumerate(distinct)}
    codes = np.fromiter(map(code_of.__getitem__, values), np.int64, len(values))
    return LabelColumn(codes, pa.array(distinct, pa.large_string()))


def _from_texts(streams: Sequence[LabelSet], name: str) -> LabelColumn:
    texts = pl.Series([labels.text for labels in streams], dtype=pl.String)
    # Quotes in values are escaped, so this matches a name and not part of a value.
    values = texts.str.extract(rf'(?:^\{{|", ){name}="([^"\\]*)"')
    escaped = texts.str.contains("\\", literal=True).arg_true()
    if len(escaped):
        rare = [streams[i].as_dict.get(name) for i in escaped.to_list()]
        values = values.scatter(escaped, pl.Series(rare, dtype=pl.String))
    encoded = pc.dictionary_encode(
        values.to_arrow(compat_level=pl.CompatLevel.oldest())
    )
    codes = encoded.indices.fill_null(MISSING).to_numpy().astype(np.int64)
    return LabelColumn(codes, encoded.dictionary)
