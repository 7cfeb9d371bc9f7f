"""Fields of lines as columns: what writers of packs promote, and readers ask for."""

from collections.abc import Mapping, Sequence
from typing import Protocol

import pyarrow as pa

from loki_py.model.batch import StreamIndex
from loki_py.model.labels import LabelSet


class LineParser(Protocol):
    """Finds fields as the parser stages of queries do."""

    def sampled(self, lines: Sequence[str]) -> Mapping[str, Sequence[str]]:
        """Return the values of every field in some lines."""
        ...

    def parsed(
        self, lines: "pa.LargeStringArray", names: Sequence[str]
    ) -> "tuple[pa.Array, dict[str, pa.Array]]":
        """Return which parser's fields each line has, and these fields of it.

        Doubtful lines are null in all columns.
        """
        ...


class FieldsAsked(Protocol):
    """The fields that a query needs if it needs nothing else of lines."""

    @property
    def parser(self) -> str:
        """The parser whose fields they are, as in `LineParser.parsed`."""
        ...

    def needed_of(
        self, streams: Sequence[LabelSet], stream: StreamIndex
    ) -> frozenset[str]:
        """Return the names of the fields that are needed of these streams."""
        ...
