"""Fields of lines that a pack has as columns too: which ones, and finding them.

Only what is cheap is kept: few distinct values, short numbers. Flushes choose and find
them; merges take over what the packs have. Pure.
"""

import json
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from loki_py.chunks.pack_format import ROW_GROUP_BYTES, columns_of_names
from loki_py.model.batch import EntryBatch, total_bytes_of
from loki_py.model.line_fields import LineParser

FIELDS_SHARE = 0.02
"""What promoted fields may take of a pack, about."""

FIELDS_MAX = 3
"""Finding one in all lines takes a tenth of the time that writing a pack takes."""

SAMPLE_ROWS = 300
"""Lines that are looked at to choose fields."""

COLUMN_BYTES = 250
"""What a column costs in each row group, whatever its values."""

SHAPE = ""
"""Stands among the fields of a batch for the column that names each line's parser."""

CODED_TYPE = pa.dictionary(pa.int32(), pa.string())
"""Fields as writers take them: few texts, and which of them each line has."""

_SHAPE_COLUMN = "shape"


def chosen_fields(lines: "pa.LargeStringArray", parser: LineParser) -> list[str]:
    """Return the names of fields that are worth a column, the cheapest first.

    Nobody asks for a field that is always the same.

    Args:
        lines: some neighbouring ones; others are taken to be like them.
    """
    size_bytes = min(total_bytes_of(lines), ROW_GROUP_BYTES)
    if not size_bytes:
        return []
    # Every nth line would be a poor sample of what repeats.
    rows = np.random.default_rng(0).permutation(len(lines))[:SAMPLE_ROWS]
    texts = lines.take(pa.array(np.sort(rows))).to_pylist()
    sample = "\n".join(texts).encode()
    packed_bytes = len(pa.compress(sample, codec="zstd", asbytes=True))
    column_bytes = COLUMN_BYTES * len(sample) / size_bytes
    left_bytes = packed_bytes * FIELDS_SHARE - column_bytes  # the column of shapes
    costs = sorted(
        (_packed_bytes_of(values) + column_bytes, name)
        for name, values in parser.sampled(texts).items()
        if 2 * len(values) > len(texts) and len(set(values)) > 1
    )
    found: list[str] = []
    for cost, name in costs[:FIELDS_MAX]:
        left_bytes -= cost
        if left_bytes < 0:
            break
        found.append(name)
    return found


def _packed_bytes_of(values: Sequence[str]) -> float:
    """Return what the values take at least, by their entropy."""
    counts = np.array(list(Counter(values).values()))
    return float((counts * np.log2(len(values) / counts)).sum()) / 8


@dataclass(slots=True)
class FieldFinder:
    """Gives batches the fields that get a column, the same to all, as `CODED_TYPE`.

    Attributes:
        names: the fields; None until lines have come to choose them by.
    """

    parser: LineParser
    names: Sequence[str] | None = None

    def added_to(self, batch: EntryBatch) -> EntryBatch:
        """Return the batch with the fields of its lines, if any are wanted."""
        if self.names is None:
            self.names = chosen_fields(batch.line, self.parser)
        if not self.names:
            return batch
        shape, fields = self.parser.parsed(batch.line, self.names)
        found = {**fields, SHAPE: shape}
        coded = {name: values.cast(CODED_TYPE) for name, values in found.items()}
        return replace(batch, fields=coded)

    def stored_in(self, stored: "StoredFields") -> frozenset[str] | None:
        """Return what a pack has of all fields; None where lines must be parsed."""
        wanted = frozenset((SHAPE, *(self.names or ())))
        return wanted if self.names and wanted <= stored.columns.keys() else None


def usual_fields(rows_with: Mapping[str, int], rows: int) -> list[str] | None:
    """Return the fields that most rows of some packs have columns for.

    None if there are none. Then lines must say which are worth it: the packs may be
    older than promoted fields.
    """
    usual = sorted(
        (-count, name)
        for name, count in rows_with.items()
        if name != SHAPE and 2 * count > rows
    )
    return [name for _, name in usual[:FIELDS_MAX]] or None


def field_columns(names: Iterable[str], others: Collection[str]) -> dict[str, str]:
    """Return the columns of fields, `SHAPE` included, beside others that there are."""
    shape_column = columns_of_names([_SHAPE_COLUMN], others)[_SHAPE_COLUMN]
    fields = [name for name in names if name != SHAPE]
    found = columns_of_names(fields, [*others, shape_column])
    return {**found, SHAPE: shape_column}


def encode_fields(
    columns: Mapping[str, str], shapes: Sequence[str], text_field: str
) -> str:
    """Return what the footer says of promoted fields; attributes of StoredFields."""
    named = {name: column for name, column in columns.items() if name != SHAPE}
    found = {"columns": named, "shapes": shapes, "text_field": text_field}
    return json.dumps(found) if named else ""


@dataclass(frozen=True, slots=True)
class StoredFields:
    """The promoted fields of a pack that is read.

    Attributes:
        columns: the column of each field, and of `SHAPE`; empty if there are none.
        shapes: by row group, the parser that all of its lines have, or "".
        text_field: the field that `tallies` found to be text in all lines, or "".
    """

    columns: Mapping[str, str]
    shapes: Sequence[str]
    text_field: str = ""

    @classmethod
    def of_text(cls, text: bytes, others: Collection[str]) -> "StoredFields":
        """Return what a footer says; nothing for an empty text.

        Args:
            others: the columns of metadata.
        """
        if not text:
            return cls({}, ())
        found = json.loads(text)
        shape_column = field_columns((), others)[SHAPE]
        columns = {**found["columns"], SHAPE: shape_column}
        return cls(columns, found["shapes"], found.get("text_field", ""))

    def hold(
        self, names: Collection[str], parser: str, row_groups: Iterable[int]
    ) -> bool:
        """Return whether they are all that the parser finds by these names."""
        if not self.shapes:
            return False
        return self.columns.keys() >= set(names) and all(
            self.shapes[number] == parser for number in row_groups
        )
