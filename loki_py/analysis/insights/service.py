"""Sample log queries through the querier, and compute insights from the samples.

Sampling uses ordinary scans, so limits and deletes apply, and clusters work, as for any
query.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from loki_py.analysis.insights.patterns import INTERVALS
from loki_py.analysis.insights.reservoir import Reservoir
from loki_py.analysis.insights.sample import Sample, sample_of
from loki_py.analysis.insights.traces import TraceLine, id_fields, merged, trace_queries
from loki_py.base.runtime.clock import Clock
from loki_py.base.time_units import NS_PER_S
from loki_py.config.limits import Overrides
from loki_py.errors import QueryInvalid, QueryTimeout, RequestRejected
from loki_py.logql import ast
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of
from loki_py.model.levels import DETECTED_LEVEL, ERROR_LEVELS
from loki_py.model.results import Streams
from loki_py.querier import limits as rules
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.plan.planner import LeafScan
from loki_py.querier.plan.sampling import Sampling
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import LeafOutcome, Querier
from loki_py.scan.spec import Scan

WHOLE_BYTES_MAX = 512 << 20
"""A query that selects at most this many bytes of lines is scanned in full."""

SHARE_BYTES = 192 << 20
"""Of a larger one, a share of about this size is scanned. Packs are read beyond that,
so that small services have rows throughout; see `querier/plan/sampling.py`."""

ROW_BYTES = 256
"""The assumed size of a line in an ingester that has not said how large its lines
are."""

WIDENING = 8
"""If the scanned share holds too few matching lines to fill the sample, the scan is
repeated with a share that is this many times as large."""

ERRORS_BYTES_MAX = 16 << 30
"""If errors are few, a share of this size is searched for them. Rollups spare the
row groups that have none."""

BASELINE_FACTOR = 4
"""The default baseline is this many times as long as the selection."""

ANALYSIS_COPIES = 3
"""An analysis is assumed to need this many times the memory of its samples."""

Analysis = Callable[..., list[dict[str, Any]]]


@dataclass(frozen=True, slots=True)
class SampleRequest:
    """A request for at most `size` lines of a log query in [start_ns, end_ns).

    Attributes:
        counts_errors: whether to search for errors outside the sampled share, too.
    """

    query: str
    start_ns: int
    end_ns: int
    size: int
    tags: Mapping[str, str] = field(default_factory=dict)
    counts_errors: bool = False


@dataclass(frozen=True, slots=True)
class Insight:
    """A result, with its input samples and the warnings from scanning them."""

    items: list[dict[str, Any]]
    samples: Sequence[Sample]
    warnings: Sequence[str] = ()


class _StopAtOnce:
    """Ends a scan before it reads anything; only the index's estimate is wanted."""

    limit = rows_matched = 0

    def enough(self, _bound_ns: int, /) -> bool:
        return True


@dataclass(frozen=True, slots=True)
class InsightQuerier:
    """Computes insights for all tenants."""

    querier: Querier
    executor: QueryExecutor
    overrides: Overrides
    clock: Clock

    def baseline_ns(self, tenant: str, selection_ns: int) -> int:
        """Return the length of the default baseline, within the tenant's limit."""
        length_ns = max(BASELINE_FACTOR * selection_ns, 1)
        max_ns = self.overrides.limits_of(tenant).query_length_ns_max
        return min(length_ns, max_ns or length_ns)

    async def compute(
        self,
        tenant: str,
        analysis: Analysis,
        *requests: SampleRequest,
    ) -> Insight:
        """Draw a sample for each request, and call `analysis` with them.

        Raises: RequestRejected, Unavailable.
        """
        warnings: list[str] = []
        async with self._timeout(tenant):
            makers = [await self._draw(tenant, each, warnings) for each in requests]
            attempt = partial(self._analyze, analysis, makers)
            insight, _, _ = await self.querier.run(tenant, attempt)
        return replace(insight, warnings=list(dict.fromkeys(warnings)))

    async def trace(
        self, tenant: str, request: SampleRequest, trace_id: str, *, lines_max: int
    ) -> tuple[list[TraceLine], list[str]]:
        """Return the first lines that have an id, and warnings.

        Raises: RequestRejected, Unavailable.
        """
        query, _ = self._checked(tenant, request)
        analysis = partial(id_fields, id_chars=len(trace_id))
        allowed = self.overrides.limits_of(tenant).query_entries_max
        limit = min(lines_max, allowed or lines_max)
        search = RangeRequest("", request.start_ns, request.end_ns, NS_PER_S, limit)
        search = replace(
            search, newest_first=False, categorized=True, tags=request.tags
        )
        results, warnings = [], list[str]()
        async with self._timeout(tenant):
            fields = await self.compute(tenant, analysis, request)
            warnings += fields.warnings
            for text in trace_queries(query, trace_id, fields.items):
                search = replace(search, query=text)
                response = await self.querier.query_range(tenant, search)
                assert isinstance(response.result.data, Streams)
                results.append(response.result.data)
                warnings += response.warnings
        lines = await self.executor.call(partial(merged, results), tenant=tenant)
        if len(lines) >= limit:
            warnings.append(f"only the first {limit} lines with this id are shown")
        return lines[:limit], list(dict.fromkeys(warnings))

    @asynccontextmanager
    async def _timeout(self, tenant: str) -> AsyncIterator[None]:
        """Apply the tenant's query timeout to several queries together."""
        timeout_ns = self.overrides.limits_of(tenant).query_timeout_ns
        timeout_s = timeout_ns / NS_PER_S or None
        try:
            async with asyncio.timeout(timeout_s):
                yield
        except TimeoutError:
            raise QueryTimeout(
                f"query ran for more than {timeout_s} s, its limit"
            ) from None

    async def _analyze(
        self,
        analysis: Analysis,
        makers: Sequence[Callable[[], Sample]],
        context: QueryContext,
    ) -> tuple[Insight, list[LeafOutcome]]:
        """Parse and analyze the samples within the memory budget of queries."""

        def work() -> Insight:
            samples = []
            for make in makers:
                context.checkpoint()
                samples.append(make())
                context.memory.set(make, ANALYSIS_COPIES * samples[-1].size_bytes)
            return Insight(analysis(*samples), samples)

        return await self.executor.call(work, tenant=context.tenant), []

    async def _draw(
        self, tenant: str, request: SampleRequest, warnings: list[str]
    ) -> Callable[[], Sample]:
        """Read the rows of a sample, and return the function that parses them."""
        query, scan = self._checked(tenant, request)
        reservoir = Reservoir(query, request.size)
        if scan is not None:
            reservoir = await self._filled(tenant, request, query, scan, warnings)
        drawn = await self.executor.call(reservoir.finish, tenant=tenant)
        times = {"start_ns": request.start_ns, "end_ns": request.end_ns}
        shares = reservoir.others.share, reservoir.errors.share
        return partial(sample_of, query, drawn, shares=shares, **times)

    async def _filled(
        self,
        tenant: str,
        request: SampleRequest,
        query: ast.LogQuery,
        scan: Scan,
        warnings: list[str],
    ) -> Reservoir:
        """Read as much of the range as the sample needs."""
        size = request.size

        async def read(query: ast.LogQuery, share: float) -> Reservoir:
            whole = _scan_of(query, start_ns=scan.start_ns, end_ns=scan.end_ns)
            return await self._read(tenant, query, whole, (size, share), warnings)

        size_bytes = await self._size_bytes_of(tenant, query, scan)
        share = SHARE_BYTES / size_bytes if size_bytes > WHOLE_BYTES_MAX else 1.0
        reservoir = await read(query, share)
        while share < 1 and reservoir.rows_matched < size:
            share = min(1.0, share * WIDENING)
            reservoir = await read(query, share)
        errors, wider = (
            reservoir.errors,
            min(1.0, ERRORS_BYTES_MAX / max(size_bytes, 1)),
        )
        are_few = errors.matched.total() * wider / share <= errors.size
        if request.counts_errors and share < wider and are_few:
            # If the tenant's limits do not allow the longer scan, the estimate stands.
            with suppress(RequestRejected):
                reservoir.errors = (await read(_only_errors(query), wider)).errors
        return reservoir

    def _checked(
        self, tenant: str, request: SampleRequest
    ) -> tuple[ast.LogQuery, Scan | None]:
        """Return the query and its scan; the scan is None if the range is too old."""
        limits = self.overrides.limits_of(tenant)
        query = parse(request.query)
        if not isinstance(query, ast.LogQuery):
            raise QueryInvalid("expected a log query, not a metric query")
        rules.check_query(limits, request.query, query, tags=request.tags)
        span = rules.clamped_span(
            limits,
            start_ns=request.start_ns,
            end_ns=request.end_ns,
            now_ns=self.clock.now_ns(),
        )
        if span is None:
            return query, None
        rules.check_length(limits, span.end_ns - span.start_ns)
        return query, _scan_of(query, start_ns=span.start_ns, end_ns=span.end_ns)

    async def _size_bytes_of(self, tenant: str, query: ast.LogQuery, scan: Scan) -> int:
        """Estimate the bytes of a scan's lines, without reading any."""

        async def attempt(context: QueryContext) -> tuple[int, list[LeafOutcome]]:
            leaf = LeafScan(scan, Reservoir(query, 0), _StopAtOnce())
            outcome = await self.querier.scan(context, leaf)
            recent = (f for each in outcome.selected.tenants for f in each.recent)
            recent_bytes = sum(
                f.line_bytes_max or f.rows_max * ROW_BYTES for f in recent
            )
            return outcome.selected.line_bytes + recent_bytes, [outcome]

        return (await self.querier.run(tenant, attempt))[0]

    async def _read(
        self,
        tenant: str,
        query: ast.LogQuery,
        scan: Scan,
        amount: tuple[int, float],
        warnings: list[str],
    ) -> Reservoir:
        """Sample rows; `amount` is their number per pool, and the share to scan."""
        size, share = amount
        sampling = Sampling(scan.start_ns, scan.end_ns, share, INTERVALS)

        async def attempt(context: QueryContext) -> tuple[Reservoir, list[LeafOutcome]]:
            reservoir = Reservoir(query, size, share)
            leaf = LeafScan(scan, reservoir, sampling=sampling if share < 1 else None)
            outcome = await self.querier.scan(context, leaf)
            await self.executor.call(reservoir.collected)  # frees the spare rows
            return reservoir, [outcome]

        reservoir, _, missing = await self.querier.run(tenant, attempt)
        warnings += missing
        return reservoir


def _scan_of(query: ast.LogQuery, *, start_ns: int, end_ns: int) -> Scan:
    [leaf] = plan_of(query, start_ns=start_ns, end_ns=end_ns).leaves
    return replace(leaf.scan, columns=Reservoir(query, 0).columns, rows_wanted=0)


def _only_errors(query: ast.LogQuery) -> ast.LogQuery:
    errors = parse(f'{{any="stream"}} | {DETECTED_LEVEL}=~"{ERROR_LEVELS}"')
    assert isinstance(errors, ast.LogQuery)
    return replace(query, stages=(*errors.stages, *query.stages))
