"""Derive from a query's filters which strings and labels an entry must have."""

from collections.abc import Sequence
from itertools import takewhile

from loki_py.logql import ast
from loki_py.logql.exec.frame import DUPLICATE_SUFFIX
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.required_strings import ALTERNATIVES_MAX, required_strings
from loki_py.logql.stages.label_filter import names_of
from loki_py.logql.stages.line_filter import literal_of
from loki_py.logql.stages.pipeline import Pipeline, split_line_filters
from loki_py.logql.stages.registry import effects_of
from loki_py.logql.stages.stage import Wants, Writes
from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.rollups import ROLLUP_NAMES
from loki_py.scan.prefilter import LabelNeedle, LineNeedle, Prefilter

_Labels = tuple[LabelNeedle, ...]


def prefilter_of(stages: Sequence[ast.Stage]) -> Prefilter:
    """Return the conditions that a stored entry must meet to pass the stages."""
    filters, rest = split_line_filters(stages)
    lines = (needle for each in filters for needle in _line_needles(each))
    return Prefilter(
        tuple(dict.fromkeys(lines)),
        _label_needles(rest),
        _parsed_values(rest),
        _row_filter(rest),
        _level_filter(rest),
    )


def _line_needles(stage: ast.LineFilter) -> list[LineNeedle]:
    if (literal := literal_of(stage)) is not None:
        return [LineNeedle((literal,), is_exact=True)]
    return [*map(LineNeedle, required_strings(stage))]


def _label_needles(stages: Sequence[ast.Stage]) -> tuple[_Labels, ...]:
    found: list[_Labels] = []
    parsed = False
    for stage in stages:
        effects = effects_of(stage)
        if effects.changes_line or effects.writes_labels is Writes.ANYTHING:
            break
        parsed |= effects.is_parser
        if isinstance(stage, ast.LabelFilterStage):
            found += _required_labels(stage.filter, parsed=parsed)
    return tuple(dict.fromkeys(found))


def _parsed_values(stages: Sequence[ast.Stage]) -> tuple[tuple[str, str], ...]:
    """Return the (label, value) pairs that equality filters after a parser require.

    The search stops at the first stage that may write arbitrary lines or labels.
    """
    conditions: list[ast.LabelFilter] = []
    is_parsed = False
    for stage in stages:
        effects = effects_of(stage)
        if Writes.ANYTHING in {effects.writes_line, effects.writes_labels}:
            break
        is_parsed |= effects.is_parser
        if is_parsed and isinstance(stage, ast.LabelFilterStage):
            conditions.append(stage.filter)
    found = []
    while conditions:
        match conditions.pop():
            case ast.AndFilter(left, right):
                conditions += [left, right]
            case ast.StringFilter(Matcher(name, MatchType.EQUAL, value)) if value:
                found.append((name, value))
    return tuple(pair for pair in found if _is_stored(pair[0]))


def _required_labels(condition: ast.LabelFilter, *, parsed: bool) -> list[_Labels]:
    """Return sets of labels; a passing row has at least one label from each set."""
    match condition:
        case ast.AndFilter(left, right) | ast.OrFilter(left, right):
            first, second = (_required_labels(f, parsed=parsed) for f in (left, right))
            if isinstance(condition, ast.AndFilter):
                return first + second
            either = [a + b for a, b in zip(first[:1], second[:1], strict=False)]
            return [labels for labels in either if len(labels) <= ALTERNATIVES_MAX]
        case ast.StringFilter(Matcher(name, MatchType.EQUAL, value)) if (
            value and _is_stored(name) and not name.endswith(DUPLICATE_SUFFIX)
        ):
            return [(LabelNeedle(name, value, parsed),)]
        case _:
            return []


def _is_stored(name: str) -> bool:
    """Return whether a label can come from stored data.

    Error labels and a federated query's `__tenant_id__` are set after rows are read.
    """
    return not name.endswith("__")


def _row_filter(stages: Sequence[ast.Stage]) -> _MetadataFilter | None:
    """Return the label filters that come before any stage that changes labels."""
    filters = []
    for stage in stages:
        if not isinstance(stage, ast.LabelFilterStage):
            break
        if not all(map(_is_stored, names_of(stage.filter))):
            break
        filters.append(stage)
    return _MetadataFilter(filters) if filters else None


def _level_filter(stages: Sequence[ast.Stage]) -> _MetadataFilter | None:
    """Return the leading filters on levels, except those that Bloom filters serve."""
    filters = [
        stage
        for stage in takewhile(lambda s: isinstance(s, ast.LabelFilterStage), stages)
        if isinstance(stage, ast.LabelFilterStage) and _is_level_test(stage.filter)
    ]
    return _MetadataFilter(filters) if filters else None


def _is_level_test(condition: ast.LabelFilter) -> bool:
    match condition:
        case ast.StringFilter(Matcher(name, kind, _)):
            return name in ROLLUP_NAMES and kind is not MatchType.EQUAL
        case _:
            return False


class _MetadataFilter:
    """A `scan.prefilter.RowFilter` of label filters."""

    def __init__(self, stages: Sequence[ast.Stage]) -> None:
        self._pipeline = Pipeline(stages, Wants(labels=frozenset(), line=False))
        self._tables = StreamTables()
        self.metadata = self._pipeline.columns.metadata or frozenset()

    def matching(self, batch: EntryBatch) -> Rows:
        return self._pipeline.run(batch, self._tables.of(batch.streams)).row
