"""Serve metadata requests: volumes, statistics, detected labels and fields.

They read the same sources as queries do, and wait in the same queues.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain

import numpy as np

from loki_py.base.runtime.clock import Clock
from loki_py.base.time_units import NS_PER_MS, NS_PER_S
from loki_py.cluster.protocols import WithWarnings
from loki_py.config.limits import Overrides
from loki_py.errors import QueryInvalid, RequestRejected
from loki_py.logql import ast
from loki_py.logql.exec.stream_table import COLUMNS_MAX
from loki_py.logql.literals import TextInvalid, parse_float
from loki_py.logql.parser import parse
from loki_py.model.matchers import Matcher
from loki_py.model.results import Matrix, Result, Streams, Vector
from loki_py.model.stream_list import StreamList
from loki_py.querier import limits as rules
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.metadata.detected_fields import DetectedField, fields_of, values_of
from loki_py.querier.metadata.volume import (
    VolumeCounter,
    Volumes,
    edges_of,
    grouping_of,
    series_volumes,
)
from loki_py.querier.plan.tasks import LeafScan
from loki_py.querier.requests import (
    MetadataRequest,
    QueryCost,
    QueryResponse,
    RangeRequest,
    matcher_groups,
)
from loki_py.querier.service import LeafOutcome, Querier
from loki_py.scan.spec import Columns, Scan

SPLIT_GAP_NS = NS_PER_MS
"""An interval's sample is timestamped this long before the next interval starts, as in
Loki."""

_BOOLEANS = frozenset("01")
_HYPHENED = "[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_UUID = re.compile(rf"(?ai)(?:urn:uuid:)?{_HYPHENED}|\{{{_HYPHENED}\}}|[0-9a-f]{{32}}")
_LISTED_LABELS = {"cluster", "namespace", "instance", "pod"}
_IN_PLACE = Columns(in_place=True)


@dataclass(frozen=True, slots=True)
class VolumeRequest:
    """A request for the log volumes in [start_ns, end_ns).

    Attributes:
        targets: the labels to group by; if empty, those in the query.
        by_label: sum by label name.
        limit: largest number of series.
        step_ns: length of the intervals; None gives one sum for the whole range.
    """

    query: str
    start_ns: int
    end_ns: int
    limit: int
    targets: Sequence[str] = ()
    by_label: bool = False
    step_ns: int | None = None


@dataclass(frozen=True, slots=True)
class FieldsRequest:
    """A request for the fields in the newest lines of a query.

    Attributes:
        line_limit: the maximum number of lines that are searched for fields.
        limit: largest number of fields or values.
    """

    query: str
    start_ns: int
    end_ns: int
    line_limit: int
    limit: int


@dataclass(frozen=True, slots=True)
class IndexStats:
    """Totals of the selected streams; bytes include structured metadata."""

    streams: int
    chunks: int
    bytes: int
    entries: int


@dataclass(frozen=True, slots=True)
class IndexQuerier:
    """Serves metadata requests; all methods may raise RequestRejected or Unavailable.

    Attributes:
        querier: runs the scans that the requests need.
    """

    querier: Querier
    executor: QueryExecutor
    overrides: Overrides
    clock: Clock

    async def stats(
        self, tenant: str, request: MetadataRequest
    ) -> WithWarnings[IndexStats]:
        """Return the totals of the selected streams."""
        [matchers] = matcher_groups(request.selectors)
        edges_ns = np.array([request.start_ns])
        volumes, cost, warnings = await self._volumes(
            tenant, matchers, request, edges_ns
        )
        totals = IndexStats(
            len(volumes.used),
            cost.read.chunks_matched,
            int(volumes.size_bytes.sum()),
            int(volumes.entries.sum()),
        )
        return WithWarnings(totals, warnings)

    async def volume(self, tenant: str, request: VolumeRequest) -> QueryResponse:
        """Return the bytes of each series, for the whole range or for each interval."""
        limits = self.overrides.limits_of(tenant)
        if not limits.volume_enabled:
            raise RequestRejected("not found", status=404)
        [given] = matcher_groups((request.query,) if request.query else ())
        grouping, matchers = grouping_of(
            given, request.targets, by_label=request.by_label
        )
        edges_ns = np.array([request.start_ns])
        if request.step_ns is not None:
            edges_ns = edges_of(
                start_ns=request.start_ns,
                end_ns=request.end_ns,
                step_ns=request.step_ns,
            )
        volumes, cost, warnings = await self._volumes(
            tenant, matchers, request, edges_ns
        )
        found = await self.executor.call(
            lambda: series_volumes(
                volumes,
                grouping,
                spans=len(edges_ns),
                series_max=limits.volume_series_max,
            ),
            tenant=tenant,
        )
        labels, sizes = found.labels[: request.limit], found.size_bytes[: request.limit]
        if request.step_ns is None or not labels:
            total = sizes.sum(axis=1).astype(np.float64)
            vector = Vector(labels, request.end_ns, total)
            return QueryResponse(Result(vector), cost, warnings)
        times_ns = np.append(edges_ns[1:] - SPLIT_GAP_NS, request.end_ns)
        matrix = Matrix.of_grid(labels, times_ns, sizes.astype(np.float64), sizes > 0)
        return QueryResponse(Result(matrix), cost, warnings)

    async def detected_labels(
        self, tenant: str, request: MetadataRequest
    ) -> WithWarnings[Mapping[str, int]]:
        """Return the number of values of each label that is useful for filtering."""
        series, warnings = await self.querier.series(tenant, request)
        counts = await self.executor.call(lambda: _counts_of(series), tenant=tenant)
        return WithWarnings(counts, warnings)

    async def detected_fields(
        self, tenant: str, request: FieldsRequest
    ) -> WithWarnings[Mapping[str, DetectedField]]:
        """Return the fields of the newest lines of a query."""
        sample, warnings = await self._sample(tenant, request)
        found = await self.executor.call(
            lambda: fields_of(sample, count_max=request.limit), tenant=tenant
        )
        return WithWarnings(found, warnings)

    async def detected_field_values(
        self, tenant: str, name: str, request: FieldsRequest
    ) -> WithWarnings[Sequence[str]]:
        """Return the values that a field has in the newest lines of a query."""
        sample, warnings = await self._sample(tenant, request)
        found = await self.executor.call(
            lambda: values_of(sample, name, count_max=request.limit), tenant=tenant
        )
        return WithWarnings(found, warnings)

    async def _sample(
        self, tenant: str, request: FieldsRequest
    ) -> WithWarnings[Streams]:
        if not isinstance(parse(request.query), ast.LogQuery):
            raise QueryInvalid("only log selector is supported")
        response = await self.querier.query_range(
            tenant,
            RangeRequest(
                query=request.query,
                start_ns=request.start_ns,
                end_ns=request.end_ns,
                step_ns=NS_PER_S,
                limit=request.line_limit,
                categorized=True,
            ),
        )
        assert isinstance(response.result.data, Streams)
        return WithWarnings(response.result.data, response.warnings)

    async def _volumes(
        self,
        tenant: str,
        matchers: Sequence[Matcher],
        request: MetadataRequest | VolumeRequest,
        edges_ns: np.typing.NDArray[np.int64],
    ) -> tuple[Volumes, QueryCost, tuple[str, ...]]:
        """Return the volumes of [start, end), what reading them cost, and warnings."""
        limits = self.overrides.limits_of(tenant)
        start_ns, end_ns = request.start_ns, request.end_ns
        span = rules.metadata_span(
            limits, start_ns=start_ns, end_ns=end_ns, now_ns=self.clock.now_ns()
        )
        scan = Scan(tuple(matchers), span.start_ns, end_ns, _IN_PLACE)

        async def attempt(context: QueryContext) -> tuple[Volumes, list[LeafOutcome]]:
            context.limits = None  # exempt from the chunk and byte limits
            counter = VolumeCounter(edges_ns)
            outcome = await self.querier.scan(context, LeafScan(scan, counter))
            return await self.executor.call(counter.volumes), [outcome]

        volumes, cost, warnings = await self.querier.run(tenant, attempt)
        cost = replace(cost, streams_matched=len(volumes.used), bytes_estimated=0)
        return volumes, cost, warnings


def _counts_of(series: StreamList) -> dict[str, int]:
    if len(names := sorted(series.names)) > COLUMNS_MAX:
        values: dict[str, set[str]] = {name: set() for name in names}
        for name, value in chain.from_iterable(each.pairs for each in series):
            values[name].add(value)
        return {n: len(each) for n, each in values.items() if is_listed(n, each)}
    columns = {name: series.coded(name).used_values for name in names}
    return {
        name: len(given)
        for name, given in columns.items()
        if is_listed(name, given.to_pylist() if name not in _LISTED_LABELS else ())
    }


def is_listed(name: str, values: Collection[str]) -> bool:
    """Return whether a label is useful for filtering: not all its values are ids."""
    is_boolean = _BOOLEANS.issuperset(values)
    return name in _LISTED_LABELS or is_boolean or not all(map(_is_id, values))


def _is_id(value: str) -> bool:
    """Return whether Go reads the value as a number or as a UUID."""
    try:
        parse_float(value)
    except TextInvalid:
        return _UUID.fullmatch(value) is not None
    return True
