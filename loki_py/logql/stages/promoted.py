"""Promoted fields: parser stages find them for packs, and use them instead of lines.

A column holds what the stage finds in the line. Which label that becomes is decided at
query time, in the same way as without the column.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.errors import RequestRejected
from loki_py.logql import ast
from loki_py.logql.exec.frame import DUPLICATE_SUFFIX, Frame, Mask
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.stages.extraction import finish, is_of_use
from loki_py.logql.stages.fields import Fields, json_fields, logfmt_fields
from loki_py.logql.stages.parsers import exposed_by
from loki_py.logql.stages.stage import Wants
from loki_py.model.batch import EntryBatch, Rows, StreamIndex, null_mask_of
from loki_py.model.labels import LabelSet

JSON, LOGFMT = "json", "logfmt"


@dataclass(frozen=True)
class _ParsedLines:
    """A `model.line_fields.ParsedLines`."""

    parser: str
    fields: Fields

    @cached_property
    def counts(self) -> Mapping[str, int]:
        counts = self.fields.cells.counts().tolist()
        return dict(zip(self.fields.names, counts, strict=True))

    @property
    def failed(self) -> Mask:
        return self.fields.failed

    def column(self, name: str) -> "pa.LargeStringArray":
        values = self.fields.column(name).rechunk()
        return values.to_arrow(compat_level=pl.CompatLevel.oldest())


def parse_lines(lines: "pa.LargeStringArray") -> _ParsedLines | None:
    """Return all fields of the lines; a `model.line_fields.LineParser`."""
    is_json = 2 * pc.starts_with(lines, "{").true_count > len(lines)
    try:
        fields = json_fields(lines) if is_json else logfmt_fields(lines)
    except RequestRejected:  # the fields need more memory than a query may use
        return None
    return _ParsedLines(JSON if is_json else LOGFMT, fields)


def split_by_fields(batch: EntryBatch) -> Iterator[tuple[Rows, EntryBatch]]:
    """Yield the rows that promoted fields describe, then those that need parsing."""
    if batch.fields is None or batch.line is None:
        yield np.arange(len(batch)), batch
        return
    has_fields = null_mask_of(batch.line)
    parts = replace(batch, line=None), replace(batch, fields=None)
    for part, rows in zip(parts, (has_fields, ~has_fields), strict=True):
        if rows.any():
            yield np.flatnonzero(rows), part.filter(rows)


@dataclass(frozen=True, slots=True)
class PromotedFields:
    """A parser stage that can do with fields in place of lines.

    Attributes:
        parser: JSON or LOGFMT.
        exposed: the labels that are wanted of it.
        wants: what later stages read.
        needs_all: whether it also stands for a `| logfmt` that follows it. That stage
            sets no label in a row that has all the exposed ones, and no error.
    """

    parser: str
    exposed: frozenset[str]
    wants: Wants
    needs_all: bool = False

    @classmethod
    def of(
        cls, stage: ast.Stage, wants: Wants, *, needs_all: bool = False
    ) -> "PromotedFields | None":
        """Return the fields that suffice for a stage; None if it may need lines."""
        if wants.line or not isinstance(stage, ast.JsonParser | ast.LogfmtParser):
            return None
        exposed = exposed_by(stage, wants)
        if exposed is None or any(n.endswith(DUPLICATE_SUFFIX) for n in exposed):
            return None
        if wants.hints.required == frozenset():
            exposed = frozenset()
        parser = JSON if isinstance(stage, ast.JsonParser) else LOGFMT
        return cls(parser, exposed, wants, needs_all)

    def apply(self, frame: Frame, fields: "Mapping[str, pa.Array]") -> None:
        """Set the labels that the stage would set for lines with these fields."""
        columns = {
            name: pl.Series(fields[name])
            for name in sorted(self.exposed)
            if is_of_use(frame, name, self.exposed)
        }
        finish(frame, columns, self.wants)


@dataclass(frozen=True, slots=True)
class QueryFields:
    """What a query needs of lines; see `model.line_fields.WantedFields`."""

    stage: PromotedFields
    tables: StreamTables

    @property
    def parser(self) -> str:
        return self.stage.parser

    @property
    def needs_all(self) -> bool:
        return self.stage.needs_all

    def needed_of(
        self, streams: Sequence[LabelSet], stream: StreamIndex
    ) -> frozenset[str]:
        """Return the needed fields, except for labels that all the streams have."""
        table = self.tables.of(streams)
        return frozenset(
            name
            for name in self.stage.exposed
            if (has := table.has(name)) is None or not has[stream].all()
        )
