"""How a reader lets a query decide rows by their shapes, without their lines.

`logql/shapes/query.py` implements the protocol. Rows are ascending positions in
`Shapes`.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple, Protocol

import pyarrow as pa

from loki_py.model.batch import Rows, StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.shapes.texts import Shapes


class Decided(NamedTuple):
    """What shapes show of some rows. A row that is in neither list fails a line filter.

    Attributes:
        rows, fields: the rows that pass the line filters, and what the
            query's parsers find in them; see `EntryBatch.fields`.
        unknown: the rows whose lines must be read.
    """

    rows: Rows
    fields: Mapping[str, pa.Array]
    unknown: Rows


class ShapeQuery(Protocol):
    """The stages of a scan. Methods are thread-safe, and raise LokiError."""

    @property
    def replaces_lines(self) -> bool:
        """Whether the query can evaluate the rows of `decided` without their lines."""
        ...

    @property
    def takes_seconds(self) -> bool:
        """Whether the result is the same with times that are rounded up to seconds."""
        ...

    @property
    def is_ordered(self) -> bool:
        """Whether the result depends on the order of rows with equal timestamps."""
        ...

    @property
    def searches(self) -> bool:
        """Whether shapes can decide a line filter."""
        ...

    def parses(self, *, replaces_lines: bool) -> bool:
        """Return whether `decided`, or else `candidates`, can do more than search."""
        ...

    def decided(
        self, shapes: Shapes, streams: Sequence[LabelSet], stream: StreamIndex
    ) -> Decided:
        """Run the stages that read lines; `stream` is that of each row."""
        ...

    def candidates(
        self,
        shapes: Shapes,
        streams: Sequence[LabelSet],
        stream: StreamIndex,
        metadata_names: Collection[str] | None,
    ) -> Rows:
        """Return the rows that may pass the filters.

        Args:
            metadata_names: the names in the rows' structured metadata; None if not all
                labels of the rows are known.
        """
        ...
