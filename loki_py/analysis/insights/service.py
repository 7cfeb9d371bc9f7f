"""Sample log queries through the querier, and compute insights from the samples."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from loki_py.analysis.insights.reservoir import Reservoir
from loki_py.analysis.insights.sample import Sample, sample_of
from loki_py.analysis.insights.traces import TraceLine, id_fields, merged, trace_queries
from loki_py.analysis.patterns.counts import Counts, Steps, is_countable
from loki_py.analysis.patterns.querier import counted
from loki_py.analysis.scans import Scans
from loki_py.base.runtime.clock import Clock
from loki_py.base.time_units import NS_PER_S
from loki_py.config.limits import Overrides
from loki_py.errors import QueryInvalid, RequestRejected
from loki_py.logql import ast
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of
from loki_py.model.levels import DETECTED_LEVEL, ERROR_LEVELS
from loki_py.model.results import Streams
from loki_py.querier import limits as rules
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.plan.sampling import INTERVALS
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import LeafOutcome, Querier
from loki_py.scan.spec import Scan

ERRORS_BYTES_MAX = 16 << 30
"""If errors are few, a share of this size is searched for them. Rollups spare the
row groups that have none."""

COUNTED_FACTOR = 10
"""Messages are counted if there are this many times as many lines as the sample takes.
The sample then only gives examples and errors, so little more than its size is read."""

COUNTED_ROWS_MAX = 1_000_000
"""Counting more rows takes much longer than a sample, whose time has a bound."""

COMMON_ERRORS_SHARE = 0.01
"""With more errors, few row groups lack one, so a scan for them alone saves nothing."""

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
        counts_messages: whether the sample should have `counts`, where that pays.
    """

    query: str
    start_ns: int
    end_ns: int
    size: int
    tags: Mapping[str, str] = field(default_factory=dict)
    counts_errors: bool = False
    counts_messages: bool = False


@dataclass(frozen=True, slots=True)
class Insight:
    """A result, with its input samples and the warnings from scanning them."""

    items: list[dict[str, Any]]
    samples: Sequence[Sample]
    warnings: Sequence[str] = ()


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
        scans = Scans(self.querier, tenant)
        async with self.querier.deadline(tenant):
            makers = [await self._draw(scans, each) for each in requests]
            attempt = partial(self._analyze, analysis, makers)
            insight, _, _ = await self.querier.run(tenant, attempt)
        return replace(insight, warnings=list(scans.warnings))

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
        async with self.querier.deadline(tenant):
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

    async def _analyze(
        self,
        analysis: Analysis,
        makers: Sequence[Callable[..., Sample]],
        context: QueryContext,
    ) -> tuple[Insight, list[LeafOutcome]]:
        """Parse and analyze the samples within the memory budget of queries."""

        def reserve(part: object, size_bytes: int) -> None:
            context.memory.set(part, ANALYSIS_COPIES * size_bytes)

        def work() -> Insight:
            samples = []
            for make in makers:
                context.checkpoint()
                samples.append(make(reserve=partial(reserve, make)))
                reserve(make, samples[-1].size_bytes)
            return Insight(analysis(*samples), samples)

        return await self.executor.call(work, tenant=context.tenant), []

    async def _draw(
        self, scans: Scans, request: SampleRequest
    ) -> Callable[..., Sample]:
        """Read the rows of a sample, and return the function that parses them."""
        query, scan = self._checked(scans.tenant, request)
        reservoir = Reservoir(query, request.size)
        counts = None
        if scan is not None:
            reservoir, counts = await _filled(scans, request, query, scan)
        drawn = await self.executor.call(reservoir.finish, tenant=scans.tenant)
        return partial(
            sample_of,
            query,
            drawn,
            start_ns=request.start_ns,
            end_ns=request.end_ns,
            shares=(reservoir.others.share, reservoir.errors.share),
            counts=counts,
        )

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


async def _filled(
    scans: Scans, request: SampleRequest, query: ast.LogQuery, scan: Scan
) -> tuple[Reservoir, Counts | None]:
    """Read as much of the range as the sample needs."""
    size = request.size
    extent = await scans.extent_of(scan)
    share = extent.share
    wider = min(1.0, ERRORS_BYTES_MAX / max(extent.line_bytes, 1))
    counts = None
    pays = COUNTED_FACTOR * size < extent.rows <= COUNTED_ROWS_MAX
    if request.counts_messages and pays and is_countable(query):
        step_ns = -((request.start_ns - request.end_ns) // INTERVALS)
        counts = await counted(scans, query, extent, Steps(request.start_ns, step_ns))
        share, wider = (min(share, each) for each in _shares_for(size, counts))
        scan = replace(scan, start_ns=extent.start_ns, end_ns=extent.end_ns)
    new = partial(Reservoir, query, size)
    reservoir = await scans.read(
        scan, new, share, rows_min=size // 4 if counts else size
    )
    errors = reservoir.errors
    are_few = errors.matched.total() * wider / errors.share <= errors.size
    wants_errors = counts is not None or (request.counts_errors and are_few)
    if wants_errors and errors.share < wider:
        query = _only_errors(query)
        scan = _scan_of(query, start_ns=scan.start_ns, end_ns=scan.end_ns)
        # If the tenant's limits do not allow the longer scan, the estimate stands.
        with suppress(RequestRejected):
            found = await scans.read(scan, partial(Reservoir, query, size), wider)
            reservoir.errors = found.errors
    return reservoir, counts


def _shares_for(size: int, counts: Counts) -> tuple[float, float]:
    """Return the shares of all lines and of errors that a sample needs."""
    is_error = counts.lines["level"].str.contains(f"^(?:{ERROR_LEVELS})")
    lines_count = max(float(counts.lines["weight"].sum()), 1)
    errors_count = float(counts.lines["weight"].filter(is_error).sum())
    wider = size / errors_count if errors_count else 0
    are_common = errors_count >= COMMON_ERRORS_SHARE * lines_count
    return wider if are_common else size / lines_count, wider


def _scan_of(query: ast.LogQuery, *, start_ns: int, end_ns: int) -> Scan:
    [leaf] = plan_of(query, start_ns=start_ns, end_ns=end_ns).leaves
    return replace(leaf.scan, columns=Reservoir(query, 0).columns, rows_wanted=0)


def _only_errors(query: ast.LogQuery) -> ast.LogQuery:
    errors = parse(f'{{any="stream"}} | {DETECTED_LEVEL}=~"{ERROR_LEVELS}"')
    assert isinstance(errors, ast.LogQuery)
    return replace(query, stages=(*errors.stages, *query.stages))
