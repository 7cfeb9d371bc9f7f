"""Outlines: JSON or logfmt lines with only a few of their fields.

Records whose keys are optional, or come in any order, have too many shapes. Their
outlines have few, and a parser finds the same values and errors in them, for the fields
that were kept. A line that is not valid, or has a very long name, is its own outline.
"""

from collections.abc import Iterator, Sequence

import numpy as np
import pyarrow as pa

from loki_py.logql.shapes.parser_rules import as_arrow
from loki_py.logql.stages.fields import Fields, json_fields, logfmt_fields, outlines_of
from loki_py.shapes.masked import JSON, LOGFMT, Outline
from loki_py.shaping.masking import sample_of
from loki_py.shaping.names import UNTELLING, rank_of

KEPT_COUNTS = (8, 5, 3)
"""How many fields are kept, in the order in which that is tried."""

NAMES_MAX = 256
"""The most names that are considered, or listed as left out."""

LINES_SHARE_MIN = 0.05
"""A field without a telling name is kept only if this share of the lines has it."""

VALUE_BYTES_MAX = 8
"""A field is kept only if its distinct values have at most this size for each line."""


def outlined(lines: pa.LargeStringArray) -> Iterator[tuple[Outline, pa.Array]]:
    """Yield outlines of the lines, with fewer and fewer fields.

    Raises: RequestRejected if the fields need more memory than a query may use.
    """
    sample = sample_of(lines)
    sample = sample.filter(~outlines_of(sample, JSON, ["_"]).failed)
    objects = json_fields(sample)
    pairs = logfmt_fields(sample.filter(objects.failed))
    parser = JSON if len(objects.cells) >= len(pairs.cells) else LOGFMT
    ranked = _ranked_names(objects if parser == JSON else pairs)
    parse = json_fields if parser == JSON else logfmt_fields
    names: Sequence[str] = ()
    for kept in dict.fromkeys(tuple(ranked[:count]) for count in KEPT_COUNTS if ranked):
        found = outlines_of(lines, parser, kept)
        # Unchanged objects hide no field, and may have names that take long to parse.
        names = names or parse(lines.filter(~found.failed | (parser != JSON))).names
        others = tuple(name for name in names if name not in kept)
        outline = Outline(parser, kept, others if len(others) <= NAMES_MAX else None)
        yield outline, as_arrow(found.cells.values)


def _ranked_names(fields: Fields) -> list[str]:
    """Return the names that are worth keeping, best first; constant fields are last."""
    counts = fields.cells.counts()
    rows_count = fields.cells.rows_count
    ranked = []
    for number in np.argsort(-counts, kind="stable")[:NAMES_MAX].tolist():
        name = fields.names[number]
        count = counts.item(number)
        if rank_of(name) == UNTELLING and count < LINES_SHARE_MIN * rows_count:
            continue
        distinct = fields.column(name).drop_nulls().unique()
        size_bytes = int(distinct.str.len_bytes().sum())
        if size_bytes <= VALUE_BYTES_MAX * rows_count:
            ranked.append((rank_of(name), len(distinct) < 2, size_bytes / count, name))
    return [name for *_, name in sorted(ranked)]
