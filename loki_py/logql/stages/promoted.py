"""Promoted fields: extract them for packs, and read them instead of parsing lines.

A field's column holds the value that the parser stage would extract from the line. The
label's name is chosen at query time, exactly as if the line were parsed.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import compress

import msgspec
import numpy as np
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.errors import RequestRejected
from loki_py.logql import ast
from loki_py.logql.exec.frame import (
    DUPLICATE_SUFFIX,
    Frame,
    Mask,
    or_empty,
    present_in,
    true_in,
)
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.stages.extraction import finish, is_needed
from loki_py.logql.stages.fields import (
    Fields,
    json_fields,
    json_paths,
    logfmt_fields,
    logfmt_keys,
)
from loki_py.logql.stages.parsers import exposed_by, reads_errors, set_expression
from loki_py.logql.stages.stage import Wants
from loki_py.model.batch import EntryBatch, Rows, StreamIndex, null_mask_of
from loki_py.model.labels import LabelSet
from loki_py.scan.line_fields import FieldPath

JSON, LOGFMT = "json", "logfmt"

PATH_KEYS_MAX = 16
"""An expression with a longer path is always evaluated on the lines."""

_PAIRS = r"^[\w.-]+=|=\S* [\w.-]+=\S* [\w.-]+="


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

    def path_of(self, name: str) -> FieldPath | None:
        if self.parser == LOGFMT:
            return (name,)
        rows = np.flatnonzero(present_in(self.fields.column(name)) & ~self.failed)
        try:
            record = msgspec.json.decode(self.lines[rows[0]].as_py())
            paths = [*_paths_in(record, ())]
        except (IndexError, msgspec.MsgspecError, RecursionError):
            return None
        wanted = _letters_of(name)
        return next((p for p in paths if _letters_of("".join(p)) == wanted), None)

    def differing(self, paths: Mapping[str, FieldPath]) -> Mask:
        if not paths:
            return np.zeros(len(self.lines), np.bool_)
        try:
            if self.parser == JSON:
                picked = json_paths(self.lines, dict(paths))
            else:
                picked = logfmt_keys(self.lines, [*paths], strict=False)
        except RequestRejected:  # the fields need more memory than a query may use
            return np.ones(len(self.lines), np.bool_)
        found = picked.failed
        for name in paths:
            one, other = (or_empty(each.column(name)) for each in (picked, self.fields))
            found |= true_in(one != other)
        return found

    def abridged(self) -> "pa.LargeStringArray | None":
        if self.parser != JSON:
            return None
        is_object = pc.match_substring_regex(self.lines, r"^\s*\{")
        first = pc.utf8_slice_codeunits(self.lines, 0, 1)
        return pc.if_else(is_object, self.lines, first)


def _paths_in(value: object, path: FieldPath) -> Iterator[FieldPath]:
    """Yield the paths of the scalars in decoded JSON, except those in arrays."""
    if isinstance(value, dict):
        for key, member in value.items():
            yield from _paths_in(member, (*path, key))
    elif not isinstance(value, list):
        yield path


def _letters_of(text: str) -> str:
    """Return the characters of keys that are the same in the name of their field."""
    return re.sub("[^A-Za-z0-9]", "", text)


def parse_lines(lines: "pa.LargeStringArray") -> _ParsedLines | None:
    """Return all fields of the lines; a `scan.line_fields.LineParser`."""
    is_object = pc.starts_with(lines, "{")
    objects_count, rivals_count = is_object.true_count, is_object.false_count
    if 0 < objects_count <= rivals_count:  # the other lines may be plain text
        others = lines.filter(pc.invert(is_object))
        rivals_count = pc.match_substring_regex(others, _PAIRS).true_count
    parser = JSON if objects_count > rivals_count else LOGFMT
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
        paths: see `WantedFields`.
    """

    parsers: frozenset[str]
    exposed: frozenset[str]
    wants: Wants
    runs_both: bool = False
    paths: Mapping[str, FieldPath] | None = None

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
        if stage.extractions:
            if (paths := _paths_of(stage)) is None:
                return None
            return cls(
                frozenset(parsers), exposed.intersection(paths), wants, paths=paths
            )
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
        if self.paths is None:
            finish(frame, columns, self.wants)
        else:
            for name, values in columns.items():
                set_expression(frame, name, values, None)


def _paths_of(stage: ast.JsonParser | ast.LogfmtParser) -> dict[str, FieldPath] | None:
    """Return the path of each expression; None if one is not just a few keys."""
    if isinstance(stage, ast.LogfmtParser):
        return {each.name: (each.key,) for each in stage.extractions}
    paths = {}
    for each in stage.extractions:
        keys = tuple(key for key in each.path if isinstance(key, str))
        if keys != tuple(each.path) or len(keys) > PATH_KEYS_MAX:
            return None
        paths[each.name] = keys
    return paths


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

    @property
    def paths(self) -> Mapping[str, FieldPath] | None:
        return self.stage.paths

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
