"""Query several tenants together; a label says which tenant a stream belongs to.

A request names the tenants as `a|b`. Their streams get the label `__tenant_id__`; a
stored label of that name becomes `original___tenant_id__`. Matchers on `__tenant_id__`
select tenants, and matchers on `original___tenant_id__` apply to the stored label. Each
tenant is read separately, because the lower layers handle only single tenants.
"""

import asyncio
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any

import mmh3
import numpy as np
import pyarrow as pa

from loki_py.cluster.protocols import WithWarnings, warnings_of
from loki_py.config.limits import Limits, Overrides
from loki_py.logql import ast
from loki_py.model.label_policy import matchers_in
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Conditions, Selector
from loki_py.model.stream_list import Fingerprints, LabelColumn, Positions, StreamList
from loki_py.model.tenants import TENANT_LABEL
from loki_py.querier.sources.catalog import Selected, Sources
from loki_py.scan.spec import Scan, Skipped

SEPARATOR = "|"
STORED_LABEL = "original___tenant_id__"

_SMALLEST = (
    *("query_entries_max", "query_series_max", "query_length_ns_max"),
    *("query_range_ns_max", "query_lookback_ns_max", "query_chunks_max"),
    *("query_bytes_read_max", "querier_bytes_read_max", "query_timeout_ns"),
    *("query_matchers_max", "volume_series_max"),
)


def labels_of(tenant: str, labels: LabelSet) -> LabelSet:
    """Return a stream's labels as a query over several tenants shows them."""
    shown = {STORED_LABEL if n == TENANT_LABEL else n: v for n, v in labels.pairs}
    return LabelSet.of({**shown, TENANT_LABEL: tenant})


def tenants_of(tenant: str, conditions: Conditions) -> tuple[list[str], Selector]:
    """Return the tenants of `a|b` that are selected, and the matchers for streams."""
    matchers = matchers_in(conditions)
    assert len(matchers) == len(conditions)  # restrictions are added for each tenant
    tenants = [
        one
        for one in tenant.split(SEPARATOR)
        if all(m.matches(one) for m in matchers if m.name == TENANT_LABEL)
    ]
    own = tuple(
        replace(matcher, name=TENANT_LABEL) if matcher.name == STORED_LABEL else matcher
        for matcher in matchers
        if matcher.name != TENANT_LABEL
    )
    return tenants, own


def with_tenants_apart(tenant: str, expr: ast.Expr) -> ast.Expr:
    """Rewrite a query over several tenants so that no stage changes `__tenant_id__`.

    Loki adds that label after the pipeline; here, stages can also read it.
    """

    def of_query(query: ast.LogQuery) -> ast.LogQuery:
        stages = (new for stage in query.stages for new in _sparing_tenant(stage))
        return replace(query, stages=tuple(stages))

    def of_range(node: ast.MetricExpr) -> ast.MetricExpr:
        if not isinstance(node, ast.RangeAggregation):
            return node
        query = of_query(node.range.query)
        return replace(node, range=replace(node.range, query=query))

    if SEPARATOR not in tenant:
        return expr
    if isinstance(expr, ast.LogQuery):
        return of_query(expr)
    return ast.rewritten(expr, of_range)


def _sparing_tenant(stage: ast.Stage) -> Iterator[ast.Stage]:
    match stage:
        case ast.Keep(targets):
            yield ast.Keep((*targets, ast.LabelTarget(TENANT_LABEL)))
        case ast.Drop(targets):
            yield ast.Drop(tuple(each for each in targets if each.name != TENANT_LABEL))
        case ast.LabelFormat(assignments):
            others = []
            for each in assignments:
                target = STORED_LABEL if each.target == TENANT_LABEL else each.target
                if isinstance(each, ast.LabelRename) and each.source == TENANT_LABEL:
                    # A stage of its own, so that the other templates see the copy.
                    copy = ast.LabelTemplate(target, "{{." + TENANT_LABEL + "}}")
                    yield ast.LabelFormat((copy,))
                else:
                    others.append(replace(each, target=target))
            yield ast.LabelFormat(tuple(others))
        case _:
            yield stage


class _WithTenant(StreamList):
    """The streams of one tenant, as a query over several tenants shows them."""

    def __init__(self, tenant: str, stored: StreamList) -> None:
        self._tenant, self._stored = tenant, stored

    def __len__(self) -> int:
        return len(self._stored)

    @property
    def names(self) -> Collection[str]:
        own = {STORED_LABEL if n == TENANT_LABEL else n for n in self._stored.names}
        return own | {TENANT_LABEL} if len(self) else own

    @cached_property
    def fingerprints(self) -> Fingerprints:
        """A hash of each stream and the tenant, though not that of its shown text."""
        return self._stored.fingerprints ^ np.uint64(
            mmh3.hash(self._tenant, signed=False)
        )

    def coded(self, name: str) -> LabelColumn:
        if name == TENANT_LABEL:
            tenant = pa.array([self._tenant], pa.large_string())
            return LabelColumn(np.zeros(len(self), np.int64), tenant)
        if name == STORED_LABEL and TENANT_LABEL in self._stored.names:
            return StreamList.of(self[:]).coded(name)  # either label may be its source
        return self._stored.coded(name)

    def labels_at(self, positions: Positions) -> Sequence[LabelSet]:
        stored = self._stored.labels_at(positions)
        return tuple([labels_of(self._tenant, labels) for labels in stored])

    def texts_at(self, positions: Positions) -> pa.LargeStringArray:
        texts = [labels.text for labels in self.labels_at(positions)]
        return pa.array(texts, pa.large_string())


@dataclass(slots=True)
class TenantLabels:
    """Adds the label `__tenant_id__` to the label sets of one tenant.

    The fragments of an ingester or of the store share one list of label sets, so each
    converted list is cached. Two threads that need a list at once may both convert it.
    """

    tenant: str
    _lists: dict[int, tuple[Sequence[LabelSet], Sequence[LabelSet]]] = field(
        default_factory=dict
    )

    def __call__(self, streams: Sequence[LabelSet]) -> Sequence[LabelSet]:
        """Return the converted list; the same input always gives the same object."""
        known = self._lists.get(id(streams))
        if known is None:
            # Cache the input list too, so that no other object can reuse its id().
            converted = _WithTenant(self.tenant, StreamList.of(streams, is_reused=True))
            known = self._lists.setdefault(id(streams), (streams, converted))
        return known[1]


@dataclass(frozen=True, slots=True)
class FederatedSources(Sources):
    """Sources for queries over several tenants."""

    async def select(self, tenant: str, scan: Scan) -> Selected:
        if SEPARATOR not in tenant:
            return await Sources.select(self, tenant, scan)
        tenants, matchers = tenants_of(tenant, scan.matchers)
        own = replace(scan, matchers=matchers)
        found = await asyncio.gather(*(Sources.select(self, t, own) for t in tenants))
        return Selected(
            [
                replace(selected.tenants[0], relabel=TenantLabels(one))
                for one, selected in zip(tenants, found, strict=True)
            ],
            sum(each.chunks_matched for each in found),
            sum(each.streams_matched for each in found),
            sum(each.line_bytes for each in found),
            tuple(warning for each in found for warning in each.missing),
            tuple(warning for each in found for warning in each.warnings),
            max((each.ingesters_count for each in found), default=0),
            Skipped.total_of(each.skipped for each in found),
        )

    async def series(
        self, tenant: str, matchers: Conditions, *, start_ns: int, end_ns: int
    ) -> WithWarnings[StreamList]:
        if SEPARATOR not in tenant:
            return await Sources.series(
                self, tenant, matchers, start_ns=start_ns, end_ns=end_ns
            )
        tenants, own = tenants_of(tenant, matchers)
        found = await asyncio.gather(
            *(
                Sources.series(self, one, own, start_ns=start_ns, end_ns=end_ns)
                for one in tenants
            )
        )
        lists = [
            *map(_WithTenant, tenants, (each.value for each in found), strict=True)
        ]
        return WithWarnings(StreamList.joined(lists), warnings_of(found))

    async def labels(
        self,
        tenant: str,
        matchers: Conditions,
        *,
        name: str | None,
        **times: int,
    ) -> WithWarnings[list[str]]:
        if SEPARATOR not in tenant:
            return await Sources.labels(self, tenant, matchers, name=name, **times)
        series, warnings = await self.series(tenant, matchers, **times)
        return WithWarnings(await asyncio.to_thread(series.listed, name), warnings)


@dataclass(frozen=True, slots=True)
class FederatedOverrides:
    """The limits of a query over several tenants: the strictest value of each limit."""

    overrides: Overrides

    @property
    def defaults(self) -> Limits:
        return self.overrides.defaults

    @property
    def tenants(self) -> Mapping[str, Limits]:
        return self.overrides.tenants

    def limits_of(self, tenant: str) -> Limits:
        """Return the limits of one tenant, or of several with `|` between them."""
        each = [self.overrides.limits_of(one) for one in tenant.split(SEPARATOR)]
        return each[0] if len(each) == 1 else strictest(each)


def strictest(each: Sequence[Limits]) -> Limits:
    """Return limits that allow only what all the given limits allow.

    0 means no limit, except for parallelism.
    """
    changes: dict[str, Any] = {
        name: min((getattr(one, name) for one in each if getattr(one, name)), default=0)
        for name in _SMALLEST
    }
    changes |= {
        name: min(getattr(one, name) for one in each)
        for name in ("query_parallelism_max", "tsdb_query_parallelism_max")
    }
    names = (name for one in each for name in one.required_labels)
    changes |= {
        "label_matchers_min": max(one.label_matchers_min for one in each),
        "required_labels": tuple(dict.fromkeys(names)),
        "volume_enabled": all(one.volume_enabled for one in each),
    }
    return Limits.of_several(each, changes)
