"""Prefilters: what every entry must contain to pass a query's filters.

A prefilter is the only form in which the layers below the query engine see a query's
filters. Bloom filters, the search in stored lines and other processes all derive what
they need from it.
"""

from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from loki_py.model.batch import EntryBatch, Rows

SEARCHED_STRINGS_MAX, SEARCHED_BYTES_MIN = 3, 3
"""The maximum number of alternative strings in a search, and their minimum length.
Beyond these limits, the search costs as much as running the filter."""


class LineNeedle(NamedTuple):
    """A set of strings; a line must contain at least one of them, ignoring case.

    Attributes:
        is_exact: whether it is a single string that must match case-sensitively.
    """

    strings: tuple[str, ...]
    is_exact: bool = False

    @property
    def is_worth_searching(self) -> bool:
        return self.is_exact or (
            len(self.strings) <= SEARCHED_STRINGS_MAX
            and min(len(each.encode()) for each in self.strings) >= SEARCHED_BYTES_MIN
        )


class LabelNeedle(NamedTuple):
    """A label value that an entry must have in its stream or structured metadata.

    Attributes:
        parsed: whether the label may also come from parsing the line.
    """

    name: str
    value: str
    parsed: bool = False


class RowFilter(Protocol):
    """The filters of a query that do not read the line."""

    @property
    def metadata(self) -> frozenset[str]:
        """The metadata names that the filters read."""
        ...

    def matching(self, batch: EntryBatch) -> Rows:
        """Return the rows that pass, ascending; thread-safe."""
        ...


@dataclass(frozen=True, slots=True)
class Prefilter:
    """Conditions that let a reader skip entries; a reader may also ignore them.

    Attributes:
        lines: a stored line must match every one of these needles.
        labels: sets of labels; an entry must have one label of each set.
        parsed: (name, value) pairs that an entry must have after parsing. If the name
            is not a stream label or in the entry's metadata, the line must contain the
            value or an escape sequence.
        level_filter: the part of `row_filter` that rollups can decide.
    """

    lines: tuple[LineNeedle, ...] = ()
    labels: tuple[tuple[LabelNeedle, ...], ...] = ()
    parsed: tuple[tuple[str, str], ...] = ()
    row_filter: RowFilter | None = field(default=None, compare=False)
    level_filter: RowFilter | None = field(default=None, compare=False)

    @classmethod
    def of_literals(cls, *literals: str) -> Prefilter:
        return cls(tuple(LineNeedle((each,), is_exact=True) for each in literals))

    @property
    def literals(self) -> tuple[str, ...]:
        """The strings that a line must contain verbatim."""
        return tuple(each.strings[0] for each in self.lines if each.is_exact)

    @property
    def is_searchable(self) -> bool:
        """Whether a search in stored lines may pay off."""
        return bool(self.parsed) or any(each.is_worth_searching for each in self.lines)
