"""Routes that say what uses the storage."""

from fastapi import APIRouter

from loki_py.api.dependencies import Storage, Tenant
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, data_response
from loki_py.api.route import LokiRoute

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
