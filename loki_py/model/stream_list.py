"""Label sets of many streams, with columns of their labels.

Most queries need one label of all streams. To make a dict of each costs ten times as
much as a column, and memory.
"""

from abc import abstractmethod
from collections.abc import Sequence
from typing import Any, TypeAlias, overload

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.model.labels import LabelSet

LISTED_MIN = 10_000
"""Columns pay off for at least this many streams."""

SEARCHED_MIN = 256
"""For fewer streams, their dicts cost less than compiling a search of their texts."""

MISSING = -1
"""The code of a label that a stream does not have."""

Coded: TypeAlias = tuple[npt.NDArray[np.int64], pa.Array]
"""By stream, the position of a label's value or MISSING; and the distinct values."""


class StreamList(Sequence[LabelSet]):
    """Label sets that never change, of which each label is a column too."""

    @property
    @abstractmethod
    def names(self) -> Sequence[str]:
        """Every label name that occurs."""

    @abstractmethod
    def coded(self, name: str) -> Coded:
        """Return a label of all streams."""


class HeldStreams(StreamList):
    """Label sets that are objects already; a column is made when it is asked for."""

    def __init__(self, streams: Sequence[LabelSet]) -> None:
        self._streams = streams
        self._names: Sequence[str] | None = None
        self._coded: dict[str, Coded] = {}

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
    def names(self) -> Sequence[str]:
        if self._names is None:
            found = (name for labels in self._streams for name, _ in labels.pairs)
            self._names = list(dict.fromkeys(found))
        return self._names

    def coded(self, name: str) -> Coded:
        found = self._coded.get(name)
        if found is None:
            # Two threads may both come here; what they find is equal.
            found = self._coded[name] = _coded(self._streams, name)
        return found


def _coded(streams: Sequence[LabelSet], name: str) -> Coded:
    if len(streams) >= SEARCHED_MIN and name.isidentifier():
        column = _searched(streams, name)
    else:
        values = [each.as_dict.get(name) for each in streams]
        column = pa.array(values, pa.large_string())
    encoded = pc.dictionary_encode(column)
    codes = encoded.indices.fill_null(MISSING).to_numpy().astype(np.int64)
    return codes, encoded.dictionary


def _searched(streams: Sequence[LabelSet], name: str) -> pa.Array:
    texts = pl.Series([labels.text for labels in streams], dtype=pl.String)
    # No value has a plain quote, so this is a name and not a part of a value.
    values = texts.str.extract(rf'(?:^\{{|", ){name}="([^"\\]*)"')
    escaped = texts.str.contains("\\", literal=True).arg_true()
    if len(escaped):
        rare = [streams[i].as_dict.get(name) for i in escaped.to_list()]
        values = values.scatter(escaped, pl.Series(rare, dtype=pl.String))
    return values.to_arrow(compat_level=pl.CompatLevel.oldest())
