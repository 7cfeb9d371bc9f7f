"""Fields of lines as columns: what pack writers promote, and queries ask for."""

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
        """By the name of each field, how many lines have it."""
        ...

    @property
    def failed(self) -> npt.NDArray[np.bool_]:
        """The lines whose result depends on more than their fields."""
        ...

    @property
    def foreign(self) -> frozenset[str] | None:
        """The names that the other stage finds in the remaining lines, if known."""
        ...

    def column(self, name: str) -> "pa.LargeStringArray":
        """Return a field of all lines, null where it is missing."""
        ...


class LineParser(Protocol):
    """Finds fields as the parser stages of queries do."""

    def __call__(self, lines: "pa.LargeStringArray", /) -> ParsedLines | None:
        """Parse the lines with the stage that suits most of them; None if it fails."""
        ...


class WantedFields(Protocol):
    """The fields that a query needs if it needs nothing else of lines."""

    @property
    def parsers(self) -> Collection[str]:
        """The stages whose fields will do, as in `ParsedLines`."""
        ...

    @property
    def runs_both(self) -> bool:
        """Whether the query runs both stages; the other must then find none of them."""
        ...

    def needed_of(
        self, streams: Sequence[LabelSet], stream: StreamIndex
    ) -> frozenset[str]:
        """Return the names of the fields that are needed of these streams."""
        ...
