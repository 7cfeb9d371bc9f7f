"""What functions of routes can have as arguments besides parameters.

@router.get("/loki/api/v1/example")
async def example(tenant: Tenant, queries: Queries, limit: Limit = 100) -> Response:
    ...
"""

from collections.abc import Callable
from typing import Annotated, Any

from fastapi import Depends

from loki_py.api.requests import LokiRequest
from loki_py.config.limits import Overrides
from loki_py.querier.metadata.service import IndexQuerier
from loki_py.querier.service import Querier


async def one_tenant(request: LokiRequest) -> str:
    return request.caller.tenant


async def several_tenants(request: LokiRequest) -> str:
    """Return the tenants that the request is for: `a|b` if they are several."""
    return request.caller.tenant


def component(name: str) -> Any:
    """Return a dependency on a component of the process.

    `server.Part` names the components that its routes need.
    """

    async def found(request: LokiRequest) -> Any:
        return getattr(request.app.state, name)

    return Depends(found)


Tenant = Annotated[str, Depends(one_tenant)]
Tenants = Annotated[str, Depends(several_tenants)]
Queries = Annotated[Querier, component("queries")]
Index = Annotated[IndexQuerier, component("index")]
PrintPretty = Annotated[Callable[[str], str], component("print_pretty")]
Limits = Annotated[Overrides, component("overrides")]
