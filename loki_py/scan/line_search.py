"""How a reader skips lines that cannot pass a query's first filters.

Stored lines are contiguous, so many of them are searched as one string, and
only lines with a hit become rows. `logql/stages/search.py` implements both protocols.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple, Protocol

import pyarrow as pa

from loki_py.base.encoding.string_views import Views
from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.labels import LabelSet

SEARCHED_ROWS_MIN = 2_048
"""The minimum number of lines for a search; fewer lines are filtered one by one just as
fast."""


type Span = tuple[int, Rows]
"""Adjacent lines in a buffer: the base position, and their n + 1 offsets from it."""


type Terms = tuple[bytes, int, int, bool]
"""What the search kernel looks for: the strings (each after a size byte), their total
size, the bit that ignores case, and whether lines with escapes are hits too. See
`struct terms` in `base/kernels/search.c`."""

EVERY_LINE: Terms = (b"", 0, 0, False)


class Hits(NamedTuple):
    """The lines that a search found, which may pass the query's filters.

    Attributes:
        rows: ascending, numbered across all spans.
        views: their positions in the buffer.
        found: a string that each of them is known to contain, or "".
    """

    rows: Rows
    views: Views
    found: str


class Needle(Protocol):
    """A set of strings; a line must contain at least one of them."""

    @property
    def terms(self) -> Terms: ...

    @property
    def found(self) -> str:
        """A string that every line with a hit is known to contain; may be empty."""
        ...

    def note_hits(self, hits_count: int, rows_count: int) -> None:
        """Record a search's outcome; a needle that hits too often is not used again."""
        ...

    def hits_in(self, buffer: pa.Buffer, spans: Sequence[Span]) -> Hits | None:
        """Return the lines that may pass the filters; None if most lines may pass."""
        ...


class LineSearch(Protocol):
    """The strings that lines must contain; shared by the threads of a query."""

    def needle_for(
        self, streams: Sequence[LabelSet], metadata_names: Collection[str] | None
    ) -> Needle | None:
        """Return what to search for in these streams; None if a search would not pay.

        Args:
            metadata_names: the names in the entries' structured metadata; None if not
                all names are known.
        """
        ...

    def matching(self, batch: EntryBatch) -> EntryBatch:
        """Return a superset of the rows that pass the query's filters."""
        ...
