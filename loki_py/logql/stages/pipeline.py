"""Pipelines: stages in order, each compiled to produce only what later ones read."""

from collections.abc import Sequence
from functools import cached_property
from itertools import takewhile

import numpy as np
import polars as pl

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql import ast
from loki_py.logql.exec.frame import (
    ERROR,
    ERROR_DETAILS,
    Frame,
    Rows,
    frame_of,
    metadata_sources,
)
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.logql.shapes.rule import ShapeRule
from loki_py.logql.stages.label_filter import early_test_of, names_of
from loki_py.logql.stages.label_filter import test_of as filter_test
from loki_py.logql.stages.line_filter import literal_of, test_of
from loki_py.logql.stages.pattern_filter import implied_filters_of
from loki_py.logql.stages.registry import compile_stage, effects_of, rule_of
from loki_py.logql.stages.stage import Apply, Hints, Names, Test, Wants, union
from loki_py.model.batch import EntryBatch, numbers_of
from loki_py.scan.spec import Columns


class Pipeline:
    """Stages in order, compiled to produce only what the caller reads.

    Attributes:
        columns: the columns that a reader must load for the pipeline.
        extracts_all: whether some parser extracts every label of a line.
        is_empty: whether stages do nothing, so that every row survives as it is.
        by_line: whether a stage may take long for each line.
    """

    def __init__(self, stages: Sequence[ast.Stage], wants: Wants) -> None:
        self.is_empty = all(map(_only_drops_errors, stages))
        self.hints = wants.hints
        leading, rest = split_line_filters(stages)
        self._line_tests = [(literal_of(one), test_of(one)) for one in leading]
        applied: list[Apply] = []
        effects = [effects_of(stage) for stage in rest]
        self._shows_lines = wants.line
        self._line_readers: dict[int, tuple[ast.Stage, Wants]] = {}
        for place, stage in reversed([*enumerate(rest)]):
            applied.append(compile_stage(stage, wants))
            if effects[place].reads_entry:
                self._line_readers[place] = stage, wants
            wants = effects[place].wants_before(wants)
        self._stages = applied[::-1]
        parses = any(each.writes_unnamed_labels for each in effects)
        self.extracts_all = parses and wants.labels is None
        self.by_line = self.extracts_all or any(each.is_slow for each in effects)
        self._reads_line = wants.line
        names = wants.labels
        # Also load the metadata with these names: a parsed label is renamed if the
        # entry has metadata of the same name.
        self._metadata = None
        if names is not None:
            self._metadata = metadata_sources(names - {ERROR, ERROR_DETAILS})
        self.columns = Columns(
            line=wants.line or bool(self._line_tests),
            metadata=self._metadata,
            in_place=True,
        )

    @cached_property
    def shape_rules(self) -> dict[int, ShapeRule] | None:
        """The rule of each stage that reads lines, by position; None if one has none.

        The leading line filters are not among the stages.
        """
        rules = {}
        for place, (stage, wants) in self._line_readers.items():
            if (rule := rule_of(stage, wants)) is None:
                return None
            rules[place] = rule
        return None if self._shows_lines else rules

    def run(self, batch: EntryBatch, table: StreamTable) -> Frame:
        """Return the rows that survive, with the wanted labels."""
        rows: Rows | None = None
        lines = None
        if batch.fields is None and self.columns.line:
            lines, rows = self._passing(batch)
        frame = frame_of(
            batch,
            table,
            metadata_wanted=self._metadata,
            rows=rows,
            lines=lines if self._reads_line else None,
        )
        rules = {} if batch.fields is None else self.shape_rules
        assert rules is not None
        for place, stage in enumerate(self._stages):
            if len(frame) == 0:
                break
            checkpoint()
            if place in rules:
                _apply_rule(rules[place], place, frame, batch)
            else:
                stage(frame)
        return frame

    def _passing(self, batch: EntryBatch) -> tuple[pl.Series, Rows | None]:
        """Run the leading line filters; return the passing lines and their row numbers.

        The row numbers may be None, which stands for all rows. If nothing reads the
        lines afterwards, the last filter is applied only to the row numbers.
        """
        lines, rows = pl.Series(batch.line), None
        tests = [test for found, test in self._line_tests if found != batch.found]
        for test in tests:
            checkpoint()
            keep = test(lines)
            if not keep.all():
                rows = np.flatnonzero(keep) if rows is None else rows[keep]
                if self._reads_line or test is not tests[-1]:
                    lines = lines.filter(pl.Series(keep))
        return lines, rows


def field_key_of(place: int, name: str = "") -> str:
    """Return the key in `EntryBatch.fields` of a stage's field, or of its errors."""
    return f"{place} {name}"


def _apply_rule(rule: ShapeRule, place: int, frame: Frame, batch: EntryBatch) -> None:
    fields = (batch if len(frame) == len(batch) else batch.take(frame.row)).fields
    assert fields is not None
    columns = {
        name: pl.Series(fields[key].dictionary_decode())
        for name in rule.names
        if (key := field_key_of(place, name)) in fields
    }
    rule.apply(frame, columns, numbers_of(fields[field_key_of(place)], np.uint8))


def split_line_filters(
    stages: Sequence[ast.Stage],
) -> tuple[list[ast.LineFilter], list[ast.Stage]]:
    """Split the stages into line filters on the unmodified line, and all others.

    The pipeline runs these line filters first.
    """
    unchanged = [*takewhile(lambda stage: not effects_of(stage).changes_line, stages)]
    filters = [stage for stage in unchanged if isinstance(stage, ast.LineFilter)]
    filters += [each for stage in unchanged for each in implied_filters_of(stage)]
    others = [stage for stage in unchanged if not isinstance(stage, ast.LineFilter)]
    return filters, [*others, *stages[len(unchanged) :]]


def _only_drops_errors(stage: ast.Stage) -> bool:
    """Return whether a stage is a `| drop` of error labels only."""
    return isinstance(stage, ast.Drop) and all(
        target.name in {ERROR, ERROR_DETAILS} for target in stage.targets
    )


def hints_of(
    stages: Sequence[ast.Stage], *, grouping: Names, also: frozenset[str] = frozenset()
) -> Hints:
    """Return the hints for a query's parsers.

    Args:
        grouping: the only labels that the result shows; None for all.
        also: labels that are read after the stages.
    """
    required: Names = None
    if grouping is not None:
        required = grouping | also
        for stage in stages:
            required = union(required, _required(stage))
    return Hints(
        required=None if required is None else metadata_sources(required),
        preserve_error=required is not None and ERROR in required,
        filters=_early_filters(stages, only_equivalent=bool(grouping)),
    )


def _early_filters(
    stages: Sequence[ast.Stage], *, only_equivalent: bool
) -> dict[str, Test]:
    """Return the filters that parsers apply to labels as they extract them.

    In Loki, parsers apply the first filter on each label, wherever that filter is in
    the pipeline. The filter therefore sees the label as parsed, and earlier stages see
    any error that the filter sets. Loki keeps the written order of stages only if
    series are grouped by labels.

    Args:
        only_equivalent: whether to omit filters whose result could differ from
            filtering at their own position.
    """
    filters: dict[str, Test] = {}
    for stage in stages:
        effects = effects_of(stage)
        if effects.alters_labels and (
            only_equivalent or not effects.allows_filter_pushdown
        ):
            break
        if not isinstance(stage, ast.LabelFilterStage):
            continue
        if isinstance(stage.filter, ast.AndFilter | ast.OrFilter | ast.PatternFilter):
            continue
        test = (
            early_test_of(stage.filter)
            if only_equivalent
            else filter_test(stage.filter)
        )
        if test is not None:
            (name,) = names_of(stage.filter)
            filters.setdefault(name, test)
    return filters


def _required(stage: ast.Stage) -> Names:
    if isinstance(stage, ast.LabelFilterStage):
        return names_of(stage.filter)
    return effects_of(stage).reads_labels
