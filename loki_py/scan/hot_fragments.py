"""Fragments of block files, as a plan needs them to use the packs of their flush."""

from abc import abstractmethod
from typing import NamedTuple

from loki_py.model.batch import Rows
from loki_py.model.runs import StreamRuns
from loki_py.scan.fragments import Fragment


class FlushedFile(NamedTuple):
    """A block file in the hot tier.

    Attributes:
        sidecars: a path for each pack of its flush; see `chunks.pack.sidecar`.
        number: its position among the files of the flush.
    """

    tenant: str
    sidecars: tuple[str, ...]
    number: int


class HotFragment(Fragment):
    """Some runs of a block file."""

    __slots__ = ()

    @property
    @abstractmethod
    def flushed(self) -> FlushedFile | None:
        """None unless it is flushed, and has all rows of its runs in `scan_span`."""

    @property
    @abstractmethod
    def scan_span(self) -> tuple[int, int]:
        """The half-open time range of the scan."""

    @property
    @abstractmethod
    def whole_runs(self) -> tuple[Rows, StreamRuns]:
        """The ascending numbers of the runs in their file, and their own bounds."""

    @abstractmethod
    def picked(self, run: Rows, first: Rows, rows: Rows, *, in_time: bool) -> Fragment:
        """Return ascending ranges of rows, which are read in that order.

        Args:
            run, first: each range's position in `whole_runs`, and its row in the block.
            in_time: whether to leave out the rows outside `scan_span`.
        """
