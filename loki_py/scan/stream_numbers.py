"""Stream numbers: equal label sets from different sources get the same number."""

import threading
from collections.abc import Sequence

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import StreamIndex
from loki_py.model.labels import LabelSet

_Ints = npt.NDArray[np.int64]


class StreamNumbers:
    """Assigns the numbers, starting at 0. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._number_of: dict[LabelSet, int] = {}
        self._tables: dict[int, tuple[Sequence[LabelSet], _Ints]] = {}

    def of(self, streams: Sequence[LabelSet], stream: StreamIndex) -> _Ints:
        """Return the number of `streams[i]` for each i in `stream`."""
        known = self._tables.get(id(streams))
        if known is None:
            known = (streams, np.full(len(streams), -1, dtype=np.int64))
            self._tables[id(streams)] = known
        table = known[1]
        numbers = table.take(stream)
        if numbers.min(initial=0) >= 0:
            return numbers
        new = np.bincount(stream[numbers < 0]).nonzero()[0]
        found, number_of = [streams[i] for i in new.tolist()], self._number_of
        with self._lock:
            table[new] = [number_of.setdefault(each, len(number_of)) for each in found]
        return table.take(stream)

    def streams(self) -> Sequence[LabelSet]:
        """Return the label sets by number."""
        return tuple(self._number_of)
