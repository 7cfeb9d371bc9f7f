"""A sample as two tables: its lines, and the fields of each line.

Each line gets the parser that fits it, so JSON and logfmt services can be in one query.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import polars as pl

from loki_py.analysis.insights.reservoir import SERVICE, Drawn
from loki_py.analysis.patterns.counts import EXAMPLE_CHARS_MAX
from loki_py.base.time_units import NS_PER_S
from loki_py.logql import ast
from loki_py.logql.exec.frame import Frame, constant, true_in
from loki_py.logql.exec.portions import in_portions, parsed_rows_of
from loki_py.logql.exec.series import stream_labels
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.logql.field_table import (
    JSON,
    LOGFMT,
    SCHEMA,
    fields_table,
    metadata_fields,
    parsed_by,
    parsed_fields,
)
from loki_py.logql.messages.keys import formats_of, keys_of
from loki_py.logql.stages.conversions import durations_ns_of, sizes_of
from loki_py.logql.stages.pipeline import Pipeline, hints_of
from loki_py.logql.stages.stage import Wants
from loki_py.model.batch import EntryBatch, joined
from loki_py.model.label_maps import map_of_labels
from loki_py.model.levels import DETECTED_LEVEL

SERVICES_MAX = 5
EXACT_MAX = 2.0**53
"""Numbers of this size or larger count as identifiers, as a float would round them."""

_CELL_COLUMNS = 8

_WEIGHT_STEPS = 2**20
"""Weights are rounded to multiples of 1 / _WEIGHT_STEPS, so that their sums do not
depend on the order of addition."""

_IS_DURATION = r"^(?:[0-9]+(?:\.[0-9]+)?(?:ns|us|µs|ms|s|m|h))+$"
_IS_SIZE = r"^[0-9]+(?:\.[0-9]+)? ?(?:[kKMGT]i?)?B$"
_DRAWN = {
    "timestamp_ns": pl.Int64,
    "stream": pl.UInt64,
    "is_error": pl.Boolean,
    "weight": pl.Float64,
    "pool_weight": pl.Float64,
}
_LINES = {"row": pl.Int64, "line": pl.String, "key": pl.String}


@dataclass(frozen=True, slots=True)
class Sample:
    """Sampled lines of a query in [start_ns, end_ns).

    Attributes:
        lines: a row for each line: `row` (numbered from 0), `line`, its `key` from
            `keys_of`, `timestamp_ns`, `stream` (a hash), `service`, `level`, and as in
            `Drawn`: `is_error`, `weight`, `pool_weight`.
        cells: a row for each field of each line: `row`, `name`, `value`, `source`,
            `parser` ("" if the query needs no extra parser for the field), `type`,
            `number` (null for text; in seconds or bytes if the value has a unit) and
            `weight`.
        shares: the fraction of entries that was read for other lines and for errors.
    """

    start_ns: int
    end_ns: int
    lines: pl.DataFrame
    cells: pl.DataFrame
    shares: tuple[float, float]

    @property
    def total(self) -> float:
        """The number of lines that the sample represents."""
        return float(self.lines["weight"].sum())

    @property
    def size_bytes(self) -> int:
        return _size_bytes_of(self.lines, self.cells)

    @property
    def is_sampled(self) -> bool:
        return bool((self.lines["weight"] > 1).any())


def sample_of(
    query: ast.LogQuery,
    drawn: Sequence[Drawn],
    *,
    start_ns: int,
    end_ns: int,
    shares: tuple[float, float],
    has_keys: bool = True,
    reserve: Callable[[int], None] = lambda _: None,
) -> Sample:
    """Run the query's stages and the parsers on the drawn rows.

    Args:
        has_keys: whether the column `key` is needed.
        reserve: gets the size that the sample will have, as that becomes known.
    """
    texts, cells = [pl.DataFrame(schema=_LINES)], [pl.DataFrame(schema=SCHEMA)]
    if drawn:
        batch = joined([each.rows for each in drawn])
        hints = hints_of(query.stages, grouping=None)
        whole = Pipeline(query.stages, Wants(labels=None, line=True, hints=hints))
        table = StreamTable(batch.streams)
        size_bytes = 0

        def parsed(part: EntryBatch) -> tuple[Frame, pl.Series, list[pl.DataFrame]]:
            frame = whole.run(part, table)
            keys = keys_of(frame) if has_keys else constant("", len(frame))
            return frame, keys, [*_cells_of(frame)]

        rows_max = parsed_rows_of(batch)
        for start, (frame, keys, tables) in in_portions(
            batch, parsed, rows_max=rows_max
        ):
            row = frame.row + start
            texts.append(pl.DataFrame([row, frame.lines, keys], _LINES, orient="col"))
            own = pl.concat([cells[0], *tables])
            cells.append(own.with_columns(pl.col("row") + start))
            size_bytes += _size_bytes_of(texts[-1], own)
            reserve(size_bytes)
    lines = pl.concat([pl.DataFrame(schema=_DRAWN), *map(_table_of, drawn)])
    lines = lines.with_columns(row=pl.int_range(pl.len()))
    lines = lines.join(pl.concat(texts), "row", "left", maintain_order="left")
    found = pl.concat(cells).filter(pl.col("value") != "")
    found = found.unique(["row", "name"], keep="first", maintain_order=True)
    for column, name in (("service", SERVICE), ("level", DETECTED_LEVEL)):
        values = found.filter(name=name).select("row", pl.col("value").alias(column))
        lines = lines.join(values, "row", "left", maintain_order="left")
    found = with_numbers(found).with_columns(weight=lines["weight"][found["row"]])
    return Sample(start_ns, end_ns, lines.fill_null(""), found, shares)


def services_by(lines: pl.DataFrame, key: pl.Expr) -> dict[Any, list[str]]:
    """Return for each key the services that account for the most of its lines."""
    sums = lines.lazy().filter(pl.col("service") != "").group_by("service", key=key)
    ranked = sums.agg(pl.sum("weight")).sort(-pl.col("weight"), "service")
    tops = ranked.group_by("key").agg(pl.col("service").head(SERVICES_MAX))
    return defaultdict(list, tops.collect().iter_rows())


def example_of(lines: pl.DataFrame) -> str:
    return str(lines["line"][0][:EXAMPLE_CHARS_MAX])


def _size_bytes_of(lines: pl.DataFrame, cells: pl.DataFrame) -> int:
    views_bytes = 16 * cells.height * _CELL_COLUMNS
    return int(lines.estimated_size() + cells.estimated_size()) + views_bytes


def _table_of(drawn: Drawn) -> pl.DataFrame:
    weight = np.round(drawn.weight * _WEIGHT_STEPS) / _WEIGHT_STEPS
    is_error = np.full(len(weight), drawn.is_error)
    stream = StreamTable(drawn.rows.streams).fingerprints(drawn.rows.stream)
    columns = [drawn.rows.timestamp_ns, stream, is_error, weight, drawn.pool_weight]
    return pl.DataFrame(columns, _DRAWN, orient="col")


def _cells_of(frame: Frame) -> Iterator[pl.DataFrame]:
    """Yield a frame's fields in order of precedence, in case their names clash."""
    yield from parsed_fields(frame)
    yield from metadata_fields(frame)
    labels, index = stream_labels(frame)
    pairs = map_of_labels(labels, index)
    row = frame.row.repeat(np.diff(pairs.offsets.to_numpy()))
    yield fields_table(row, pl.Series(pairs.keys), pl.Series(pairs.items), "label")
    for parser, fits in zip((JSON, LOGFMT), formats_of(frame.lines), strict=True):
        if fits.any():
            yield from parsed_fields(parsed_by(parser, frame, fits), parser)


def with_numbers(cells: pl.DataFrame) -> pl.DataFrame:
    """Add the columns `type` and `number`, derived from the column `value`."""
    values = cells["value"]
    number = values.cast(pl.Float64, strict=False).to_numpy(writable=True)
    kind = np.isfinite(number).astype(np.uint32)
    units = ((_IS_DURATION, durations_ns_of, NS_PER_S), (_IS_SIZE, sizes_of, 1))
    for code, (pattern, convert, scale) in enumerate(units, 2):
        fits = values.str.contains(pattern)
        if fits.any():
            number[true_in(fits)] = convert(values.filter(fits)).values / scale
            kind[true_in(fits)] = code
    number[~(np.abs(number) < EXACT_MAX)] = np.nan
    return cells.with_columns(
        type=pl.Series(["string", "number", "duration", "bytes"])[pl.Series(kind)],
        number=pl.Series(number).fill_nan(None),
    )
