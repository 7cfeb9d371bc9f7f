"""How a reader leaves out lines that cannot pass a query's first filters.

Stored lines lie one after the other, so many of them are searched as one string, and
only lines with a hit become rows. `logql/stages/search.py` implements both protocols.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple, Protocol, TypeAlias

import pyarrow as pa

from loki_py.base.encoding.string_views import Views
from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.labels import LabelSet

SEARCHED_ROWS_MIN = 2_048
"""Fewer lines are not searched: to filter them one by one is as fast."""


Span: TypeAlias = tuple[int, Rows]
"""Adjoining lines in a buffer: where offset 0 lies, and their offsets with the end."""


Terms: TypeAlias = tuple[bytes, int, int, bool]
"""The fields of `struct terms` in `base/kernels/search.c`."""


class Hits(NamedTuple):
    """The lines that may pass.

    Attributes:
        rows: ascending, counted through all spans.
        views: where they lie in the buffer.
        found: what each of them is sure to contain, or "".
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
        """Take the outcome of a search; a common needle is not used again."""
        ...

    def hits_in(self, buffer: "pa.Buffer", spans: Sequence[Span]) -> Hits | None:
        """Return the lines that may pass; None if most do."""
        ...


class LineSearch(Protocol):
    """The texts that lines must contain; shared by the threads of a query."""

    def needle_for(
        self, streams: Sequence[LabelSet], metadata_names: Collection[str] | None
    ) -> Needle | None:
        """Return what to search for in such entries; None if nothing is worth it.

        Args:
            metadata_names: of their structured metadata; None if not all are known.
        """
        ...

    def matching(self, batch: EntryBatch) -> EntryBatch:
        """Return the rows that may pass, or more."""
        ...
