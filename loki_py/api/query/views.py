"""Routes for the views that a tenant's users share."""

import asyncio
from typing import Annotated

from fastapi import APIRouter, Query
from starlette.responses import Response

from loki_py.analysis.saved_views import VIEW_BYTES_MAX, decode_view
from loki_py.api.dependencies import Tenant, Views
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, data_response
from loki_py.api.route import TextRoute
from loki_py.base.encoding.compression import check_body_bytes
from loki_py.errors import CorruptData, RequestRejected, ValidationFailed

router = APIRouter(prefix="/loki/api/v1", route_class=TextRoute)

_SCHEMA = {
    "type": "object",
    "required": ["name", "state"],
    "properties": {
        "name": {"type": "string"},
        "state": {"type": "object", "additionalProperties": {"type": "string"}},
    },
}
_BODY = {"required": True, "content": {"application/json": {"schema": _SCHEMA}}}


@router.get("/views")
async def saved_views(tenant: Tenant, views: Views) -> EncodedResponse:
    """The tenant's shared views; POST adds or replaces one, DELETE removes one."""
    found = await asyncio.to_thread(views.of, tenant)
    return data_response([{"name": view.name, "state": view.state} for view in found])


@router.post("/views", status_code=204, openapi_extra={"requestBody": _BODY})
async def save_view(request: LokiRequest, tenant: Tenant, views: Views) -> Response:
    """Store a view, replacing any view with the same name."""
    body = await request.body()
    check_body_bytes(len(body), bytes_max=VIEW_BYTES_MAX)
    try:
        view = decode_view(body)
    except CorruptData as error:
        raise ValidationFailed(str(error)) from None
    await asyncio.to_thread(views.put, tenant, view)
    return Response(status_code=204)


@router.delete("/views", status_code=204)
async def delete_view(
    tenant: Tenant,
    views: Views,
    name: Annotated[str, Query(description="The name of the view to remove.")] = "",
) -> Response:
    """Delete a view."""
    if not await asyncio.to_thread(views.delete, tenant, name):
        raise RequestRejected("no view has this name", status=404)
    return Response(status_code=204)
