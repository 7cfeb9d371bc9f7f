"""A read-only Iceberg REST catalog: a namespace for each tenant, with one table.

The tenant is in the path, because most engines can send a token but no other header.
So the general access check accepts any valid token here, and each route checks access
to the tenant itself.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import wraps

import msgspec
from fastapi import APIRouter

from loki_py.api.auth.tenants import (
    NAMESPACE_SEPARATOR,
    only_value,
    parse_tenants,
    tenant_of_namespace,
)
from loki_py.api.dependencies import Lake
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, json_response
from loki_py.api.route import ActionRoute, LokiRoute
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.errors import AccessDenied, TenantInvalid
from loki_py.lake.snapshots import committed, read_current, snapshots_of
from loki_py.lake.table import TABLE, SnapshotPart
from loki_py.model.tenants import check_tenant
from loki_py.storage.abc import ObjectStore
from loki_py.storage.inventory import tenants_in

router = APIRouter(prefix="/iceberg/v1", route_class=LokiRoute)
refusals = APIRouter(prefix="/iceberg/v1", route_class=ActionRoute)

type _Route[**P] = Callable[P, Awaitable[EncodedResponse]]


class _Metadata(msgspec.Struct):
    location: str


def _with_json_refusals[**P](route: _Route[P]) -> _Route[P]:
    """Report denied access in Iceberg's format, which engines can show."""

    @wraps(route)
    async def refusing(*args: P.args, **options: P.kwargs) -> EncodedResponse:
        try:
            return await route(*args, **options)
        except AccessDenied as error:
            return _error(403, "ForbiddenException", str(error))

    return refusing


@router.get("/config")
async def config() -> EncodedResponse:
    """Tell clients not to report their scans, as the catalog refuses every POST."""
    overrides = {"rest-metrics-reporting-enabled": "false"}
    return json_response({"defaults": {}, "overrides": overrides})


@router.get("/namespaces")
@_with_json_refusals
async def namespaces(
    request: LokiRequest, store: Lake, parent: str = ""
) -> EncodedResponse:
    """The tenants that the caller may read."""
    if parent and not await _find_tenant(request, store, parent):
        return _no_namespace(parent)
    tenants = [] if parent else await asyncio.to_thread(tenants_in, store)
    return json_response(
        {"namespaces": [[each] for each in _readable(request, tenants)]}
    )


@router.get("/namespaces/{tenant}")
@_with_json_refusals
async def namespace(request: LokiRequest, store: Lake, tenant: str) -> EncodedResponse:
    """A tenant's namespace."""
    if not await _find_tenant(request, store, tenant):
        return _no_namespace(tenant)
    return json_response(
        {"namespace": tenant.split(NAMESPACE_SEPARATOR), "properties": {}}
    )


@router.get("/namespaces/{tenant}/tables")
@_with_json_refusals
async def tables(request: LokiRequest, store: Lake, tenant: str) -> EncodedResponse:
    """The table `logs`, once the compactor has published it."""
    if not (found := await _find_tenant(request, store, tenant)):
        return _no_namespace(tenant)
    is_published = committed(await asyncio.to_thread(snapshots_of, store, found))
    logs = {"namespace": tenant.split(NAMESPACE_SEPARATOR), "name": TABLE}
    return json_response({"identifiers": [logs] if is_published else []})


@router.get("/namespaces/{tenant}/tables/{name}")
@_with_json_refusals
async def table(
    request: LokiRequest, store: Lake, tenant: str, name: str
) -> EncodedResponse:
    """The current snapshot of a tenant's table."""
    found = None
    if (own := _admitted(request, tenant)) and name == TABLE:
        found = await asyncio.to_thread(read_current, store, own, SnapshotPart.METADATA)
    if found is None:
        shown = tenant_of_namespace(tenant)
        message = (
            f"no table {shown}.{name}; a compaction publishes each tenant's {TABLE}"
        )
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
@_with_json_refusals
async def views(request: LokiRequest, store: Lake, tenant: str) -> EncodedResponse:
    """There are no views; engines list them with the tables."""
    if not await _find_tenant(request, store, tenant):
        return _no_namespace(tenant)
    return json_response({"identifiers": []})


@router.get("/{path:path}")
async def unknown(path: str) -> EncodedResponse:
    """Anything else does not exist."""
    return _error(404, "NoSuchViewException", f"the catalog has no {path}")


@refusals.api_route("/{path:path}", methods=["POST", "DELETE"])
async def refuse(path: str) -> EncodedResponse:  # noqa: ARG001  # the route names it
    """Refuse every change."""
    message = (
        "the catalog is read-only; push and delete lines through the API of loki_py"
    )
    return _error(403, "ForbiddenException", message)


def _admitted(request: LokiRequest, namespace: str) -> str | None:
    """Return the tenant of a namespace; None if this request can have no such tenant.

    Raises: AccessDenied if the token is not valid for it, whether it exists or not.
    """
    tenant, principal = tenant_of_namespace(namespace), request.caller.principal
    is_readable = bool(_readable(request, [tenant]))
    try:
        check_tenant(tenant)
    except TenantInvalid:
        return None
    if request.context.guard is not None:
        if (restrictions := principal.restrictions_on("read", tenant)) is None:
            raise AccessDenied(f"{principal.name} has no access to tenant '{tenant}'")
        if restrictions:
            raise AccessDenied(f"{principal.name} may see only some of its streams")
    return tenant if is_readable else None


async def _find_tenant(
    request: LokiRequest, store: ObjectStore, namespace: str
) -> str | None:
    """Like `_admitted`, but None also if the tenant has stored nothing."""
    tenant = _admitted(request, namespace)
    exists = tenant and tenant in await asyncio.to_thread(tenants_in, store)
    return tenant if exists else None


def _no_namespace(namespace: str) -> EncodedResponse:
    return _error(
        404, "NoSuchNamespaceException", f"no tenant {tenant_of_namespace(namespace)!r}"
    )


def _readable(request: LokiRequest, tenants: Iterable[str]) -> list[str]:
    """Filter the tenants down to those whose streams the caller could all query."""
    context = request.context
    principal, found = request.caller.principal, set(tenants)
    context.check_running()
    if context.guard is not None:
        if "read" not in principal.scopes:
            raise AccessDenied(f"{principal.name} may not read")
        found = {one for one in found if principal.restrictions_on("read", one) == ()}
    header = only_value(request.scope["headers"], b"x-scope-orgid")
    if context.tenancy.enabled and header:
        found &= set(parse_tenants(header))
    elif not context.tenancy.enabled or context.guard is None:
        found &= {context.tenancy.tenant_of("")}
    return sorted(found)


def _error(status: int, kind: str, message: str) -> EncodedResponse:
    error = {"message": message, "type": kind, "code": status}
    return json_response({"error": error}, status)
