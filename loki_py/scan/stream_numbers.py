"""Stream numbers: equal label sets from different sources get the same number."""

from collections.abc import Iterable, Sequence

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
        lists: dict[int, tuple[Sequence[LabelSet], npt.NDArray[np.bool_]]] = {}
        for streams, positions in wanted:
            if id(streams) not in lists:
                lists[id(streams)] = streams, np.zeros(len(streams), np.bool_)
            lists[id(streams)][1][positions] = True
        self._used = [(streams, mask.nonzero()[0]) for streams, mask in lists.values()]
        ends = np.cumsum([0, *(len(positions) for _, positions in self._used)])
        self._numbers, self.count = np.arange(ends[-1]), int(ends[-1])
        if np.count_nonzero(np.diff(ends)) > 1:
            texts = pa.chunked_array([texts_at(*each) for each in self._used])
            distinct = texts.dictionary_encode().combine_chunks()
            self._numbers = distinct.indices.to_numpy().astype(np.int64)
            self.count = len(distinct.dictionary)
        self._tables = {
            key: np.full(len(m), UNNUMBERED) for key, (_, m) in lists.items()
        }
        for (streams, positions), start in zip(self._used, ends, strict=False):
            own = self._numbers[start : start + len(positions)]
            self._tables[id(streams)][positions] = own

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
