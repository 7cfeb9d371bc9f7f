"""Promoted fields: the fields of a service's lines that a pack also stores as columns.

Only fields that are cheap to store are chosen: those with few distinct values. Lines
that the parser rejects are copied into an extra column, so that a query can still use
the promoted fields for all other lines. Pure.
"""

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.base.encoding import string_views as views
from loki_py.chunks.pack.schema import FIELD_COLUMNS, SERVICE, UNPARSED
from loki_py.model.batch import EntryBatch, bytes_of, total_bytes_of, value_bytes_of
from loki_py.scan.line_fields import LineParser, ParsedLines

FIELDS_SHARE = 0.05
"""The size limit of all promoted fields, as a share of the lines' compressed size.

The size of a field is estimated from the entropy of its values.
"""

UNPARSED_SHARE = 0.1
"""The maximum share of unparsable line bytes in a row group with promoted fields.

Unparsable lines have to be stored twice.
"""

LINES_SHARE_MIN = 0.2
"""A field is promoted only if at least this share of the lines has it."""

ROWS_MIN = 64
"""The minimum number of lines from which the fields to promote are chosen."""

NAMES_MAX = 256
"""The maximum number of a service's field names to consider, or list in the footer."""

_SAMPLE_BYTES = 64 << 10


@dataclass(slots=True)
class _Layout:
    """The fields chosen for a service.

    Attributes:
        seen: the field names that `parser` finds; None if there are too many.
        foreign: the field names that `logfmt` finds if `parser` is `json`, and vice
            versa; None if they are unknown or too many.
    """

    number: int
    parser: str
    fields: Sequence[str]
    seen: frozenset[str] | None = frozenset()
    foreign: frozenset[str] | None = frozenset()


class FieldPromoter:
    """Chooses and extracts the promoted fields of one pack, row group by row group.

    Args:
        parser: None to promote nothing.
    """

    def __init__(self, parser: LineParser | None) -> None:
        self._parser = parser
        self._layouts: dict[tuple[str, str], _Layout] = {}
        self._row_groups: list[int | None] = []

    def columns_of(self, parts: Sequence[EntryBatch]) -> dict[str, "pa.Array"]:
        """Return the next row group's promoted columns, keyed by column name."""
        self._row_groups.append(None)
        if self._parser is None:
            return {}
        lines = views.joined([part.line for part in parts])
        parsed = self._parser(lines)
        if parsed is None:
            return {}
        failed_bytes = value_bytes_of(lines)[parsed.failed].sum()
        if failed_bytes > UNPARSED_SHARE * total_bytes_of(lines):
            return {}
        key = parts[0].streams[parts[0].stream[0]].get(SERVICE), parsed.parser
        if key not in self._layouts:
            if not (fields := _chosen_fields(lines, parsed)):
                return {}
            self._layouts[key] = _Layout(len(self._layouts), parsed.parser, fields)
        layout = self._layouts[key]
        self._row_groups[-1] = layout.number
        layout.seen = _union(layout.seen, parsed.counts)
        layout.foreign = _union(layout.foreign, parsed.foreign)
        columns = dict(
            zip(FIELD_COLUMNS, map(parsed.column, layout.fields), strict=False)
        )
        rows = pa.array(np.arange(len(lines)), mask=~parsed.failed)
        return columns | {UNPARSED: lines.take(rows)}

    def encode(self) -> str:
        """Return the JSON footer property that readers parse into `PromotedColumns`."""
        layouts = [
            {
                "parser": each.parser,
                "fields": each.fields,
                "others": _listed(each.seen and each.seen.difference(each.fields)),
                "foreign": _listed(each.foreign),
            }
            for each in self._layouts.values()
        ]
        return json.dumps({"layouts": layouts, "row_groups": self._row_groups})


def _listed(names: frozenset[str] | None) -> list[str] | None:
    return None if names is None else sorted(names)


def _union(
    names: frozenset[str] | None, more: Iterable[str] | None
) -> frozenset[str] | None:
    """Return the union; None if either input is None or it exceeds NAMES_MAX."""
    if names is None or more is None:
        return None
    names = names.union(more)
    return names if len(names) <= NAMES_MAX else None


def _chosen_fields(lines: "pa.LargeStringArray", parsed: ParsedLines) -> list[str]:
    """Return the fields that are worth a column, the cheapest first.

    A field with a single value is skipped, because nobody groups or filters by it.
    """
    common = [
        name
        for name, count in parsed.counts.items()
        if count >= LINES_SHARE_MIN * len(lines)
    ]
    if len(lines) < ROWS_MIN or not common:
        return []
    text = bytes_of(lines)
    sample = text[:_SAMPLE_BYTES]
    ratio = len(pa.compress(sample, codec="zstd")) / len(sample)
    left_bytes = FIELDS_SHARE * ratio * len(text)
    costs = [
        (_stored_bytes_of(parsed.column(name)), name) for name in common[:NAMES_MAX]
    ]
    chosen = []
    for cost, name in sorted(costs):
        left_bytes -= cost
        if cost and left_bytes >= 0:
            chosen.append(name)
    return chosen[: len(FIELD_COLUMNS)]


def _stored_bytes_of(values: "pa.LargeStringArray") -> float:
    """Estimate a column's stored size as entropy plus dictionary; 0 if constant."""
    found = pc.value_counts(values)
    distinct, counts = found.field("values"), found.field("counts").to_numpy()
    if len(distinct) - distinct.null_count == 1:
        return 0
    bits = (counts * np.log2(len(values) / counts)).sum()
    return float(bits) / 8 + total_bytes_of(distinct) / 2
