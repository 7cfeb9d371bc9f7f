"""Pipelines: stages in order, each compiled for what the later ones read."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import Any

import numpy as np
import polars as pl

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
from loki_py.logql.required_strings import required_strings
from loki_py.logql.stages.captures import pattern, regexp
from loki_py.logql.stages.drop_keep import (
    decolorize,
    drop,
    dropped_errors,
    keep,
    kept_names,
)
from loki_py.logql.stages.drop_keep import reads as drop_keep_reads
from loki_py.logql.stages.formats import (
    label_format,
    label_reads,
    label_reads_entry,
    line_format,
    line_reads,
)
from loki_py.logql.stages.label_filter import early_test_of, label_filter, names_of
from loki_py.logql.stages.label_filter import reads as label_filter_reads
from loki_py.logql.stages.label_filter import test_of as filter_test
from loki_py.logql.stages.line_filter import line_filter, literals_of, test_of
from loki_py.logql.stages.parsers import json, logfmt, unpack
from loki_py.logql.stages.promoted import PromotedFields
from loki_py.logql.stages.search import LabelValues, LiteralSearch
from loki_py.logql.stages.stage import Apply, Hints, Names, Test, Wants, common, union
from loki_py.model.batch import EntryBatch
from loki_py.model.matchers import Matcher, MatchType
from loki_py.scan.spec import Columns

Build = Callable[[Any, Wants], Apply]


@dataclass(frozen=True, slots=True)
class StageKind:
    """How a kind of stage is made, and what it reads.

    Attributes:
        build: the stage's function, for what later stages want.
        labels: the label names that it reads.
        line: whether it reads the line or the timestamp.
        passes: the only labels that remain after it; None for all.
        drops: labels that it removes from every row.
    """

    build: Build
    labels: Callable[[Any], Names] = lambda _: frozenset()
    line: Callable[[Any], bool] = lambda _: True
    passes: Callable[[Any], Names] = lambda _: None
    drops: Callable[[Any], frozenset[str]] = lambda _: frozenset()

    def wants_before(self, stage: ast.Stage, after: Wants) -> Wants:
        """Return what the stage and all after it read."""
        labels = common(after.labels, self.passes(stage))
        if labels is not None:
            labels -= self.drops(stage)
        labels = union(labels, self.labels(stage))
        return replace(after, labels=labels, line=after.line or self.line(stage))


def _never(_: ast.Stage) -> bool:
    return False


STAGES: dict[type, StageKind] = {
    ast.LineFilter: StageKind(line_filter),
    ast.JsonParser: StageKind(json),
    ast.LogfmtParser: StageKind(logfmt),
    ast.RegexpParser: StageKind(regexp),
    ast.PatternParser: StageKind(pattern),
    ast.UnpackParser: StageKind(unpack),
    ast.LabelFilterStage: StageKind(label_filter, label_filter_reads, _never),
    ast.LineFormat: StageKind(line_format, line_reads),
    ast.LabelFormat: StageKind(label_format, label_reads, label_reads_entry),
    ast.Drop: StageKind(drop, drop_keep_reads, _never, drops=dropped_errors),
    ast.Keep: StageKind(keep, drop_keep_reads, _never, passes=kept_names),
    ast.Decolorize: StageKind(decolorize),
}
"""Every stage of the language; adding one is a row here and a file beside."""


_EXTRACTING = ast.JsonParser | ast.LogfmtParser | ast.UnpackParser
_PARSERS = _EXTRACTING | ast.RegexpParser | ast.PatternParser
_REWRITING = ast.LineFormat | ast.UnpackParser | ast.Decolorize
"""Stages that change the line."""
_BY_LINE = ast.LineFormat | ast.LabelFormat | ast.Decolorize | ast.RegexpParser
"""Stages that may take long for a line: they look at each one, or try a pattern."""


class Pipeline:
    """Stages in order, compiled for what the caller reads of their result.

    Attributes:
        columns: what a reader must load for it.
        extracts_all: whether some parser extracts every label of a line.
        is_empty: whether stages do nothing, so that every row survives as it is.
        by_line: whether a stage may take long for each line.
        promoted: the first stage, or `| json | logfmt`, if fields can replace lines.
    """

    def __init__(self, stages: Sequence[ast.Stage], wants: Wants) -> None:
        self.is_empty = all(map(_only_drops_errors, stages))
        leading, rest = split_line_filters(stages)
        self._line_tests = [(literals_of([one]), test_of(one)) for one in leading]
        applied: list[Apply] = []
        self.promoted: PromotedFields | None = None
        runs_both = rest[:2] == [ast.JsonParser(), ast.LogfmtParser()]
        self._promoted_count = 2 if runs_both else 1
        for at, stage in reversed([*enumerate(rest, 1)]):
            kind = STAGES[type(stage)]
            applied.append(kind.build(stage, wants))
            if at == self._promoted_count and not leading:
                self.promoted = PromotedFields.of(rest[0], wants, runs_both=runs_both)
            wants = kind.wants_before(stage, wants)
        self._stages = applied[::-1]
        parses = any(isinstance(stage, _EXTRACTING) for stage in stages)
        self.extracts_all = parses and wants.labels is None
        self.by_line = self.extracts_all or any(
            isinstance(stage, _BY_LINE) for stage in stages
        )
        self._reads_line = wants.line
        names = wants.labels
        # Whether a stored name is taken decides what a parsed label is called.
        self._metadata = None
        if names is not None:
            self._metadata = metadata_sources(names - {ERROR, ERROR_DETAILS})
        self.columns = Columns(
            line=wants.line or bool(self._line_tests),
            metadata=self._metadata,
            in_place=True,
            search=_search_of(leading, rest),
        )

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
        stages = self._stages
        if batch.fields is not None:
            assert self.promoted is not None
            self.promoted.apply(frame, batch.fields)
            stages = stages[self._promoted_count :]
        for stage in stages:
            if len(frame) == 0:
                break
            stage(frame)
        return frame

    def _passing(self, batch: EntryBatch) -> tuple[pl.Series, Rows | None]:
        """Return the lines that pass the leading filters, and their rows unless all."""
        lines, rows = pl.Series(batch.line), None
        tests = [test for found, test in self._line_tests if batch.found not in found]
        for test in tests:
            keep = test(lines)
            if not keep.all():
                rows = np.flatnonzero(keep) if rows is None else rows[keep]
                if self._reads_line or test is not tests[-1]:
                    lines = lines.filter(pl.Series(keep))
        return lines, rows


def _search_of(
    leading: Sequence[ast.LineFilter], rest: Sequence[ast.Stage]
) -> LiteralSearch | None:
    inexact = required_strings([each for each in leading if not literals_of([each])])
    return LiteralSearch(literals_of(leading), required_values(rest), inexact) or None


def split_line_filters(
    stages: Sequence[ast.Stage],
) -> tuple[list[ast.LineFilter], list[ast.Stage]]:
    """Return the filters that see the stored line, which run first, and the rest."""
    unchanged = [*takewhile(lambda stage: not isinstance(stage, _REWRITING), stages)]
    filters = [stage for stage in unchanged if isinstance(stage, ast.LineFilter)]
    others = [stage for stage in unchanged if not isinstance(stage, ast.LineFilter)]
    return filters, [*others, *stages[len(unchanged) :]]


def _only_drops_errors(stage: ast.Stage) -> bool:
    """Return whether a stage drops nothing but errors."""
    return isinstance(stage, ast.Drop) and all(
        target.name in {ERROR, ERROR_DETAILS} for target in stage.targets
    )


def required_values(stages: Sequence[ast.Stage]) -> LabelValues:
    """Return the values that filters require of labels that only parsers have set.

    A parser finds a value only in a line that contains it, or escapes that spell it.
    """
    conditions: list[ast.LabelFilter] = []
    is_parsed = False
    for stage in stages:
        if isinstance(stage, ast.LineFormat | ast.LabelFormat | ast.Decolorize):
            break
        is_parsed |= isinstance(stage, _PARSERS)
        if is_parsed and isinstance(stage, ast.LabelFilterStage):
            conditions.append(stage.filter)
    found = []
    while conditions:
        match conditions.pop():
            case ast.AndFilter(left, right):
                conditions += [left, right]
            case ast.StringFilter(Matcher(name, MatchType.EQUAL, value)) if value:
                found.append((name, value))
            case _:
                pass
    # Errors and a federated query's `__tenant_id__` are set after lines were read.
    return tuple(pair for pair in found if not pair[0].endswith("__"))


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
        filters=_early_filters(stages, only_sure=bool(grouping)),
    )


def _early_filters(stages: Sequence[ast.Stage], *, only_sure: bool) -> dict[str, Test]:
    """Return what parsers apply to the labels that they find.

    Loki has them apply the first filter of each label wherever it stands, so that
    it sees the label as parsed, and an error that it sets is seen by the stages
    before it. Only where series are grouped by labels the stages keep their order.

    Args:
        only_sure: whether to leave out what does not come to the same as filtering
            where the filter stands.
    """
    filters: dict[str, Test] = {}
    for stage in stages:
        if only_sure and _changes_labels(stage):
            break
        if not isinstance(stage, ast.LabelFilterStage):
            continue
        if isinstance(stage.filter, ast.AndFilter | ast.OrFilter):
            continue
        test = early_test_of(stage.filter) if only_sure else filter_test(stage.filter)
        if test is not None:
            (name,) = names_of(stage.filter)
            filters.setdefault(name, test)
    return filters


def _changes_labels(stage: ast.Stage) -> bool:
    """Return whether a stage may change or remove labels that a parser found."""
    if isinstance(stage, ast.JsonParser | ast.LogfmtParser):
        return bool(stage.extractions)
    return isinstance(stage, ast.LabelFormat | ast.Drop | ast.Keep)


def _required(stage: ast.Stage) -> Names:
    if isinstance(stage, ast.LabelFilterStage):
        return names_of(stage.filter)
    return STAGES[type(stage)].labels(stage)
