"""Run queries under their tenant's limits: parse, select, plan, execute.

Owns nothing; the caller that created the executor and the sources closes them.
"""

import asyncio
import copy
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Mapping,
    Sequence,
)
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain
from typing import Any, NamedTuple

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.tasks import all_of
from loki_py.base.time_units import NS_PER_MS, NS_PER_S
from loki_py.cluster.protocols import EntrySource, WithWarnings, warnings_of
from loki_py.config.limits import Overrides
from loki_py.errors import DataUnreadable, QueryTimeout
from loki_py.logql import ast
from loki_py.logql.exec.entry_ids import Page
from loki_py.logql.parser import parse
from loki_py.logql.plan import Leaf, LogPlan, MetricPlan, Plan
from loki_py.logql.query_spec import LeafSpec, QuerySpec
from loki_py.logql.traits import is_repeatable
from loki_py.model.label_policy import LabelPolicy
from loki_py.model.matchers import Conditions
from loki_py.model.results import Data, Matrix, Result, Streams, Vector
from loki_py.model.stream_list import StreamList
from loki_py.querier import limits as rules
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.exec.leaf_run import LeafRun
from loki_py.querier.exec.shards import QueryShards
from loki_py.querier.memory import QueryMemory, Reservation
from loki_py.querier.meter import Meter, current_meter
from loki_py.querier.metrics import QueryMetrics
from loki_py.querier.plan.explain import LeafPlan, steps_of
from loki_py.querier.plan.tasks import LeafScan
from loki_py.querier.refreshes import Refresh, refresh_of
from loki_py.querier.requests import (
    InstantRequest,
    MetadataRequest,
    QueryCost,
    QueryResponse,
    RangeRequest,
    matcher_groups,
)
from loki_py.querier.result_cache import ResultCache
from loki_py.querier.shared_ranges import SharedRanges
from loki_py.querier.sources.catalog import Selected, Sources
from loki_py.querier.sources.federation import with_tenants_apart
from loki_py.scan.evaluators import Evaluator
from loki_py.scan.scopes import END_NS
from loki_py.scan.spec import ReadStats, Scan, Skipped
from loki_py.scan.stream_numbers import distinct_streams

INLINE_FINISH_BYTES_MAX = 64 << 10
"""An instant query that has reserved at most this much finishes on the event loop."""

SKIPPED_EXPECTED = 100
"""A page is read twice if more entries of its first timestamp precede it."""

DRILLDOWN = "grafana-lokiexplore-app"
"""The query tag `source` of Logs Drilldown, which prefers some series to an error."""


type Forward = Callable[[str, RangeRequest, Sources], Awaitable[QueryResponse | None]]
"""Runs a query in the process that has its cached results; None if that is this one."""


class LeafOutcome(NamedTuple):
    """What was selected for a leaf, and what scanning it cost."""

    selected: Selected
    read: ReadStats
    skipped: Skipped
    plan: LeafPlan


type _Evaluated = tuple[Result, Sequence[LeafOutcome], Plan]


class Querier:
    """Runs the queries of all tenants.

    Args:
        overrides: the limits of each tenant.
        results: the result cache; by default one in this process.
        memory: the budget shared by the running queries of all tenants.
        shards: divides large queries among queriers; None if there are no others.
    """

    def __init__(
        self,
        sources: Sources,
        executor: QueryExecutor,
        overrides: Overrides,
        clock: Clock,
        *,
        results: ResultCache | None = None,
        memory: QueryMemory | None = None,
        shards: QueryShards | None = None,
        metrics: QueryMetrics | None = None,
        forward: Forward | None = None,
    ) -> None:
        self._sources = sources
        self.executor = executor
        self._overrides = overrides
        self._clock = clock
        self._results = results or ResultCache()
        self._memory = memory or QueryMemory()
        self._shards = shards
        self._forward = forward
        self._metrics = metrics or QueryMetrics(
            CollectorRegistry(), executor.slots, self._memory, self._results
        )

    def restricted_to(self, policy: LabelPolicy) -> Querier:
        """Return a view that sees only some streams; it shares queues and caches."""
        view = copy.copy(self)
        view._sources = replace(self._sources, policy=policy)  # noqa: SLF001
        return view

    def reading(self, ingesters: EntrySource) -> Querier:
        """Return a view that reads the ingesters through another source."""
        view = copy.copy(self)
        view._sources = replace(self._sources, ingesters=[ingesters])  # noqa: SLF001
        return view

    def allowing_partial(self, ingesters: EntrySource | None) -> Querier:
        """Return a view that warns of missing entries; a ring has a source for that."""
        view = self.reading(ingesters) if ingesters else copy.copy(self)
        view._sources = replace(view._sources, allows_partial=True)  # noqa: SLF001
        return view

    async def query_range(self, tenant: str, request: RangeRequest) -> QueryResponse:
        """Return the log entries or metric points of a range query.

        Raises: RequestRejected, Unavailable.
        """
        query = self._range_query(tenant, request, parse(request.query))
        if self._forward is not None:
            async with self.deadline(tenant):
                if found := await self._forward(tenant, request, self._sources):
                    return found
        return await self._response(tenant, query, explain=request.explain)

    def spec_of(
        self, tenant: str, request: RangeRequest, expr: ast.Expr
    ) -> QuerySpec | None:
        """Return the query clamped to the tenant's limits; None if it is too old.

        Raises: RequestRejected.
        """
        query = self._range_query(tenant, request, expr)
        return None if query.is_too_old else query.spec

    def _range_query(
        self, tenant: str, request: RangeRequest, expr: ast.Expr
    ) -> _Query:
        limits = self._overrides.limits_of(tenant)
        rules.check_query(
            limits, request.query, expr, tags=request.tags, is_rule=request.is_rule
        )
        is_log = isinstance(expr, ast.LogQuery)
        if is_log:
            rules.check_entries(limits, request.limit)
        span = rules.clamped_span(
            limits,
            start_ns=request.start_ns,
            end_ns=request.end_ns,
            now_ns=self._clock.now_ns(),
        )
        start_ns = span.start_ns if span else request.end_ns
        rules.check_length(limits, request.end_ns - start_ns)
        rules.check_windows(limits, expr)
        end_ns = request.end_ns
        if is_log and start_ns == end_ns:
            # A zero-length interval includes its start, as in Loki.
            end_ns += 1
        spec = QuerySpec(
            request.query,
            start_ns,
            end_ns,
            request.step_ns,
            request.limit,
            forward=not request.newest_first,
            interval_ns=request.interval_ns,
            categorize=request.categorized,
            afresh=request.afresh or not is_repeatable(expr),
        )
        page = request.page if is_log else None
        return _Query(spec, expr, request.tags, is_too_old=span is None, page=page)

    async def query(self, tenant: str, request: InstantRequest) -> QueryResponse:
        """Return the value of a metric query at one time.

        Raises: RequestRejected, Unavailable.
        """
        limits = self._overrides.limits_of(tenant)
        expr = parse(request.query)
        rules.check_query(
            limits, request.query, expr, tags=request.tags, is_rule=request.is_rule
        )
        spec = QuerySpec(
            request.query,
            request.time_ns,
            request.time_ns,
            NS_PER_S,
            request.limit,
            forward=not request.newest_first,
            instant=True,
        )
        span = rules.clamped_span(
            limits,
            start_ns=request.time_ns,
            end_ns=request.time_ns,
            now_ns=self._clock.now_ns(),
        )
        shared = request.shared if is_repeatable(expr) else None
        query = _Query(spec, expr, request.tags, is_too_old=span is None, shared=shared)
        return await self._response(tenant, query, explain=request.explain)

    async def labels(
        self, tenant: str, request: MetadataRequest
    ) -> WithWarnings[Sequence[str]]:
        """Return the names of labels on streams with entries, sorted.

        Raises: RequestRejected, Unavailable.
        """
        return await self.label_values(tenant, None, request)

    async def label_values(
        self, tenant: str, name: str | None, request: MetadataRequest
    ) -> WithWarnings[Sequence[str]]:
        """Return the values of a label on streams with entries, sorted.

        Raises: RequestRejected, Unavailable.
        """
        groups, times = self._selection(tenant, request)
        async with self.deadline(tenant):
            found = [
                await self._sources.labels(tenant, matchers, name=name, **times)
                for matchers in groups
            ]
        values = sorted(chain(*(each.value for each in found)))  # merges sorted runs
        return WithWarnings(list(dict.fromkeys(values)), warnings_of(found))

    async def series(
        self, tenant: str, request: MetadataRequest
    ) -> WithWarnings[StreamList]:
        """Return the label sets of streams with entries, in no particular order.

        Raises: RequestRejected, Unavailable.
        """
        groups, times = self._selection(tenant, request)
        async with self.deadline(tenant):
            found = [await self._sources.series(tenant, g, **times) for g in groups]
        lists = [each.value for each in found]
        series = await self.executor.call(
            partial(distinct_streams, lists), tenant=tenant
        )
        return WithWarnings(series, warnings_of(found))

    def _selection(
        self, tenant: str, request: MetadataRequest
    ) -> tuple[Sequence[Conditions], dict[str, int]]:
        """Return the selectors, none if the time is too old, and the allowed times."""
        groups = matcher_groups(request.selectors)
        span = rules.metadata_span(
            self._overrides.limits_of(tenant),
            start_ns=request.start_ns,
            end_ns=request.end_ns,
            now_ns=self._clock.now_ns(),
        )
        # As in Loki, the range consists of whole milliseconds. For a line's context,
        # Grafana asks for the one that begins before the line.
        first_ms, last_ms = span.start_ns // NS_PER_MS, span.end_ns // NS_PER_MS
        end_ns = min((last_ms + 1) * NS_PER_MS, END_NS)
        times = {"start_ns": max(first_ms * NS_PER_MS, -END_NS), "end_ns": end_ns}
        return groups if span.start_ns <= span.end_ns else (), times

    @asynccontextmanager
    async def deadline(self, tenant: str) -> AsyncIterator[None]:
        """Raise QueryTimeout once the tenant's `query_timeout` has passed."""
        timeout_s = self._overrides.limits_of(tenant).query_timeout_ns / NS_PER_S
        try:
            async with asyncio.timeout(timeout_s or None):
                yield
        except TimeoutError:
            raise QueryTimeout(
                f"query ran for more than {timeout_s} s, its limit"
            ) from None

    async def run[T](
        self,
        tenant: str,
        attempt: Callable[[QueryContext], Awaitable[tuple[T, Sequence[LeafOutcome]]]],
        *,
        explain: bool = False,
    ) -> tuple[T, QueryCost, tuple[str, ...]]:
        """Wait for admission and run a query; return its value, cost and warnings.

        The attempt is repeated if it runs out of memory, or if it loses an ingester or
        a pack whose entries are available elsewhere. The tenant's timeout covers all
        attempts.

        Raises: RequestRejected, Unavailable.
        """
        limits = self._overrides.limits_of(tenant)

        async def once(memory: Reservation) -> tuple[T, Sequence[LeafOutcome]]:
            context = QueryContext(tenant, limits, memory, explain)
            with context, meter.scanning(context):
                return await attempt(context)

        queued_ns = self._clock.monotonic_ns()
        async with self._admitted(tenant) as meter:
            began_ns = self._clock.monotonic_ns()
            self._metrics.queue_seconds.observe((began_ns - queued_ns) / NS_PER_S)
            value, outcomes = await self._sources.retrying(
                tenant, lambda: self._memory.run(tenant, once)
            )
        cost = replace(
            _cost_of(outcomes),
            queue_ns=began_ns - queued_ns,
            exec_ns=self._clock.monotonic_ns() - began_ns,
            plans=[each.plan for each in outcomes] if explain else None,
        )
        if self._sources.policy:
            cost = cost.of_visible_streams()
        warnings = (warning for each in outcomes for warning in each.selected.warnings)
        return value, cost, tuple(dict.fromkeys(warnings))

    async def run_unqueued[T](
        self, tenant: str, attempt: Callable[[QueryContext], Awaitable[T]]
    ) -> T:
        """Like `run`, for an operator: the tenant's queue and limits do not apply."""

        async def once(memory: Reservation) -> T:
            with QueryContext(tenant, memory=memory) as context:
                return await attempt(context)

        async with self.deadline(tenant):
            return await self._sources.retrying(
                tenant, lambda: self._memory.run(f"{tenant}/operator", once)
            )

    async def select(self, tenant: str, scan: Scan) -> Selected:
        """Return what a scan would read. Raises: RequestRejected, Unavailable."""
        async with self._admitted(tenant):
            return await self._sources.select(tenant, scan)

    @asynccontextmanager
    async def _admitted(self, tenant: str) -> AsyncIterator[Meter]:
        """Hold a slot of the tenant under its timeout; yield the query's meter."""
        meter = current_meter.get() or Meter(self._clock)
        with ExitStack() as queued:
            queued.enter_context(meter.waiting())
            async with self.deadline(tenant), self.executor.admitted(tenant):
                queued.close()
                yield meter

    async def scan(
        self,
        context: QueryContext,
        leaf: LeafScan,
        warn: Callable[[Sequence[str]], None] = lambda _: None,
    ) -> LeafOutcome:
        """Select, plan and execute one leaf; its evaluator then holds the result.

        Args:
            warn: gets the leaf's warnings before any entry is read.
        """
        selected = await self._sources.select(context.tenant, leaf.scan)
        warn(selected.warnings)
        return await self._scan(context, leaf, selected)

    async def _scan(
        self,
        context: QueryContext,
        leaf: LeafScan,
        selected: Selected,
        then: Callable[[], None] | None = None,
    ) -> LeafOutcome:
        """Execute a leaf. If a runner is free, its thread also calls `then`."""
        if selected.missing:
            raise DataUnreadable("; ".join(selected.missing))
        context.expect(
            chunks_count=selected.chunks_matched, line_bytes=selected.line_bytes
        )
        if leaf.spec and any(each.live_from_ns for each in selected.tenants):
            # The cutoff of retention or lookback can fall inside a fragment. Ingesters
            # do not know the cutoff, so they must bypass their result caches.
            afresh = replace(leaf.spec.query, afresh=True)
            leaf = replace(leaf, spec=replace(leaf.spec, query=afresh))
        threads = self.executor.threads_of(context.tenant)
        run = LeafRun(leaf, context, threads)
        is_shardable = leaf.spec and not leaf.stops_early and len(selected.tenants) == 1
        sharded = self._shards.scanner() if self._shards and is_shardable else None

        def plan_and_execute() -> None:
            plans = [*map(run.plan, selected.tenants)]
            if sharded:
                sharded(run, plans[0])
            else:
                run.scan(plans)
            if then:
                threads.run_if_free(then)

        try:
            if any(each.recent or each.packs for each in selected.tenants):
                await self.executor.coordinate(context.tenant, plan_and_execute)
        finally:
            self._metrics.read(context.tenant, run.stats)
        read, chunks = run.stats, selected.chunks_matched
        read.chunks_matched += chunks
        copies = Skipped(other_replicas=read.chunks_repeated)
        skipped = Skipped.total_of([selected.skipped, copies])
        steps = steps_of(skipped, read) if context.explain else ()
        ran = {name: cost for name, cost in run.costs.by_name.items() if cost.batches}
        tasks = run.listed, run.tasks_count
        plan = LeafPlan(leaf.scan.matchers, chunks, steps, *tasks, ran)
        return LeafOutcome(selected, read, skipped, plan)

    async def _response(
        self, tenant: str, query: _Query, *, explain: bool
    ) -> QueryResponse:

        async def attempt(
            context: QueryContext,
        ) -> tuple[Result, Sequence[LeafOutcome]]:
            evaluate = self._evaluate_page if query.page else self._evaluate
            result, outcomes, _ = await evaluate(query, context)
            return result, outcomes

        result, cost, warnings = await self.run(tenant, attempt, explain=explain)
        cost = replace(
            cost, rows_matched=result.rows_matched, rows_returned=_rows_of(result.data)
        )
        return QueryResponse(result, cost, warnings)

    async def _evaluate(self, query: _Query, context: QueryContext) -> _Evaluated:
        """Compute the result; of a repeated query, only what may have changed."""
        refresh = self._refresh_of(query, context)
        result, outcomes, plan = await self._evaluate_part(query, context, refresh)
        if result is None:
            assert refresh is not None
            refresh.give_up()
            result, outcomes, plan = await self._evaluate_part(query, context, refresh)
            assert result is not None
        elif refresh and refresh.is_narrowed:
            outcomes[0].read.reused_ns = refresh.spec.start_ns - query.spec.start_ns
        return result, outcomes, plan

    async def _evaluate_page(self, query: _Query, context: QueryContext) -> _Evaluated:
        """Compute a page of a log query, which may begin and end within timestamps.

        Only the first timestamp of a scan is sure to be in the order of arrival. The
        next page begins with the last one, so this page reads that one again.
        """
        result, outcomes, plan = await self._evaluate_from_edge(query, context)
        assert isinstance(plan, LogPlan)
        evaluator, edge = plan.leaf.evaluator, query.page and query.page.edge
        tied_ns = evaluator.tied_ns
        if tied_ns is None or (edge and edge.timestamp_ns == tied_ns):
            return result, outcomes, plan
        spec = replace(query.spec, start_ns=tied_ns, end_ns=tied_ns + 1)
        ties, [leaf] = self._plan(replace(query, spec=spec), context.tenant, None)
        assert isinstance(ties, LogPlan)
        outcome = await self.scan(context, leaf)

        def finish() -> Result:
            evaluator.replace_rows_at(tied_ns, ties.leaf.evaluator.rows())
            return plan.finish()

        return await self.executor.call(finish), [*outcomes, outcome], plan

    async def _evaluate_from_edge(
        self, query: _Query, context: QueryContext
    ) -> _Evaluated:
        """Read enough entries for a page, besides those that it skips."""
        if not (query.page and query.page.edge):
            return await self._evaluate(query, context)
        spec = query.spec.from_time(query.page.edge.timestamp_ns)
        if spec.start_ns >= spec.end_ns:  # the edge is beyond the range: read nothing
            query = replace(query, is_too_old=True)
        more = SKIPPED_EXPECTED
        while True:  # twice at most, unless entries of that timestamp keep arriving
            wider = replace(query, spec=replace(spec, limit=spec.limit + more))
            result, outcomes, plan = await self._evaluate_part(wider, context, None)
            assert result is not None
            assert isinstance(plan, LogPlan)
            skipped = plan.leaf.evaluator.rows_skipped
            if skipped <= more or _rows_of(result.data) == spec.limit:
                return result, outcomes, plan
            more = skipped + SKIPPED_EXPECTED

    def _refresh_of(self, query: _Query, context: QueryContext) -> Refresh[Any] | None:
        if query.is_too_old or context.explain:
            return None
        tenant = context.tenant
        return refresh_of(
            query.spec,
            query.expr,
            self._results.objects,
            (tenant, self._sources.policy.get(tenant, ())),
            series_max=self._overrides.limits_of(tenant).query_series_max,
            now_ns=self._clock.now_ns(),
        )

    async def _evaluate_part(
        self, query: _Query, context: QueryContext, refresh: Refresh[Any] | None
    ) -> tuple[Result | None, Sequence[LeafOutcome], Plan]:
        """Scan the leaves concurrently; the result is that of `Refresh.finish`."""
        while True:  # see `Refresh.accepts`
            plan, leaves = self._plan(query, context.tenant, refresh)
            select = partial(self._sources.select, context.tenant)
            found = await all_of([select(leaf.scan) for leaf in leaves])
            if not refresh or refresh.accepts(plan, [each.version for each in found]):
                break
        results = []

        def finish() -> None:
            results.append(refresh.finish(plan) if refresh else plan.finish())

        # Finishing on the thread of the only leaf saves a change of threads.
        then = finish if len(leaves) == 1 and not query.shared else None
        scan = partial(self._scan, context, then=then)
        outcomes = await all_of([*map(scan, leaves, found, strict=True)])
        if results:
            return results[0], outcomes, plan
        is_small = (
            query.spec.instant and context.memory.taken <= INLINE_FINISH_BYTES_MAX
        )
        is_complete = not (query.is_too_old or any(each.warnings for each in found))
        if query.shared and is_small and is_complete and isinstance(plan, MetricPlan):
            plan = query.shared.remember(plan)
        if is_small:
            finish()
        else:
            await self.executor.call(finish)
        return results[0], outcomes, plan

    def _plan(
        self, query: _Query, tenant: str, refresh: Refresh[Any] | None
    ) -> tuple[Plan, list[LeafScan]]:
        """Return the logical plan, and those of its leaves that must be scanned."""
        spec = refresh.spec if refresh else query.spec
        expr = with_tenants_apart(tenant, query.expr)
        series_max = self._overrides.limits_of(tenant).query_series_max
        truncates = query.tags.get("source", "").lower() == DRILLDOWN
        plan = spec.plan(expr, series_max=series_max, truncates=truncates)
        if query.shared and isinstance(plan, MetricPlan):
            plan = query.shared.with_known(plan)
        if query.page and isinstance(plan, LogPlan):
            plan = replace(plan, page=query.page)
        known = plan.known if isinstance(plan, MetricPlan) else {}
        planned: Sequence[Leaf[Evaluator[Any]]] = plan.leaves
        return plan, [
            LeafScan(
                refresh.scan_of(number, leaf.scan) if refresh else leaf.scan,
                leaf.evaluator,
                plan.early_stop,
                spec=LeafSpec(spec, number),
                cache=self._results.of_leaf(spec, plan, number),
            )
            for number, leaf in enumerate(planned)
            if number not in known and not query.is_too_old
        ]


@dataclass(frozen=True, slots=True)
class _Query:
    """A parsed query.

    Attributes:
        is_too_old: whether its whole time range is beyond the lookback limit.
        shared, page: see `InstantRequest` and `RangeRequest`.
    """

    spec: QuerySpec
    expr: ast.Expr
    tags: Mapping[str, str]
    is_too_old: bool
    shared: SharedRanges | None = None
    page: Page | None = None


def _cost_of(outcomes: Sequence[LeafOutcome]) -> QueryCost:
    read, selected = ReadStats(), [each.selected for each in outcomes]
    for outcome in outcomes:
        read.add(outcome.read)
    return QueryCost(
        read=read,
        subqueries_count=len(outcomes),
        streams_matched=max((each.streams_matched for each in selected), default=0),
        ingesters_reached=max((each.ingesters_count for each in selected), default=0),
        bytes_estimated=sum(each.line_bytes for each in selected),
        skipped=Skipped.total_of(each.skipped for each in outcomes),
    )


def _rows_of(data: Data) -> int:
    match data:
        case Streams():
            return len(data)
        case Matrix():
            return data.points_count
        case Vector():
            return len(data.values)
        case _:
            return 1
