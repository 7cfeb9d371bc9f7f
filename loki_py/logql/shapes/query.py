"""Decide rows by their shapes, for one leaf of a query."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import takewhile

import numpy as np
import pyarrow as pa

from loki_py.logql import ast
from loki_py.logql.exec.distinct_rows import DistinctRows
from loki_py.logql.exec.frame import ERROR, Mask
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.shapes.rule import ShapeRule, outcome_of
from loki_py.logql.stages.pipeline import Pipeline, field_key_of, split_line_filters
from loki_py.logql.stages.registry import effects_of, rule_of
from loki_py.logql.stages.stage import NO_NAMES, Hints, Wants, union
from loki_py.model.batch import EntryBatch, Rows, StreamIndex, array_of
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import MatchType
from loki_py.scan.shape_query import Decided
from loki_py.shapes.texts import Shapes


class CompiledShapes:
    """The rules of a query's stages. They are compiled when a pack first needs them.

    Args:
        whole: the pipeline of a query whose result may need no lines.
    """

    def __init__(
        self, stages: Sequence[ast.Stage], hints: Hints, whole: Pipeline | None = None
    ) -> None:
        self._stages = stages
        self._wants = Wants(NO_NAMES, line=False, hints=hints)
        self._whole = whole

    @cached_property
    def line_filters(self) -> list[ShapeRule | None]:
        filters, _ = split_line_filters(self._stages)
        return [rule_of(each, self._wants) for each in filters if not passes_all(each)]

    @cached_property
    def whole(self) -> Pipeline | None:
        """The query's pipeline, if it would read lines and each stage has a rule."""
        whole = self._whole
        if whole and whole.columns.line and all(self.line_filters):
            return None if whole.shape_rules is None else whole
        return None

    @cached_property
    def filtering(self) -> Pipeline | None:
        """The leading parsers with the filters on their labels, if they have rules."""
        stages = [*takewhile(_may_run_early, split_line_filters(self._stages)[1])]
        while stages and not effects_of(stages[-1]).drops_rows:
            stages.pop()
        if all(_is_guard(each) for each in stages if effects_of(each).drops_rows):
            return None
        pipeline = Pipeline(stages, self._wants)
        return pipeline if pipeline.shape_rules else None


def passes_all(stage: ast.LineFilter) -> bool:
    """Return whether a filter is `|= ""`, with which Grafana begins a new query."""
    is_search = stage.op in {ast.LineFilterOp.CONTAINS, ast.LineFilterOp.REGEXP}
    return is_search and not any(term.value for term in stage.terms)


def _is_guard(stage: ast.Stage) -> bool:
    """Return whether a stage is `name!=""` or `__error__=""`; most rows pass these."""
    match stage:
        case ast.LabelFilterStage(filter=ast.StringFilter(matcher=matcher)):
            usual = MatchType.EQUAL if matcher.name == ERROR else MatchType.NOT_EQUAL
            return matcher.type is usual and not matcher.value
    return False


def _may_run_early(stage: ast.Stage) -> bool:
    effects = effects_of(stage)
    may_need_line = effects.reads_entry and not effects.is_parser
    return effects.is_repeatable and not (effects.changes_line or may_need_line)


@dataclass(frozen=True, slots=True)
class LeafShapes:
    """Implements `scan.shape_query.ShapeQuery`."""

    compiled: CompiledShapes
    takes_seconds: bool = False
    is_ordered: bool = True
    _tables: StreamTables = field(default_factory=StreamTables)

    @property
    def replaces_lines(self) -> bool:
        return self.compiled.whole is not None

    @property
    def searches(self) -> bool:
        return any(self.compiled.line_filters)

    def parses(self, *, replaces_lines: bool) -> bool:
        pipeline = self.compiled.whole if replaces_lines else self.compiled.filtering
        return bool(pipeline and (pipeline.shape_rules or not self.searches))

    def decided(
        self, shapes: Shapes, streams: Sequence[LabelSet], stream: StreamIndex
    ) -> Decided:
        assert self.compiled.whole is not None
        passing, unknown = self._filtered(shapes)
        known = self._parsed(self.compiled.whole, shapes, passing, streams, stream)
        return known._replace(unknown=_merged(unknown, known.unknown))

    def candidates(
        self,
        shapes: Shapes,
        streams: Sequence[LabelSet],
        stream: StreamIndex,
        metadata_names: Collection[str] | None,
    ) -> Rows:
        rows = _merged(*self._filtered(shapes))
        pipeline = self.compiled.filtering
        if pipeline is None or metadata_names is None:
            return rows
        # By their hints, parsers also look at the labels of stages after these.
        hinted = frozenset(pipeline.hints.filters).union(pipeline.hints.required or ())
        wanted = union(pipeline.columns.metadata, hinted)
        if wanted is None or not wanted.isdisjoint(metadata_names):
            return rows
        rows, fields, unknown = self._parsed(pipeline, shapes, rows, streams, stream)
        if not len(rows):
            return unknown
        batch = EntryBatch(streams, stream.take(rows), np.zeros_like(rows), None)
        distinct = DistinctRows.of(replace(batch, fields=fields))
        frame = pipeline.run(distinct.batch, self._tables.of(streams))
        return _merged(rows.take(distinct.rows_of(frame.row)), unknown)

    def _filtered(self, shapes: Shapes) -> tuple[Rows, Rows]:
        """Return the rows that pass the line filters, and those that may pass them."""
        rows = shapes.row
        is_unknown = np.zeros(len(shapes.row), np.bool_)
        for rule in filter(None, self.compiled.line_filters):
            if len(rows):
                outcome = outcome_of(rule.read, shapes.take(rows))
                keep = np.flatnonzero(outcome.is_unknown | (outcome.error == 0))
                rows = rows[keep]
                is_unknown = (is_unknown | outcome.is_unknown)[keep]
        return _divided(rows, is_unknown)

    def _parsed(
        self,
        pipeline: Pipeline,
        shapes: Shapes,
        rows: Rows,
        streams: Sequence[LabelSet],
        stream: StreamIndex,
    ) -> Decided:
        """Return what the parsers of a pipeline find in some of the rows."""
        fields: dict[str, pa.Array] = {}
        if not (len(rows) and pipeline.shape_rules):
            return Decided(rows, fields, rows[:0])
        shapes = shapes.take(rows)
        table = self._tables.of(streams)
        is_unknown = np.zeros(len(rows), np.bool_)
        for place, rule in pipeline.shape_rules.items():
            # A field that is named like a stream label becomes another label.
            names = [
                name
                for name in rule.names
                if (has := table.has(name)) is None or not has[stream[rows]].all()
            ]
            outcome = outcome_of(rule.read, shapes, names)
            is_unknown |= outcome.is_unknown
            if is_unknown.all():
                return Decided(rows[:0], {}, rows)
            fields[field_key_of(place)] = array_of(pa.uint8(), outcome.error)
            fields |= {field_key_of(place, n): c for n, c in outcome.columns.items()}
        if is_unknown.any():
            is_known = pa.array(~is_unknown)
            fields = {key: column.filter(is_known) for key, column in fields.items()}
        known, unknown = _divided(rows, is_unknown)
        return Decided(known, fields, unknown)


def _divided(rows: Rows, is_unknown: Mask) -> tuple[Rows, Rows]:
    if not is_unknown.any():
        return rows, rows[:0]
    return rows[~is_unknown], rows[is_unknown]


def _merged(one: Rows, other: Rows) -> Rows:
    if not (len(one) and len(other)):
        return one if len(one) else other
    return np.sort(np.append(one, other), kind="stable")
