"""Needles of a query: the strings and labels that its filters require of an entry."""

from collections.abc import Sequence

from loki_py.logql import ast
from loki_py.logql.exec.frame import DUPLICATE_SUFFIX
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.required_strings import ALTERNATIVES_MAX, required_strings
from loki_py.logql.stages.label_filter import names_of
from loki_py.logql.stages.pipeline import Pipeline
from loki_py.logql.stages.stage import Wants
from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.matchers import Matcher, MatchType
from loki_py.scan.needles import LabelNeedle, Needles

_Labels = tuple[LabelNeedle, ...]

_PARSERS = ast.JsonParser | ast.LogfmtParser | ast.RegexpParser | ast.PatternParser
"""Stages that set labels to parts of the line, and change nothing else."""


def needles_of(stages: Sequence[ast.Stage]) -> Needles:
    """Return what entries that pass the stages have, as they are stored."""
    return Needles(
        required_strings(stages), _label_needles(stages), _row_filter(stages)
    )


def _label_needles(stages: Sequence[ast.Stage]) -> tuple[_Labels, ...]:
    found: list[_Labels] = []
    parsed = False
    for stage in stages:
        if isinstance(stage, ast.LabelFilterStage):
            found += _required_labels(stage.filter, parsed=parsed)
        elif isinstance(stage, _PARSERS):
            parsed = True
        elif not isinstance(stage, ast.LineFilter | ast.Drop | ast.Keep):
            break
    return tuple(dict.fromkeys(found))


def _required_labels(condition: ast.LabelFilter, *, parsed: bool) -> list[_Labels]:
    """Return sets of labels; a row that passes the filter has one of each set."""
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
    """Errors and a federated query's `__tenant_id__` are set after rows were read."""
    return not name.endswith("__")


def _row_filter(stages: Sequence[ast.Stage]) -> "_MetadataFilter | None":
    """Return the label filters that come before any stage that changes labels."""
    filters = []
    for stage in stages:
        if isinstance(stage, ast.LineFilter):
            continue
        if not isinstance(stage, ast.LabelFilterStage):
            break
        if not all(map(_is_stored, names_of(stage.filter))):
            break
        filters.append(stage)
    return _MetadataFilter(filters) if filters else None


class _MetadataFilter:
    """A `scan.needles.RowFilter` of label filters."""

    def __init__(self, stages: Sequence[ast.Stage]) -> None:
        self._pipeline = Pipeline(stages, Wants(labels=frozenset(), line=False))
        self._tables = StreamTables()
        self.metadata = self._pipeline.columns.metadata or frozenset()

    def matching(self, batch: EntryBatch) -> Rows:
        return self._pipeline.run(batch, self._tables.of(batch.streams)).row
