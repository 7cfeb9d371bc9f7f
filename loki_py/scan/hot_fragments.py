"""Fragments of block files, as a plan needs them to use the packs of their flush."""

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from loki_py.model.batch import StreamIndex
from loki_py.scan.fragments import Fragment


@dataclass(frozen=True, slots=True, eq=False)
class FlushScan:
    """What a scan has selected of one flush in the hot tier.

    Attributes:
        copies: the paths of the local copies of its packs, by their keys. The files may
            be missing.
        span: the half-open time range of the scan.
        run_streams: `HotFragment.run_streams` of each fragment that was selected.
    """

    copies: Mapping[str, str]
    span: tuple[int, int]
    run_streams: list[StreamIndex]

    def is_whole(self, fragments: Sequence[HotFragment]) -> bool:
        """Return whether some fragments have all selected runs of their streams.

        In a cluster, a plan may get only some streams, or only some of the fragments.
        """
        given = np.concatenate([each.run_streams for each in fragments])
        every = np.concatenate(self.run_streams)
        return len(given) == len(every) or len(given) == np.isin(every, given).sum()


class HotFragment(Fragment):
    """Some runs of a block file."""

    __slots__ = ()

    @property
    @abstractmethod
    def flush(self) -> FlushScan | None:
        """None unless it is flushed, and has all rows of its runs in the scan."""

    @property
    @abstractmethod
    def run_streams(self) -> StreamIndex:
        """The stream of each run, even of one that is outside the time range."""
