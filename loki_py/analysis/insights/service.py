"""Sample log queries through the querier, and compute insights from the samples."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from loki_py.analysis.insights.patterns import top_patterns, with_examples
from loki_py.analysis.insights.reservoir import Reservoir
from loki_py.analysis.insights.sample import Sample, sample_of
from loki_py.analysis.insights.traces import TraceLine, id_fields, merged, trace_queries
from loki_py.analysis.patterns.counting import EXACT_LINES_MAX, counted, sampled
from loki_py.analysis.patterns.counts import NO_COUNTS, Counts, Steps
from loki_py.analysis.patterns.texts import Keys
from loki_py.analysis.scans import Scans
from loki_py.base.runtime.clock import Clock
from loki_py.base.time_units import NS_PER_S
from loki_py.config.limits import Overrides
from loki_py.errors import QueryInvalid, RequestRejected
from loki_py.logql import ast
from loki_py.logql.exec.entry_ids import Page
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

SHAPED_ROWS_MAX = 1_000_000
"""Patterns of more rows are estimated. Counting all their shapes would take longer."""

MASKED_FACTOR = 2
"""An estimate of patterns masks this many times the lines of a sample."""

BASELINE_FACTOR = 4
"""The default baseline is this many times as long as the selection."""

ANALYSIS_COPIES = 3
"""An analysis is assumed to need this many times the memory of its samples."""

Analysis = Callable[..., list[dict[str, Any]]]


@dataclass(frozen=True, slots=True)
class SampleRequest:
    """A request for at most `size` lines of a log query in [start_ns, end_ns).

    Attributes:
        counts_errors: whether to find the texts of errors, and to search for errors
            outside the sampled share.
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

    async def patterns(
        self, tenant: str, request: SampleRequest, *, patterns_max: int
    ) -> tuple[dict[str, Any], list[str]]:
        """Return the result of `top_patterns`, and warnings.

        Raises: RequestRejected, Unavailable.
        """
        scans = Scans(self.querier, tenant)
        query, scan = self._checked(tenant, request)
        async with self.querier.deadline(tenant):
            counts = await _keys_in(scans, request, query, scan) if scan else NO_COUNTS
            rank = partial(top_patterns, counts, patterns_max=patterns_max)
            return await self.executor.call(rank, tenant=tenant), list(scans.warnings)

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
        search = replace(search, newest_first=False, categorized=True)
        search = replace(search, tags=request.tags, page=Page(limit, names_all=True))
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
        if scan is not None:
            reservoir = await _filled(scans, request, query, scan)
        drawn = await self.executor.call(reservoir.finish, tenant=scans.tenant)
        return partial(
            sample_of,
            query,
            drawn,
            start_ns=request.start_ns,
            end_ns=request.end_ns,
            shares=(reservoir.others.share, reservoir.errors.share),
            has_keys=request.counts_errors,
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
) -> Reservoir:
    """Read as much of the range as the sample needs."""
    size = request.size
    extent = await scans.extent_of(scan)
    wider = min(1.0, ERRORS_BYTES_MAX / max(extent.line_bytes, 1))
    new = partial(Reservoir, query, size)
    reservoir = await scans.read(scan, new, extent.share, rows_min=size)
    errors = reservoir.errors
    are_few = errors.matched.total() * wider / errors.share <= errors.size
    if request.counts_errors and are_few and errors.share < wider:
        query = _only_errors(query)
        scan = _scan_of(query, start_ns=scan.start_ns, end_ns=scan.end_ns)
        # If the tenant's limits do not allow the longer scan, the estimate stands.
        with suppress(RequestRejected):
            found = await scans.read(scan, partial(Reservoir, query, size), wider)
            reservoir.errors = found.errors
    return reservoir


async def _keys_in(
    scans: Scans, request: SampleRequest, query: ast.LogQuery, scan: Scan
) -> Counts:
    """Count the keys of a query's lines, in INTERVALS steps."""
    keys, extent = Keys(query), await scans.extent_of(scan)
    steps = Steps(request.start_ns, -((request.start_ns - request.end_ns) // INTERVALS))
    uses_shapes = EXACT_LINES_MAX < extent.rows <= SHAPED_ROWS_MAX
    counts = await counted(
        scans,
        keys,
        extent,
        steps,
        uses_shapes=uses_shapes,
        masked_lines=MASKED_FACTOR * request.size,
    )
    if not counts.messages["example"].has_nulls():
        return counts
    return with_examples(
        counts, await sampled(scans, keys, extent, steps, request.size)
    )


def _scan_of(query: ast.LogQuery, *, start_ns: int, end_ns: int) -> Scan:
    [leaf] = plan_of(query, start_ns=start_ns, end_ns=end_ns).leaves
    return replace(leaf.scan, columns=Reservoir(query, 0).columns, rows_wanted=0)


def _only_errors(query: ast.LogQuery) -> ast.LogQuery:
    errors = parse(f'{{any="stream"}} | {DETECTED_LEVEL}=~"{ERROR_LEVELS}"')
    assert isinstance(errors, ast.LogQuery)
    return replace(query, stages=(*errors.stages, *query.stages))
