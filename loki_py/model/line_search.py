"""How a reader leaves out lines that cannot pass a query's first filters.

Stored lines lie one behind the other, so many of them are searched as one text, and
only lines with a hit become rows. `logql/stages/search.py` implements both protocols.
"""

from collections.abc import Collection, Sequence
from typing import Protocol

from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.labels import LabelSet
from loki_py.model.words import Bytes

SEARCHED_ROWS_MIN = 2_048
"""Fewer lines are not searched: to filter them one by one is as fast."""


class SoughtText(Protocol):
    @property
    def found(self) -> str:
        """What each line of `rows_at` is sure to contain, or ""."""
        ...

    def rows_at(self, offsets: Rows, places: Rows) -> Rows:
        """Return the lines with hits at these positions, each once."""
        ...

    def places_in(self, data: Bytes, spans: Sequence[slice], rows: int) -> Rows | None:
        """Return ascending positions in `data`; None if most lines would have one.

        Each line that may pass has one of them or more.

        Args:
            spans: where the lines lie, ascending.
            rows: how many lines that is.
        """
        ...


class LineSearch(Protocol):
    """The texts that lines must contain; shared by the threads of a query."""

    def sought_in(
        self, streams: Sequence[LabelSet], metadata_names: Collection[str] | None
    ) -> SoughtText | None:
        """Return what to search for in such entries; None if nothing is worth it.

        Args:
            metadata_names: of their structured metadata; None if not all are known.
        """
        ...

    def matching(self, batch: EntryBatch) -> EntryBatch:
        """Return the rows that may pass, or more."""
        ...
