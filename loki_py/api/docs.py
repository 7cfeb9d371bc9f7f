"""`/openapi.json` and `/docs`: the API documentation, which works offline."""

import asyncio
from base64 import b64encode
from hashlib import sha256
from html import escape
from importlib.resources import files

from fastapi import APIRouter
from starlette.responses import HTMLResponse, Response

from loki_py.api.http.path_prefix import prefix_of
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, json_response, not_found
from loki_py.api.route import LokiRoute

ASSETS = "fastapi_swagger.resources"
"""The package that bundles Swagger UI; FastAPI's own page loads it from a CDN."""

FILES = {
    "swagger-ui-bundle.js": "text/javascript",
    "swagger-ui.css": "text/css",
    "favicon-32x32.png": "image/png",
}
"""The files that Swagger UI needs, with their content types."""

_PAGE = """<!DOCTYPE html>
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{title}</title>
<link rel="stylesheet" href="docs/swagger-ui.css">
<link rel="icon" href="docs/favicon-32x32.png">
<div id="swagger-ui"></div>
<script src="docs/swagger-ui-bundle.js"></script>
<script>{script}</script>
"""
_SCRIPT = """SwaggerUIBundle({
    url: "openapi.json",
    dom_id: "#swagger-ui",
    deepLinking: true,
    showExtensions: true,
    showCommonExtensions: true,
})"""
_SCRIPT_DIGEST = b64encode(sha256(_SCRIPT.encode()).digest()).decode()
_POLICY = (
    f"default-src 'none'; script-src 'self' 'sha256-{_SCRIPT_DIGEST}';"
    " connect-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:"
)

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
    title = escape(f"{request.app.title} {request.app.version}")
    return HTMLResponse(
        _PAGE.format(title=title, script=_SCRIPT),
        headers={"content-security-policy": _POLICY},
    )


@router.get("/docs/{name}", include_in_schema=False)
async def asset(name: str) -> Response:
    """Return a static file of Swagger UI."""
    if name not in FILES:
        return not_found()
    body = await asyncio.to_thread(files(ASSETS).joinpath(name).read_bytes)
    headers = {"cache-control": "max-age=86400"}
    return Response(body, 200, headers, FILES[name])
