"""Run a query, and stream its whole result as Arrow batches while reading.

Flight, the HTTP route and SQL without a server all use `Export`.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

import pyarrow as pa

from loki_py.base.time_units import MINUTE_NS
from loki_py.errors import DataUnreadable, Unavailable, ValidationFailed
from loki_py.logql import ast
from loki_py.logql.exec.export_leaf import ExportEvaluator, samples_of
from loki_py.logql.exec.range_plan import all_ranges_of
from loki_py.logql.parser import parse_export
from loki_py.logql.plan import LogPlan, plan_of
from loki_py.logql.query_spec import QuerySpec
from loki_py.model.batch import EntryBatch
from loki_py.model.export_columns import Column
from loki_py.model.partial_responses import WARNING_PREFIX
from loki_py.model.results import Matrix
from loki_py.querier.context import QueryContext
from loki_py.querier.plan.tasks import LeafScan
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import LeafOutcome, Querier
from loki_py.querier.sources.federation import with_tenants_apart
from loki_py.scan.scopes import END_NS
from loki_py.scan.spec import TIMES_ONLY, Scan

type Send = Callable[[pa.RecordBatch], None]

COLUMNS_MAX = 256
POINTS_MAX = 11_000

PAGE_BYTES = 8 << 20
FIRST_PAGE_ROWS = 1_000
PAGE_GROWTH_MAX = 4
"""An export in order of time sorts about PAGE_BYTES of entries at once. Their size is
unknown at first, so its pages start small."""

ENTRY_BYTES = 32
"""What an entry takes beside its line and metadata."""


@dataclass(frozen=True, slots=True)
class ExportRequest:
    """An export of [start_ns, end_ns).

    Attributes:
        start_ns, end_ns: 0 and END_NS stand for the oldest and newest stored entry.
        step_ns: between the samples of a metric query; 0 for its shortest `[range]`.
        newest_first: the order of entries; None for any, which is faster.
    """

    query: str
    start_ns: int
    end_ns: int
    step_ns: int = 0
    newest_first: bool | None = None
    tags: Mapping[str, str] = field(default_factory=dict)


class Export:
    """One export, subject to the tenant's limits but for that on entries.

    Attributes:
        warnings: if the result may be partial, they say so before its first batch.

    Raises: QueryInvalid.
    """

    def __init__(self, querier: Querier, tenant: str, request: ExportRequest) -> None:
        self._querier, self._tenant, self._request = querier, tenant, request
        self._expr = parse_export(request.query)
        self._has_sent = False
        self.is_metric = not isinstance(self._expr, ast.LogQuery)
        self.warnings: list[str] = []

    async def run(self, columns: Sequence[Column], send: Send) -> None:
        """Send the whole result.

        Args:
            send: called on a thread; may block until the receiver has room.

        Raises: RequestRejected, Unavailable.
        """

        def noting(batch: pa.RecordBatch) -> None:
            self._has_sent = True
            send(batch)

        if (request := await self._range_request()) is None:
            return
        query = with_tenants_apart(self._tenant, self._expr)
        if not isinstance(query, ast.LogQuery):
            await self._send_samples(request, columns, noting)
        elif spec := self._querier.spec_of(self._tenant, request, self._expr):
            evaluator = ExportEvaluator(query, columns, noting)
            if self._request.newest_first is None:
                await self._send_unordered(spec, evaluator)
            else:
                await self._send_pages(spec, query, evaluator)

    async def _range_request(self) -> RangeRequest | None:
        """Return the request with closed ends; None if it has no entries."""
        own = self._request
        start_ns, end_ns = own.start_ns, own.end_ns
        windows = [each.range for each in all_ranges_of(self._expr)]
        if start_ns == 0 or end_ns == END_NS:
            if (stored := await self._stored_range()) is None:
                return None
            start_ns = start_ns or stored.start
            offset_ns = max(min((each.offset_ns for each in windows), default=0), 0)
            end_ns = stored.stop + offset_ns if end_ns == END_NS else end_ns
        windows_ns = (each.range_ns for each in windows)
        step_ns = own.step_ns or min(filter(None, windows_ns), default=MINUTE_NS)
        if self.is_metric and (end_ns - start_ns) // step_ns > POINTS_MAX:
            raise ValidationFailed(f"over {POINTS_MAX} steps; choose a longer step")
        return RangeRequest(
            own.query,
            start_ns,
            end_ns,
            step_ns,
            limit=1,
            newest_first=bool(own.newest_first),
            tags=own.tags,
        )

    async def _stored_range(self) -> range | None:
        """Return the part of the requested range in which streams have entries."""
        own, expr = self._request, self._expr
        queries = [each.range.query for each in all_ranges_of(expr)]
        times_ns: list[int] = []
        for query in [expr] if isinstance(expr, ast.LogQuery) else queries:
            scan = Scan(query.matchers, own.start_ns, own.end_ns, TIMES_ONLY)
            selected = await self._querier.select(self._tenant, scan)
            if selected.missing:
                raise DataUnreadable("; ".join(selected.missing))
            self._warn(selected.warnings)
            for found in selected.tenants:
                for fragment in (*found.recent, *found.packs):
                    times_ns += fragment.min_ns, fragment.max_ns
        start_ns = max(min(times_ns, default=END_NS), own.start_ns)
        return range(start_ns, min(max(times_ns, default=0) + 1, own.end_ns)) or None

    def _warn(self, warnings: Sequence[str]) -> None:
        """Raises: Unavailable if it is too late to say that the result is partial."""
        if self._has_sent and _is_partial(warnings) and not _is_partial(self.warnings):
            raise Unavailable("entries became unavailable during the export; try again")
        self.warnings = [*dict.fromkeys((*self.warnings, *warnings))]

    async def _send_samples(
        self, request: RangeRequest, columns: Sequence[Column], send: Send
    ) -> None:
        response = await self._querier.query_range(self._tenant, request)
        self._warn((*response.result.warnings, *response.warnings))
        matrix = response.result.data
        assert isinstance(matrix, Matrix)

        def send_all() -> None:
            for batch in samples_of(matrix, columns):
                send(batch)

        # Not on a runner, because `send` waits for the client.
        await self._querier.executor.coordinate(self._tenant, send_all)

    async def _send_unordered(
        self, spec: QuerySpec, evaluator: ExportEvaluator
    ) -> None:
        async def attempt(context: QueryContext) -> tuple[None, Sequence[LeafOutcome]]:
            if self._has_sent:  # another attempt would send those entries again
                raise Unavailable(
                    "the export lost an ingester or a pack, or ran out of memory; "
                    "try again"
                )
            scan = evaluator.scan_of(start_ns=spec.start_ns, end_ns=spec.end_ns)
            leaf = LeafScan(scan, evaluator)
            return None, [await self._querier.scan(context, leaf, self._warn)]

        await self._querier.run(self._tenant, attempt)

    async def _send_pages(
        self, spec: QuerySpec, query: ast.LogQuery, evaluator: ExportEvaluator
    ) -> None:
        """Send one log query after the other; each ends between two timestamps."""
        page: QuerySpec | None = replace(spec, limit=FIRST_PAGE_ROWS)
        while page is not None:
            attempt = partial(self._send_page, page, query, evaluator)
            page, _, _ = await self._querier.run(self._tenant, attempt)

    async def _send_page(
        self,
        page: QuerySpec,
        query: ast.LogQuery,
        evaluator: ExportEvaluator,
        context: QueryContext,
    ) -> tuple[QuerySpec | None, Sequence[LeafOutcome]]:
        """Send the first entries with all their ties; return the next page, if any."""
        plan = plan_of(
            query,
            start_ns=page.start_ns,
            end_ns=page.end_ns,
            limit=page.limit,
            forward=page.forward,
        )
        assert isinstance(plan, LogPlan)
        # With `rows_wanted`, readers could stop within a timestamp.
        scan, found = replace(plan.leaf.scan, rows_wanted=0), plan.leaf.evaluator
        leaf = LeafScan(scan, found, found)
        outcome = await self._querier.scan(context, leaf, self._warn)

        def send_sorted() -> QuerySpec | None:
            if not len(rows := found.rows()):
                return None
            order = rows.timestamp_ns.argsort(kind="stable")
            rows = rows.take(order if page.forward else order[::-1].copy())
            evaluator.add(evaluator.map(rows))
            return _page_after(page, rows)

        executor = self._querier.executor
        return await executor.coordinate(self._tenant, send_sorted), [outcome]


def _page_after(page: QuerySpec, rows: EntryBatch) -> QuerySpec | None:
    """Return the page that follows the sorted rows of a page; None after the last."""
    last_ns = int(rows.timestamp_ns[-1])
    size_bytes = rows.total_line_bytes() + rows.total_metadata_bytes()
    fitting = len(rows) * PAGE_BYTES // (size_bytes + len(rows) * ENTRY_BYTES) + 1
    rest = replace(
        page,
        start_ns=last_ns + 1 if page.forward else page.start_ns,
        end_ns=page.end_ns if page.forward else last_ns,
        limit=min(fitting, page.limit * PAGE_GROWTH_MAX),
    )
    return rest if len(rows) >= page.limit and rest.start_ns < rest.end_ns else None


def _is_partial(warnings: Sequence[str]) -> bool:
    return any(warning.startswith(WARNING_PREFIX) for warning in warnings)
