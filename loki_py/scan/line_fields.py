"""Fields of lines as columns: pack writers promote them, and queries request them."""

from collections.abc import Collection, Mapping, Sequence
from typing import Protocol

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.model.batch import StreamIndex
from loki_py.model.labels import LabelSet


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

    def needed_of(
        self, streams: Sequence[LabelSet], stream: StreamIndex
    ) -> frozenset[str]:
        """Return the names of the fields needed for these streams."""
        ...
