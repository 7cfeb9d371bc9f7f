"""How a reader skips lines that cannot pass a query's first filters.

Stored lines are contiguous, so many of them are searched as one string, and
only lines with a hit become rows. `logql/stages/search.py` implements both protocols.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple, Protocol, TypeAlias

import pyarrow as pa

from loki_py.base.encoding.string_views import Views
from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.labels import LabelSet

SEARCHED_ROWS_MIN = 2_048
"""Fewer lines are not searched: filtering them one by one is as fast."""


Span: TypeAlias = tuple[int, Rows]
"""Adjacent lines in a buffer: the base position, and their n + 1 offsets from it."""


Terms: TypeAlias = tuple[bytes, int, int, bool]
"""The fields of `struct terms` in `base/kernels/search.c`."""


class Hits(NamedTuple):
    """The lines that may pass.

    Attributes:
        rows: ascending, numbered across all spans.
        views: their positions in the buffer.
        found: a string that each of them is known to contain, or "".
    """

    rows: Rows
    views: Views
    found: str


class Needle(Protocol):
    """Strings of which a line must contain one."""

    @property
    def terms(self) -> Terms: ...

    @property
    def found(self) -> str:
        """See `Hits`."""
        ...

    def note_hits(self, hits_count: int, rows_count: int) -> None:
        """Record a search's outcome; a needle that hits too often is not used again."""
        ...

    def hits_in(self, buffer: "pa.Buffer", spans: Sequence[Span]) -> Hits | None:
        """Return the lines that may pass; None if most do."""
        ...


class LineSearch(Protocol):
    """The strings that lines must contain; shared by the threads of a query."""

    def needle_for(
        self, streams: Sequence[LabelSet], metadata_names: Collection[str] | None
    ) -> Needle | None:
        """Return what to search for in such entries; None if it would not pay off.

        Args:
            metadata_names: of their structured metadata; None if not all are known.
        """
        ...

    def matching(self, batch: EntryBatch) -> EntryBatch:
        """Return the rows that may pass, and possibly others."""
        ...
