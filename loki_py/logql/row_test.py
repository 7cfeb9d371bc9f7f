"""Find the entries that pass the stages of a log query, for delete requests.

An entry that the query would return is deleted, even if it is returned with an error
label.
"""

from collections.abc import Sequence

import numpy as np

from loki_py.logql import ast
from loki_py.logql.exec.log_leaf import filtering, surviving, with_used_streams
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.logql.stages.registry import effects_of
from loki_py.model.batch import EntryBatch
from loki_py.model.tombstones import Mask, RowTest


def row_test_of(stages: Sequence[ast.Stage]) -> RowTest | None:
    """Return a thread-safe test for which entries pass; None if all do."""
    return _RowTest(stages) if any(map(_is_filter, stages)) else None


class _RowTest:
    def __init__(self, stages: Sequence[ast.Stage]) -> None:
        self._stages, self._pipeline = stages, filtering(stages)

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle only the stages; another process compiles them again."""
        return _RowTest, (self._stages,)

    def __call__(self, batch: EntryBatch) -> Mask:
        found = np.zeros(len(batch), np.bool_)
        # Use only the pushed data, never a column that was derived from it.
        pushed = EntryBatch(
            batch.streams,
            batch.stream,
            batch.timestamp_ns,
            batch.line,
            batch.metadata,
            batch.metadata_rest,
        )
        own = with_used_streams(pushed)
        found[surviving(self._pipeline, own, StreamTable(own.streams))] = True
        return found


def _is_filter(stage: ast.Stage) -> bool:
    if isinstance(stage, ast.LineFilter):
        # Every line contains the empty string, but only empty lines match `|> ""`.
        searches = stage.op in {ast.LineFilterOp.CONTAINS, ast.LineFilterOp.REGEXP}
        return not (searches and any(not term.value for term in stage.terms))
    return effects_of(stage).drops_rows
