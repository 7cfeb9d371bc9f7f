"""Promoted fields: extract them for packs, and read them instead of parsing lines.

A field's column holds the value that the parser stage would extract from the line. The
label's name is chosen at query time, exactly as if the line were parsed.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import compress

import numpy as np
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.errors import RequestRejected
from loki_py.logql import ast
from loki_py.logql.exec.frame import DUPLICATE_SUFFIX, Frame, Mask
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.stages.extraction import finish, is_needed
from loki_py.logql.stages.fields import Fields, json_fields, logfmt_fields
from loki_py.logql.stages.parsers import exposed_by, reads_errors
from loki_py.logql.stages.stage import Wants
from loki_py.model.batch import EntryBatch, Rows, StreamIndex, null_mask_of
from loki_py.model.labels import LabelSet

JSON, LOGFMT = "json", "logfmt"


@dataclass(frozen=True)
class _ParsedLines:
    """The fields of some lines; implements `scan.line_fields.ParsedLines`."""

    parser: str
    lines: "pa.LargeStringArray"
    fields: Fields

    @cached_property
    def counts(self) -> Mapping[str, int]:
        counts = self.fields.cells.counts().tolist()
        return dict(zip(self.fields.names, counts, strict=True))

    @property
    def failed(self) -> Mask:
        return self.fields.failed

    @property
    def foreign(self) -> frozenset[str] | None:
        fields = _all_fields(LOGFMT if self.parser == JSON else JSON, self.lines)
        if fields is None:
            return None
        counts = fields.cells.filter(~self.failed).counts()
        return frozenset(compress(fields.names, counts))

    def column(self, name: str) -> "pa.LargeStringArray":
        values = self.fields.column(name).rechunk()
        return values.to_arrow(compat_level=pl.CompatLevel.oldest())


def parse_lines(lines: "pa.LargeStringArray") -> _ParsedLines | None:
    """Return all fields of the lines; a `scan.line_fields.LineParser`."""
    is_json = 2 * pc.starts_with(lines, "{").true_count > len(lines)
    parser = JSON if is_json else LOGFMT
    fields = _all_fields(parser, lines)
    return None if fields is None else _ParsedLines(parser, lines, fields)


def _all_fields(parser: str, lines: "pa.LargeStringArray") -> Fields | None:
    try:
        return json_fields(lines) if parser == JSON else logfmt_fields(lines)
    except RequestRejected:  # the fields need more memory than a query may use
        return None


def split_by_fields(batch: EntryBatch) -> Iterator[tuple[Rows, EntryBatch]]:
    """Yield the rows that have promoted fields, then the rows that need parsing."""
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
    """A parser stage that can read promoted fields instead of lines.

    Attributes:
        parsers: the parsers (JSON, LOGFMT) whose promoted fields it can use.
        exposed: the labels that it must produce.
        wants: what later stages read.
        runs_both: whether it replaces `| json | logfmt`.
    """

    parsers: frozenset[str]
    exposed: frozenset[str]
    wants: Wants
    runs_both: bool = False

    @classmethod
    def of(
        cls, stage: ast.Stage, wants: Wants, *, runs_both: bool = False
    ) -> "PromotedFields | None":
        """Return the replacement for a stage; None if the stage may need lines."""
        if wants.line or not isinstance(stage, ast.JsonParser | ast.LogfmtParser):
            return None
        exposed = exposed_by(stage, wants)
        if exposed is None or any(n.endswith(DUPLICATE_SUFFIX) for n in exposed):
            return None
        if wants.hints.required == frozenset():
            exposed = frozenset()
        parsers = {JSON if isinstance(stage, ast.JsonParser) else LOGFMT}
        # `| json` sets an error on logfmt lines. So their promoted fields can replace
        # `| json | logfmt` only if the query ignores errors.
        if runs_both and not reads_errors(wants):
            parsers.add(LOGFMT)
        return cls(frozenset(parsers), exposed, wants, runs_both)

    def apply(self, frame: Frame, fields: "Mapping[str, pa.Array]") -> None:
        """Set the labels that the stage would set for lines with these fields."""
        columns = {
            name: pl.Series(fields[name])
            for name in sorted(self.exposed)
            if is_needed(frame, name, self.exposed)
        }
        finish(frame, columns, self.wants)


@dataclass(frozen=True, slots=True)
class QueryFields:
    """The fields of lines that a query needs; see `scan.line_fields.WantedFields`."""

    stage: PromotedFields
    tables: StreamTables

    @property
    def parsers(self) -> frozenset[str]:
        return self.stage.parsers

    @property
    def runs_both(self) -> bool:
        return self.stage.runs_both

    def needed_of(
        self, streams: Sequence[LabelSet], stream: StreamIndex
    ) -> frozenset[str]:
        """Return the needed field names, minus the stream labels that every row has."""
        table = self.tables.of(streams)
        return frozenset(
            name
            for name in self.stage.exposed
            if (has := table.has(name)) is None or not has[stream].all()
        )
