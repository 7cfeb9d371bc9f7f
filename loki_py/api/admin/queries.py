"""Routes that list the queries of the whole store, and cancel them."""

from heapq import nsmallest
from operator import attrgetter
from typing import Annotated, Any

from fastapi import APIRouter, Query

from loki_py.api import topics
from loki_py.api.auth.rights import NOBODY
from loki_py.api.dependencies import Tenant, TheStatus
from loki_py.api.http.parameters import switch
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, data_response
from loki_py.api.recorded_queries import owner_of
from loki_py.api.route import ActionRoute, LokiRoute
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.time_units import NS_PER_MS
from loki_py.cluster.status.service import StatusService
from loki_py.errors import RequestRejected, ValidationFailed
from loki_py.model.query_records import QueryGroup, QueryRecord, QueryScope, costliest

router = APIRouter(route_class=LokiRoute)
actions = APIRouter(route_class=ActionRoute)

Ids = Annotated[
    list[str] | None, Query(alias="id", description="From the list; repeatable.")
]
Every = Annotated[
    bool,
    switch("all", default=False),
    Query(alias="all", description="`true`: all that the list has. Default: false."),
]
OfTenant = Annotated[str, Query(description="Only this tenant's. Default: all.")]


@router.get("/queries")
async def all_queries(service: TheStatus, tenant: OfTenant = "") -> EncodedResponse:
    """The running queries of all members, and the costliest of the last hour."""
    return await _listed(service, QueryScope(tenant or None))


@router.get("/loki/api/v1/queries")
async def tenant_queries(
    request: LokiRequest, tenant: Tenant, service: TheStatus
) -> EncodedResponse:
    """The same for the tenant; without the scope admin, only the caller's own."""
    return await _listed(service, _scope_of(request, tenant))


@actions.post("/queries/cancel")
async def cancel_any(
    request: LokiRequest,
    service: TheStatus,
    ids: Ids = None,
    tenant: OfTenant = "",
    *,
    every: Every = False,
) -> EncodedResponse:
    """Stop running queries; their clients get 400, and learn who has done it."""
    scope = QueryScope(tenant or None)
    return await _cancelled(request, service, scope, ids, every=every)


@actions.post("/loki/api/v1/queries/cancel")
async def cancel_of_tenant(
    request: LokiRequest,
    tenant: Tenant,
    service: TheStatus,
    ids: Ids = None,
    *,
    every: Every = False,
) -> EncodedResponse:
    """The same for the tenant; without the scope admin, only the caller's own."""
    scope = _scope_of(request, tenant)
    return await _cancelled(request, service, scope, ids, every=every)


def _scope_of(request: LokiRequest, tenant: str) -> QueryScope:
    principal = request.caller.principal
    if principal is NOBODY:  # a proxy may be all that keeps tenants apart
        return QueryScope(tenant, owner="", is_admin=True)
    is_admin = principal.restrictions_on("admin", tenant) == ()
    return QueryScope(tenant, owner_of(principal), is_admin)


async def _listed(service: StatusService, scope: QueryScope) -> EncodedResponse:
    found = await service.survey(topics.QUERIES, scope)
    records = (record for each in found.answers for record in each.running)
    running = nsmallest(topics.LISTED_MAX, records, key=attrgetter("began_ns"))
    groups = (group for each in found.answers for group in each.costliest)
    data = {
        "running": [*map(_row_of, running)],
        "running_count": sum(each.running_count for each in found.answers),
        "costliest": [*map(_group_row_of, costliest(groups, topics.LISTED_MAX))],
    }
    return data_response(data, found.warnings("queries there are left out"))


async def _cancelled(
    request: LokiRequest,
    service: StatusService,
    scope: QueryScope,
    ids: list[str] | None,
    *,
    every: bool,
) -> EncodedResponse:
    if bool(ids) == every:
        raise ValidationFailed("give either id, or all=true")
    principal = request.caller.principal
    by = "an operator" if principal is NOBODY else principal.name
    found = await service.survey(topics.CANCEL, topics.Cancellation(scope, ids, by))
    cancelled = sorted({each for answer in found.answers for each in answer})
    warnings = found.warnings("queries there may go on")
    if ids and not cancelled:
        why = "no running query that you may cancel has this id; it may have ended"
        raise RequestRejected("; ".join([why, *warnings]), status=404)
    return data_response({"cancelled": cancelled}, warnings)


def _row_of(record: QueryRecord) -> dict[str, Any]:
    return {
        "id": record.id,
        "tenant": record.tenant,
        "member": record.member,
        "route": record.route,
        "query": record.query,
        "hash": record.hash,
        "start": print_time(record.start_ns) if record.end_ns else "",
        "end": print_time(record.end_ns) if record.end_ns else "",
        "caller": record.caller,
        "address": record.address,
        "grafana_user": record.grafana_user,
        "dashboard": record.dashboard,
        "tags": record.tags,
        "began": print_time(record.began_ns),
        "waited_s": _seconds_of(record.waited_ns),
        "ran_s": _seconds_of(record.ran_ns),
        "read_bytes": record.read_bytes,
        "memory_bytes": record.memory_bytes,
        "outcome": record.outcome,
        "error": record.error,
    }


def _group_row_of(group: QueryGroup) -> dict[str, Any]:
    return {
        "count": group.count,
        "failures": group.failures_count,
        "ran_s": _seconds_of(group.ran_ns),
        "read_bytes": group.read_bytes,
        "memory_bytes": group.memory_bytes,
        "last": _row_of(group.last),
    }


def _seconds_of(duration_ns: int) -> float:
    return duration_ns // NS_PER_MS / 1000
