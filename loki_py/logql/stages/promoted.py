"""Fields that packs keep as columns or count: found by the stages, and used by them.

A column holds what the parser stage finds in the line. What label it becomes is the
stage's business in both cases.
"""

import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.logql import ast
from loki_py.logql.ast import LineFilterOp
from loki_py.logql.exec.frame import (
    DUPLICATE_SUFFIX,
    Frame,
    Mask,
    constant,
    metadata_sources,
)
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.stages.extraction import finish, is_of_use
from loki_py.logql.stages.json_fields import exposed_by_json
from loki_py.logql.stages.json_plain import are_plain, is_plain_name, plain_fields
from loki_py.logql.stages.json_scan import JsonInvalid, flatten, sanitized
from loki_py.logql.stages.logfmt_fields import KeyReader, exposed_by_logfmt
from loki_py.logql.stages.logfmt_scan import pairs
from loki_py.logql.stages.stage import Wants
from loki_py.model.batch import StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.pieces import next_piece

JSON, LOGFMT = "json", "logfmt"


class StageParser:
    """Finds fields as `| json` and `| logfmt` do, for those who write packs."""

    def sampled(self, lines: Sequence[str]) -> Mapping[str, Sequence[str]]:
        """Return the values of the fields that may be promoted."""
        found: dict[str, list[str]] = defaultdict(list)
        for line in lines:
            for name, value in _fields_of(line).items():
                found[name].append(value)
        return {
            name: values
            for name, values in found.items()
            if is_plain_name(name) and not name.endswith(DUPLICATE_SUFFIX)
        }

    def parsed(
        self, lines: "pa.LargeStringArray", names: Sequence[str]
    ) -> "tuple[pa.Array, dict[str, pa.Array]]":
        """Return the shape of each line, JSON, LOGFMT or null, and its fields."""
        texts = pl.Series(lines)
        is_json = texts.str.starts_with("{").to_numpy()
        shape = np.full(len(texts), -1, np.int32)
        columns = {name: constant(None, len(texts)) for name in names}
        for code, (kind, rows) in enumerate(((LOGFMT, ~is_json), (JSON, is_json))):
            if not rows.any():
                continue
            if rows.all():
                found, sure = _READ[kind](texts, names)
            else:
                at = np.flatnonzero(rows)
                found, sure = _READ[kind](texts.gather(pl.Series(at)), names)
            if sure.all() and len(sure) == len(texts):
                shape[:] = code
                columns = found
                break
            at = np.flatnonzero(rows)[sure]
            shape[at] = code
            for name, values in found.items():
                some = values.filter(pl.Series(sure))
                columns[name] = columns[name].scatter(pl.Series(at), some)
        arrays = {name: _text_array(values) for name, values in columns.items()}
        codes = pa.array(shape, mask=shape < 0)
        return pa.DictionaryArray.from_arrays(codes, [LOGFMT, JSON]), arrays


def _fields_of(line: str) -> dict[str, str]:
    own: dict[str, str] = {}
    if not line.startswith("{"):
        for key, value in pairs(line, strict=False):
            if value:
                own.setdefault(sanitized(key), value)
        return own

    def put(name: str, value: str) -> bool:
        own.setdefault(name, value)
        return False

    with suppress(JsonInvalid):
        flatten(line, put)
    return own


def _logfmt(
    lines: pl.Series, names: Sequence[str]
) -> tuple[dict[str, pl.Series], Mask]:
    read = KeyReader(lines)
    sure = np.ones(len(lines), np.bool_)
    columns = {}
    for name in names:
        next_piece()
        columns[name], is_sure = read.values(name)
        sure &= is_sure
    return columns, sure


def _json(lines: pl.Series, names: Sequence[str]) -> tuple[dict[str, pl.Series], Mask]:
    return plain_fields(lines, names, are_plain(lines))


_READ = {LOGFMT: _logfmt, JSON: _json}


def _text_array(values: pl.Series) -> "pa.LargeStringArray":
    return values.rechunk().to_arrow(compat_level=pl.CompatLevel.oldest())


@dataclass(frozen=True, slots=True)
class PromotedFields:
    """A parser stage that can do with fields in place of lines.

    Attributes:
        parser: JSON or LOGFMT.
        exposed: the labels that are wanted of it.
        wants: what later stages read.
    """

    parser: str
    exposed: frozenset[str]
    wants: Wants

    @classmethod
    def of(cls, stage: ast.Stage, wants: Wants) -> "PromotedFields | None":
        """Return the fields that do for a stage; None if it may need lines."""
        if wants.line or not isinstance(stage, ast.JsonParser | ast.LogfmtParser):
            return None
        if stage.extractions:
            return None
        if isinstance(stage, ast.JsonParser):
            parser, exposed = JSON, exposed_by_json(wants)
        else:
            parser, exposed = LOGFMT, exposed_by_logfmt(stage, wants)
        if exposed is None or any(n.endswith(DUPLICATE_SUFFIX) for n in exposed):
            return None
        required = wants.hints.required
        return cls(parser, frozenset() if required == frozenset() else exposed, wants)

    def apply(self, frame: Frame, fields: "Mapping[str, pa.Array]") -> None:
        """Set the labels that the stage would set for lines with these fields."""
        columns = {
            name: pl.Series(fields[name])
            for name in sorted(metadata_sources(self.exposed))
            if is_of_use(frame, name, self.exposed)
        }
        finish(frame, columns, self.wants)


@dataclass(frozen=True, slots=True)
class AskedFields:
    """What a query needs of lines; see `model.line_fields.FieldsAsked`."""

    stage: PromotedFields
    tables: StreamTables

    @property
    def parser(self) -> str:
        return self.stage.parser

    def needed_of(
        self, streams: Sequence[LabelSet], stream: StreamIndex
    ) -> frozenset[str]:
        """Return the needed fields, except for labels that all the streams have."""
        table = self.tables.of(streams)
        found = set()
        for name in self.stage.exposed:
            has = table.has(name)
            if has is None or not has[stream].all():
                found.add(name)
        return frozenset(found)


_PAIR = re.compile(r'([a-zA-Z][a-zA-Z0-9]*)=[^\x00-\x20="]+')
"""A text that is in a line if the line has a field with this value, or a longer one."""

_AFTER_PARSER = ast.LabelFilterStage | ast.Drop | ast.Keep
"""Stages that look at nothing but labels."""


@dataclass(frozen=True, slots=True)
class TalliedField:
    """What a pipeline needs of lines.

    Attributes:
        shape: of the lines that have fields.
        text: the field that is sought as the text `name=value`; "" where a parser
            finds fields.
    """

    shape: str
    text: str = ""

    @classmethod
    def of(
        cls, stages: Sequence[ast.Stage], promoted: PromotedFields | None
    ) -> "TalliedField | None":
        """Return what the stages need, None if it may be more.

        Args:
            promoted: the first stage, if fields suffice for it.
        """
        if promoted is not None:
            rest = stages[1:]
            is_enough = all(isinstance(stage, _AFTER_PARSER) for stage in rest)
            return cls(promoted.parser) if is_enough else None
        names = {name for stage in stages for name in _sought_in(stage)}
        if len(names) != 1 or None in names:
            return None
        return cls(LOGFMT, names.pop() or "")


def _sought_in(stage: ast.Stage) -> list[str | None]:
    """Return the fields that a line filter searches for; None is anything else."""
    if not isinstance(stage, ast.LineFilter) or stage.op not in {
        LineFilterOp.CONTAINS,
        LineFilterOp.NOT_CONTAINS,
    }:
        return [None]
    pairs = [None if t.is_ip else _PAIR.fullmatch(t.value) for t in stage.terms]
    return [pair and pair[1] for pair in pairs]
