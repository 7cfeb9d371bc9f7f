"""`/openapi.json` and `/docs`: the API documentation, which works offline."""

import asyncio
import re
from base64 import b64encode
from hashlib import sha256
from importlib.resources import files

from fastapi import APIRouter
from fastapi.openapi.docs import get_swagger_ui_html
from starlette.responses import HTMLResponse, Response

from loki_py.api.http.path_prefix import prefix_of
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, json_response, not_found
from loki_py.api.route import LokiRoute

ASSETS = "fastapi_swagger.resources"
"""The package that bundles Swagger UI; by default FastAPI loads it from a CDN."""

FILES = {
    "swagger-ui-bundle.js": "text/javascript",
    "swagger-ui.css": "text/css",
    "favicon-32x32.png": "image/png",
}
"""The files that Swagger UI needs, with their content types."""

_SCRIPT = re.compile("<script>(.*?)</script>", re.DOTALL)

router = APIRouter(route_class=LokiRoute)


@router.get("/openapi.json")
async def openapi(request: LokiRequest) -> EncodedResponse:
    """The OpenAPI document of this API."""
    document = await asyncio.to_thread(request.app.openapi)
    if prefix := prefix_of(request.scope):
        document = {**document, "servers": [{"url": prefix}]}
    return json_response(document)


@router.get("/docs", response_class=HTMLResponse)
async def page(request: LokiRequest) -> HTMLResponse:
    """The documentation of this API as a web page."""
    response = get_swagger_ui_html(
        openapi_url="openapi.json",
        title=f"{request.app.title} {request.app.version}",
        swagger_js_url="docs/swagger-ui-bundle.js",
        swagger_css_url="docs/swagger-ui.css",
        swagger_favicon_url="docs/favicon-32x32.png",
    )
    [script] = _SCRIPT.findall(bytes(response.body).decode())
    digest = b64encode(sha256(script.encode()).digest()).decode()
    response.headers["content-security-policy"] = (
        f"default-src 'none'; script-src 'self' 'sha256-{digest}'; connect-src 'self';"
        " style-src 'self' 'unsafe-inline'; img-src 'self' data:"
    )
    return response


@router.get("/docs/{name}", include_in_schema=False)
async def asset(name: str) -> Response:
    """Return a static file of Swagger UI."""
    if name not in FILES:
        return not_found()
    body = await asyncio.to_thread(files(ASSETS).joinpath(name).read_bytes)
    headers = {"cache-control": "max-age=86400"}
    return Response(body, 200, headers, FILES[name])
