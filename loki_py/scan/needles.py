"""Needles: what every entry must contain that passes a query's filters."""

from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from loki_py.model.batch import EntryBatch, Rows


class LabelNeedle(NamedTuple):
    """A label with this value, from the entry's stream or its structured metadata.

    Attributes:
        parsed: whether a parser may also have found it in the line.
    """

    name: str
    value: str
    parsed: bool = False


class RowFilter(Protocol):
    """The filters of a query that need no line."""

    @property
    def metadata(self) -> frozenset[str]:
        """The metadata names that they read."""
        ...

    def matching(self, batch: EntryBatch) -> Rows:
        """Return the rows that pass, ascending; thread-safe."""
        ...


@dataclass(frozen=True, slots=True)
class Needles:
    """Conditions by which a reader may skip entries; it is free to ignore them.

    Attributes:
        lines: sets of strings; a line contains one of each set, ignoring case.
        labels: sets of labels; an entry has one of each set.
    """

    lines: tuple[tuple[str, ...], ...] = ()
    labels: tuple[tuple[LabelNeedle, ...], ...] = ()
    row_filter: RowFilter | None = field(default=None, compare=False)
