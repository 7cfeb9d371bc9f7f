"""Routes that say who uses the store: its storage, its limits and its queries."""

import asyncio
from collections import defaultdict
from typing import Annotated, Any

from fastapi import APIRouter, Query

from loki_py.analysis.usage import Share, StorageUsage
from loki_py.api import topics
from loki_py.api.dependencies import Storage, Tenant, TheStatus
from loki_py.api.http.parameters import OrderedTimes, Times
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, data_response
from loki_py.api.route import LokiRoute
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.time_units import NS_PER_MS, NS_PER_S
from loki_py.cluster.status.service import StatusService
from loki_py.config.limits import Limits
from loki_py.model.tenant_loads import TenantLoad, total_of
from loki_py.model.tenants import check_tenant

router = APIRouter(route_class=LokiRoute)


@router.get("/loki/api/v1/usage")
async def service_usage(tenant: Tenant, storage: Storage) -> EncodedResponse:
    """The bytes and lines that each service of the tenant has in the bucket."""
    return data_response(*await storage.by_service(tenant))


@router.get("/usage")
async def tenant_usage(request: LokiRequest, storage: Storage) -> EncodedResponse:
    """The bytes and lines that each tenant has in the bucket."""
    request.context.check_running()
    return data_response(*await storage.by_tenant())


@router.get("/tenants")
async def all_tenants(
    request: LokiRequest,
    storage: Storage,
    service: TheStatus,
    times: OrderedTimes,
    tenant: Annotated[
        str, Query(description="Only this one, with its services. Default: all.")
    ] = "",
) -> EncodedResponse:
    """For each tenant: its limits and their use, its lines, storage and queries."""
    request.context.check_running()
    if tenant:
        check_tenant(tenant)
    return await _tenants_response(request, storage, service, times, tenant or None)


@router.get("/loki/api/v1/tenant")
async def own_tenant(
    request: LokiRequest,
    tenant: Tenant,
    storage: Storage,
    service: TheStatus,
    times: OrderedTimes,
) -> EncodedResponse:
    """The same for the caller's tenant, with its services."""
    return await _tenants_response(request, storage, service, times, tenant)


async def _tenants_response(
    request: LokiRequest,
    storage: StorageUsage,
    service: StatusService,
    times: Times,
    tenant: str | None,
) -> EncodedResponse:
    span = {"start_ns": times.start_ns, "end_ns": times.end_ns}
    found, stored = await asyncio.gather(
        service.survey(topics.LOADS, topics.LoadsRequest(**span, tenant=tenant)),
        storage.tenants(tenant),
    )
    loads = defaultdict[str, list[TenantLoad]](list)
    for answer in found.answers:
        for name, load in answer.tenants.items():
            loads[name].append(load)
    shares, warnings = await storage.shares(
        sorted({*stored, *loads}), by_service=tenant is not None, **span
    )
    config, limits_of = (
        request.backends.process.config,
        request.backends.overrides.limits_of,
    )
    factor, expires = (
        config.common.replication_factor,
        config.compactor.retention_enabled,
    )
    rows = [
        _row_of(
            each,
            total_of(loads[each.name], factor),
            limits_of(each.name),
            expires=expires,
        )
        for each in shares
    ]
    since_ns = max((each.since_ns for each in found.answers), default=0)
    data = {"tenants": rows, "counted_since": print_time(max(since_ns, times.start_ns))}
    if tenant is not None:
        data["services"] = [
            {"service": each.name, **_figures_of(each)} for each in shares[0].services
        ]
    return data_response(data, [*found.warnings("figures may be too low"), *warnings])


def _row_of(
    share: Share, load: TenantLoad, limits: Limits, *, expires: bool
) -> dict[str, Any]:
    return {
        "tenant": share.name,
        "rate_bytes": round(load.rate_bytes),
        "rate_limit_bytes": limits.ingestion_rate_bytes,
        "rate_ratio": round(load.rate_ratio, 4),
        "streams": load.streams,
        "streams_limit": limits.streams_global_max or limits.streams_local_max,
        "streams_ratio": round(load.streams_ratio, 4),
        "widest_label": load.label,
        "widest_label_values": load.label_values,
        **_figures_of(share),
        "refused_lines": load.refused_lines,
        "refused_bytes": load.refused_bytes,
        "retention_s": limits.retention_period_ns // NS_PER_S if expires else 0,
        "queries": load.queries,
        "query_s": load.query_ns // NS_PER_MS / 1000,
        "query_bytes": load.query_bytes,
    }


def _figures_of(share: Share) -> dict[str, int | None]:
    return {
        "accepted_lines": share.lines,
        "accepted_bytes": share.line_bytes,
        "stored_bytes": share.stored_bytes,
        "growth_bytes": share.growth_bytes,
    }
