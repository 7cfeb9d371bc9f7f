"""Routes that say whether the store works, and which pushes it has refused."""

from collections.abc import Mapping
from functools import cache
from typing import Annotated, Any

from fastapi import APIRouter, Query
from starlette.responses import Response

from loki_py.api.dependencies import Tenant, TheStatus
from loki_py.api.http.parameters import parse_duration
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, data_response, json_response
from loki_py.api.route import ActionRoute, LokiRoute
from loki_py.api.topics import FLUSH
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.cluster.protocols import WithWarnings
from loki_py.config.limits import Limits
from loki_py.distributor.remedies import LIMITS, REMEDIES, UNKNOWN
from loki_py.errors import Unavailable
from loki_py.model.problems import listed
from loki_py.model.refusals import Refusal

router = APIRouter(route_class=LokiRoute)
actions = APIRouter(route_class=ActionRoute)


@router.get("/status")
async def status(service: TheStatus) -> EncodedResponse:
    """The problems of the whole store with their remedies, and all its members."""
    return json_response(await service.overview())


@router.get("/loki/api/v1/refusals")
async def tenant_refusals(
    request: LokiRequest, tenant: Tenant, service: TheStatus
) -> EncodedResponse:
    """The tenant's recently refused pushes, by reason, summed over all members."""
    return _refusals_response(request, await service.refusals(tenant))


@router.get("/refusals")
async def all_refusals(request: LokiRequest, service: TheStatus) -> EncodedResponse:
    """The recently refused pushes of all tenants, and those that named none."""
    return _refusals_response(request, await service.refusals(None))


@router.get("/loki/api/v1/ingesters")
async def tenant_ingesters(tenant: Tenant, service: TheStatus) -> EncodedResponse:
    """The ingesters that get the tenant's pushes, or may hold its unflushed lines."""
    return json_response({"ingesters": await service.ingesters_of(tenant)})


@actions.post("/flush/all")
async def flush_all(service: TheStatus) -> EncodedResponse:
    """Flush all ingesters to the object store; respond when that is done."""
    found = await service.survey(FLUSH, question=True)
    found = found._replace(silent=[m for m in found.silent if m.share is not None])
    flushed = sorted(found.answers)
    if problems := found.warnings("lines there stay unflushed"):
        done = [f"flushed: {listed(flushed)}"] if flushed else []
        raise Unavailable("; ".join([*problems, *done]))
    return data_response({"flushed": flushed})


@actions.post("/accept_loss", status_code=204)
async def accept_loss(
    service: TheStatus,
    loss_id: Annotated[str, Query(alias="id", description="From `/status`.")] = "",
) -> Response:
    """Go on without lost entries, so that the queries which they affect succeed."""
    await service.accept_loss(loss_id)
    return Response(status_code=204)


@actions.post("/loki/api/v1/release_streams")
async def release_streams(
    tenant: Tenant,
    service: TheStatus,
    idle: Annotated[
        str, Query(description="How long a stream must have had no lines. Default: 1m.")
    ] = "",
) -> EncodedResponse:
    """Stop counting the tenant's idle streams against its limit; no line is removed."""
    idle_ns = parse_duration(idle or "1m")
    count, warnings = await service.release_streams(tenant, idle_ns=idle_ns)
    return data_response({"released": count}, warnings)


def _refusals_response(
    request: LokiRequest, found: WithWarnings[list[Refusal]]
) -> EncodedResponse:
    refusals, warnings = found
    limits_of, rows = request.backends.overrides.limits_of, []
    values_of = cache(Limits.to_mapping)
    for each in refusals:
        setting, advice = REMEDIES.get(each.reason, UNKNOWN)
        value = None
        if setting.startswith(LIMITS):
            value = values_of(limits_of(each.tenant))[setting.removeprefix(LIMITS)]
        rows.append(
            {**_row_of(each), "setting": setting, "limit": value, "remedy": advice}
        )
    return data_response(rows, warnings)


def _row_of(refusal: Refusal) -> Mapping[str, Any]:
    senders = [
        {
            "address": each.address,
            "token": each.token,
            "stream": each.stream,
            "last": print_time(each.last_ns),
        }
        for each in refusal.senders
    ]
    return {
        "tenant": refusal.tenant,
        "reason": refusal.reason,
        "lines": refusal.entries_count,
        "pushes": refusal.pushes_count,
        "first": print_time(refusal.first_ns),
        "last": print_time(refusal.last_ns),
        "senders": senders,
        "detail": refusal.detail,
    }
