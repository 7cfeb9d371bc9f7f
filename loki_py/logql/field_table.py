"""The fields of some lines as a table, with a row for each field of each line.

The detected-fields and insights APIs both summarize such a table. The parsers are
LogQL's own, so a field has the name and value that a filter will see.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Literal

import polars as pl

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql import ast
from loki_py.logql.exec.frame import Frame, Mask, Rows
from loki_py.logql.stages.label_cells import Cells
from loki_py.logql.stages.registry import compile_stage
from loki_py.logql.stages.stage import Wants

type Source = Literal["label", "metadata", "parsed"]

JSON, LOGFMT = "json", "logfmt"

SCHEMA = {"row": pl.Int64} | dict.fromkeys(
    ("name", "value", "source", "parser"), pl.String
)
"""`row` is the line's row number. `parser` is "" unless `parsed_by` found the field."""

_STAGES: dict[str, ast.Stage] = {JSON: ast.JsonParser(), LOGFMT: ast.LogfmtParser()}


def parsed_by(parser: str, frame: Frame, rows: Mask) -> Frame:
    """Return a copy of some rows, with all fields that JSON or LOGFMT extracts."""
    checkpoint()
    part = frame.copy()
    part.filter(rows)
    if len(part):
        compile_stage(_STAGES[parser], Wants(labels=None, line=True))(part)
    return part


def parsed_fields(frame: Frame, parser: str = "") -> Iterator[pl.DataFrame]:
    """Yield the parsed labels of a frame, without errors, as parts of the table."""
    return _fields_of(frame.row, frame.columns, frame.sparse, "parsed", parser)


def metadata_fields(frame: Frame) -> Iterator[pl.DataFrame]:
    return _fields_of(frame.row, frame.metadata, frame.sparse_metadata, "metadata")


def _fields_of(
    row: Rows,
    columns: Mapping[str, pl.Series],
    sparse: Sequence[Cells],
    source: Source,
    parser: str = "",
) -> Iterator[pl.DataFrame]:
    for name, values in columns.items():
        yield fields_table(row, name, values, source, parser)
    for cells in sparse:
        names = pl.Series(cells.names, dtype=pl.String)[pl.Series(cells.name)]
        yield fields_table(row[cells.row], names, cells.values, source, parser)


def fields_table(
    row: Rows,
    name: str | pl.Series,
    values: pl.Series,
    source: Source,
    parser: str = "",
) -> pl.DataFrame:
    """Return a part of the table; null values get no row."""
    checkpoint()
    columns = {"row": row, "name": name, "value": values}
    table = pl.DataFrame(columns | {"source": source, "parser": parser}, SCHEMA)
    return table.drop_nulls()
