"""Evaluate leaves of plans for queriers in other processes.

Owns an executor, so units are cut, joined, read by several threads and skipped exactly
as for a local query. It shares no threads with the queries of this process, because
these wait for other processes.
"""

from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any

from loki_py.logql.exec.log_leaf import LogEvaluator
from loki_py.logql.exec.range_leaf import RangeEvaluator, RangePartial, joined
from loki_py.logql.parser import parse
from loki_py.logql.question import LeafQuestion
from loki_py.model.scan import ReadStats
from loki_py.model.units import ScanUnit
from loki_py.querier.executor import QueryExecutor
from loki_py.querier.result_cache import ResultCache

JOINED_ROWS = 50_000
"""Samples that are sent together: sending a few costs the same."""


ROWS_AT_ONCE_MAX = 10_000
"""Up to this many rows are encoded on the event loop, because a thread costs more."""

QUERIES_KEPT = 128
"""Parsed queries that are kept: all shares of a query have the same text, and
dashboards repeat it every few seconds."""

BYTES_AT_ONCE_MAX = 4 << 20
"""The largest size of these rows: the event loop cannot wait until they are sent."""

_parsed = lru_cache(maxsize=QUERIES_KEPT)(parse)


class ServedLeaves:
    """Evaluates the leaves that others ask for; a `replicas.serving.LeafRunner`.

    Args:
        results: partial results that are kept; default: its own.
    """

    def __init__(self, results: ResultCache | None = None) -> None:
        self._results = results or ResultCache()
        self._executor = QueryExecutor(
            threads_count=0, concurrent_max=0, outstanding_max=0
        )

    async def run(
        self,
        units: Sequence[ScanUnit],
        question: LeafQuestion,
        take: Callable[[Any], None],
    ) -> ReadStats:
        """Evaluate a leaf and pass its partial results to `take`; see `LeafRunner`.

        Raises: QueryInvalid, DataUnreadable, Unavailable.
        """
        asked = question.question
        expr = _parsed(asked.text)
        leaf = asked.plan(expr).leaves[question.leaf]
        evaluator = leaf.evaluator
        sent = (
            _Samples(evaluator, take) if isinstance(evaluator, RangeEvaluator) else None
        )
        outcome = await self._executor.run_leaf(
            units,
            leaf.scan,
            sent or evaluator,
            watch=_Unwatched(),
            stops_early=sent is None,
            by_line=evaluator.by_line,
            results=self._results.of_leaf(asked, expr, question.leaf),
        )

        def send_rest() -> None:
            if sent is not None:
                sent.send()
            elif isinstance(evaluator, LogEvaluator):
                for partial in evaluator.collected():
                    take(partial)

        stats, rows = outcome.stats, sent.rows if sent else evaluator.rows_kept
        read_bytes = stats.head_bytes + stats.block_bytes + stats.metadata_bytes
        if rows > ROWS_AT_ONCE_MAX or read_bytes > BYTES_AT_ONCE_MAX:
            await self._executor.call(send_rest)
        else:
            send_rest()
        return stats

    def close(self) -> None:
        """Wait for the units at work."""
        self._executor.close()


class _Samples:
    """Evaluates a range aggregation and sends its partial results, many as one."""

    def __init__(self, evaluator: RangeEvaluator, take: Callable[[Any], None]) -> None:
        self.map, self.enough = evaluator.map, evaluator.enough
        self.counts_times, self.map_times = evaluator.counts_times, evaluator.map_times
        self.rows = 0
        self._take = take
        self._held: list[RangePartial] = []

    def add(self, partial: Sequence[RangePartial]) -> None:
        self._held += partial
        self.rows += sum(len(each.block.series) for each in partial)
        if self.rows >= JOINED_ROWS:
            self.send()

    def send(self) -> None:
        if self._held:
            self._take((joined(self._held),))
        self._held, self.rows = [], 0


class _Unwatched:
    """Checks no limits: the querier that got the query does that."""

    def note(self, stats: ReadStats) -> None:
        """Let the query go on."""
