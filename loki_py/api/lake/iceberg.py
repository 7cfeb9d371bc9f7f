"""A read-only Iceberg REST catalog: a namespace for each tenant, with one table.

The tenant is in the path, because most engines can send a token but no other header.
So the general access check accepts any valid token here, and each route checks access
to the tenant itself.
"""

import asyncio
from collections.abc import Iterable

import msgspec
from fastapi import APIRouter

from loki_py.api.auth.tenants import only_value, parse_tenants
from loki_py.api.dependencies import Lake
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, json_response
from loki_py.api.route import ActionRoute, LokiRoute
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.errors import AccessDenied
from loki_py.lake.snapshots import committed, read_current, snapshots_of
from loki_py.lake.table import TABLE, SnapshotPart
from loki_py.model.tenants import check_tenant
from loki_py.storage.inventory import tenants_in

router = APIRouter(prefix="/iceberg/v1", route_class=LokiRoute)
refusals = APIRouter(prefix="/iceberg/v1", route_class=ActionRoute)


class _Metadata(msgspec.Struct):
    location: str


@router.get("/config")
async def config() -> EncodedResponse:
    """The catalog has no settings for its clients."""
    return json_response({"defaults": {}, "overrides": {}})


@router.get("/namespaces")
async def namespaces(
    request: LokiRequest, store: Lake, parent: str = ""
) -> EncodedResponse:
    """The tenants that the caller may read."""
    tenants = [] if parent else await asyncio.to_thread(tenants_in, store)
    return json_response(
        {"namespaces": [[each] for each in _readable(request, tenants)]}
    )


@router.get("/namespaces/{tenant}")
async def namespace(request: LokiRequest, store: Lake, tenant: str) -> EncodedResponse:
    """A tenant's namespace."""
    _admit(request, tenant)
    if tenant not in await asyncio.to_thread(tenants_in, store):
        return _error(404, "NoSuchNamespaceException", f"no tenant {tenant!r}")
    return json_response({"namespace": [tenant], "properties": {}})


@router.get("/namespaces/{tenant}/tables")
async def tables(request: LokiRequest, store: Lake, tenant: str) -> EncodedResponse:
    """The table `logs`, once the compactor has published it."""
    _admit(request, tenant)
    is_published = committed(await asyncio.to_thread(snapshots_of, store, tenant))
    found = [{"namespace": [tenant], "name": TABLE}] if is_published else []
    return json_response({"identifiers": found})


@router.get("/namespaces/{tenant}/tables/{name}")
async def table(
    request: LokiRequest, store: Lake, tenant: str, name: str
) -> EncodedResponse:
    """The current snapshot of a tenant's table."""
    _admit(request, tenant)
    found = await asyncio.to_thread(read_current, store, tenant, SnapshotPart.METADATA)
    if found is None or name != TABLE:
        message = f"no table {tenant}.{name}; a compaction publishes {tenant}.{TABLE}"
        return _error(404, "NoSuchTableException", message)
    snapshot, metadata = found
    folder = decoder_of(_Metadata).decode(metadata).location
    suffix = SnapshotPart.METADATA.value
    body = {
        "metadata-location": f"{folder}/metadata/{snapshot}.{suffix}",
        "metadata": msgspec.Raw(metadata),
        "config": {},
    }
    return EncodedResponse(msgspec.json.encode(body))


@router.get("/namespaces/{tenant}/views")
async def views(request: LokiRequest, tenant: str) -> EncodedResponse:
    """There are no views; engines list them with the tables."""
    _admit(request, tenant)
    return json_response({"identifiers": []})


@refusals.api_route("/{path:path}", methods=["GET", "POST", "DELETE"])
async def refuse(request: LokiRequest, path: str) -> EncodedResponse:
    """Refuse every change."""
    if request.method == "GET":
        return _error(404, "NoSuchViewException", f"the catalog has no {path}")
    message = (
        "the catalog is read-only; push and delete lines through the API of loki_py"
    )
    return _error(403, "ForbiddenException", message)


def _admit(request: LokiRequest, tenant: str) -> None:
    """Raise AccessDenied or TenantInvalid unless the caller may read the tenant."""
    check_tenant(tenant)
    if not _readable(request, [tenant]):
        name = request.caller.principal.name
        raise AccessDenied(f"{name} has no access to tenant '{tenant}'")


def _readable(request: LokiRequest, tenants: Iterable[str]) -> list[str]:
    """Filter the tenants down to those that the caller could query with LogQL."""
    context = request.context
    principal, found = request.caller.principal, set(tenants)
    context.check_running()
    if context.guard is not None:
        if "read" not in principal.scopes:
            raise AccessDenied(f"{principal.name} may not read")
        if not principal.is_for_all:
            found &= principal.tenants
    header = only_value(request.scope["headers"], b"x-scope-orgid")
    if not context.tenancy.enabled:
        found &= {context.tenancy.no_auth_tenant}
    elif header or context.guard is None:
        found &= set(parse_tenants(header))
    return sorted(found)


def _error(status: int, kind: str, message: str) -> EncodedResponse:
    error = {"message": message, "type": kind, "code": status}
    return json_response({"error": error}, status)
