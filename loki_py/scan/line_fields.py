"""Fields of lines as columns: pack writers promote them, and queries request them."""

from collections.abc import Collection, Mapping, Sequence
from typing import Protocol, TypeAlias

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.model.batch import StreamIndex
from loki_py.model.labels import LabelSet

FieldPath: TypeAlias = tuple[str, ...]
"""The keys by which an expression names a field: `| json a="b.c"`, `| logfmt a="b"`."""


class ParsedLines(Protocol):
    """All fields that a parser stage finds in some lines."""

    @property
    def parser(self) -> str:
        """The stage: `json` or `logfmt`."""
        ...

    @property
    def counts(self) -> Mapping[str, int]:
        """The number of lines that have each field, by field name."""
        ...

    @property
    def failed(self) -> npt.NDArray[np.bool_]:
        """A mask of the lines with a parse error; queries must read these in full."""
        ...

    @property
    def foreign(self) -> frozenset[str] | None:
        """The field names that `logfmt` finds if `parser` is `json`, and vice versa.

        Lines in `failed` are ignored. None if the names are unknown.
        """
        ...

    def column(self, name: str) -> "pa.LargeStringArray":
        """Return one field's value for each line; null if the line lacks the field."""
        ...

    def path_of(self, name: str) -> FieldPath | None:
        """Return the path of a field in the first line that has it; None if unknown."""
        ...

    def differing(self, paths: Mapping[str, FieldPath]) -> npt.NDArray[np.bool_]:
        """Mark the lines in which an expression fails, or gives another value."""
        ...

    def abridged(self) -> "pa.LargeStringArray | None":
        """Return the lines, with those in another format cut to their first character.

        The parser gives the same result for them. None if it rejects no format.
        """
        ...


class LineParser(Protocol):
    """Finds fields as the parser stages of queries do."""

    def __call__(self, lines: "pa.LargeStringArray", /) -> ParsedLines | None:
        """Parse the lines with the stage that suits most of them; None if it fails."""
        ...


class WantedFields(Protocol):
    """The fields that a query needs, if it does not need the lines themselves."""

    @property
    def parsers(self) -> Collection[str]:
        """The parser stages whose fields are acceptable, as in `ParsedLines`."""
        ...

    @property
    def runs_both(self) -> bool:
        """Whether the query runs both `json` and `logfmt`.

        If so, the fields promoted by one parser can be used only if the second parser
        finds none of the needed fields.
        """
        ...

    @property
    def paths(self) -> Mapping[str, FieldPath] | None:
        """The path for each name if the parser has expressions; otherwise None."""
        ...

    def needed_of(
        self, streams: Sequence[LabelSet], stream: StreamIndex
    ) -> frozenset[str]:
        """Return the names of the fields needed for these streams."""
        ...
