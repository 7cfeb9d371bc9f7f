"""Stream numbers: equal label sets from different sources get the same number."""

from collections.abc import Iterable, Sequence
from itertools import starmap

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.model.labels import LabelSet
from loki_py.model.stream_list import Positions, StreamList, texts_at

UNNUMBERED = -1

_Ints = npt.NDArray[np.int64]


class StreamNumbers:
    """Numbers some streams of several lists, from 0 on; it never changes.

    Args:
        wanted: pairs of a list and positions in it. Lists and positions may repeat.

    Attributes:
        count: how many numbers there are.
    """

    def __init__(self, wanted: Iterable[tuple[Sequence[LabelSet], Positions]]) -> None:
        # Both are keyed by the id of a list, because a list cannot be hashed.
        lists: dict[int, Sequence[LabelSet]] = {}
        is_used: dict[int, npt.NDArray[np.bool_]] = {}
        for streams, positions in wanted:
            if id(streams) not in lists:
                lists[id(streams)] = streams
                is_used[id(streams)] = np.zeros(len(streams), np.bool_)
            is_used[id(streams)][positions] = True
        self._used = [(lists[key], is_used[key].nonzero()[0]) for key in lists]
        counts = [len(positions) for _, positions in self._used]
        self.count = sum(counts)
        self._numbers = np.arange(self.count)
        if np.count_nonzero(counts) > 1:  # within one list, label sets are distinct
            texts = pa.chunked_array([*starmap(texts_at, self._used)])
            distinct = texts.dictionary_encode().combine_chunks()
            self._numbers = distinct.indices.to_numpy().astype(np.int64)
            self.count = len(distinct.dictionary)
        self._tables: dict[int, _Ints] = {}
        start = 0
        for streams, positions in self._used:
            table = self._tables[id(streams)] = np.full(len(streams), UNNUMBERED)
            table[positions] = self._numbers[start : start + len(positions)]
            start += len(positions)

    def of(self, streams: Sequence[LabelSet], stream: Positions) -> _Ints:
        """Return the number of `streams[i]` for each i in `stream`.

        The list must be one of `wanted`. Positions that were not get UNNUMBERED.
        """
        numbers: _Ints = self._tables[id(streams)].take(stream)
        return numbers

    def streams(self) -> StreamList:
        """Return the label sets by number."""
        parts = [StreamList.of(streams).take(used) for streams, used in self._used]
        position = np.zeros(self.count, np.int64)
        position[self._numbers] = np.arange(len(self._numbers))
        return StreamList.joined(parts).take(position)


def distinct_streams(lists: Sequence[Sequence[LabelSet]]) -> StreamList:
    """Return each label set of some lists once; those of one list must be distinct."""
    if len(lists := [each for each in lists if len(each)]) == 1:
        return StreamList.of(lists[0])
    return StreamNumbers((each, np.arange(len(each))) for each in lists).streams()
