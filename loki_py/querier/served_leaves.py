"""Evaluate leaves of plans for queriers in other processes.

Owns an executor, so units are cut, joined, read by several threads and skipped exactly
as for a local query. It shares no threads with the queries of this process, because
these wait for other processes.
"""

from collections.abc import Callable, Sequence
from dataclasses import field
from functools import lru_cache
from typing import Any

from loki_py.logql.exec.range_leaf import RangePartial, joined
from loki_py.logql.parser import parse
from loki_py.logql.plan import LogPlan
from loki_py.logql.question import LeafQuestion
from loki_py.model.scan import ReadStats
from loki_py.model.units import ScanUnit
from loki_py.model.values import dataclass
from loki_py.querier.executor import QueryExecutor
from loki_py.querier.plan_leaf import PlanLeaf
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
        plan = asked.plan(expr)
        leaf = plan.leaves[question.leaf]
        told: _Newest | _Samples = (
            _Newest(plan, leaf, take)
            if isinstance(plan, LogPlan)
            else _Samples(plan, leaf, take)
        )
        outcome = await self._executor.run_leaf(
            units,
            leaf.scan,
            told,
            watch=_Unwatched(),
            stops_early=isinstance(plan, LogPlan),
            by_line=leaf.evaluator.by_line,
            results=self._results.of_leaf(asked, expr, question.leaf),
        )
        stats = outcome.stats
        read_bytes = stats.head_bytes + stats.block_bytes + stats.metadata_bytes
        if told.rows_count > ROWS_AT_ONCE_MAX or read_bytes > BYTES_AT_ONCE_MAX:
            await self._executor.call(told.end)
        else:
            told.end()
        return stats

    def close(self) -> None:
        """Wait for the units at work."""
        self._executor.close()


@dataclass(frozen=True, slots=True)
class _Newest(PlanLeaf):
    """A log query's leaf, sent at the end: the entries that may be needed."""

    plan: LogPlan
    take: Callable[[Any], None]

    @property
    def rows_count(self) -> int:
        return self.plan.evaluator.rows_kept

    def end(self) -> None:
        for partial in self.plan.evaluator.collected():
            self.take(partial)


@dataclass(frozen=True, slots=True)
class _Samples(PlanLeaf):
    """A range aggregation's leaf, sent while it runs, many partial results as one."""

    take: Callable[[Any], None]
    held: list[RangePartial] = field(default_factory=list)

    @property
    def rows_count(self) -> int:
        return sum(len(each.block.series) for each in self.held)

    def add(self, partial: Sequence[RangePartial]) -> None:
        self.held.extend(partial)
        if self.rows_count >= JOINED_ROWS:
            self.end()

    def end(self) -> None:
        if self.held:
            self.take((joined(self.held),))
            self.held.clear()


class _Unwatched:
    """Checks no limits: the querier that got the query does that."""

    def note(self, stats: ReadStats) -> None:
        """Let the query go on."""
