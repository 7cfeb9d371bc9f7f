"""Serve the web UI at `/`, from the files in `ui/`."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from hashlib import sha256
from importlib.resources import files

from fastapi import APIRouter
from starlette.responses import HTMLResponse, Response

from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import not_found
from loki_py.api.route import LokiRoute

TYPES = {
    "css": "text/css",
    "html": "text/html",
    "js": "text/javascript",
    "svg": "image/svg+xml",
}
"""The content type of each file extension of the web UI."""

POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self';"
    " connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none';"
    " require-trusted-types-for 'script'"
)
"""The content security policy. Its last directive stops scripts from writing markup."""

_IMPORT = re.compile(r'from "\./([^"]+)";$', re.MULTILINE)
_INDEX = "index.html"
_FOR_A_YEAR = "max-age=31536000, immutable"


@dataclass(frozen=True, slots=True)
class PageFiles:
    """The web UI's files by name, and their combined hash, which is in their URLs."""

    bodies: Mapping[str, bytes]
    digest: str


router = APIRouter(route_class=LokiRoute)


@cache
def page_files() -> PageFiles:
    """Read the web UI's files; the result is cached."""
    folder = files("loki_py").joinpath("ui")
    bodies = {
        each.name: each.read_bytes()
        for each in folder.iterdir()
        if each.name.rpartition(".")[2] in TYPES
    }
    digest = sha256(b"".join(bodies[name] for name in sorted(bodies))).hexdigest()[:16]
    # Preload the modules, so that browsers need no round trip per level of imports.
    # The modules needed to display the first log lines are listed first.
    modules = "\n".join(
        f'<link rel="modulepreload" href="ui/{digest}/{name}">'
        for name in _needed_by(["reading.js", "app.js"], bodies)
    )
    index = bodies[_INDEX].decode().replace("{modules}", modules)
    bodies[_INDEX] = index.replace("{digest}", digest).encode()
    return PageFiles(bodies, digest)


def _needed_by(names: Sequence[str], bodies: Mapping[str, bytes]) -> Sequence[str]:
    """Return the modules in `names`, each followed by its transitive imports."""
    needed: dict[str, None] = {}
    for name in names:
        imported = _IMPORT.findall(bodies[name].decode())
        needed |= dict.fromkeys([name, *_needed_by(imported, bodies)])
    return list(needed)


@router.get("/", response_class=HTMLResponse)
async def page(request: LokiRequest) -> Response:
    """The web UI for reading logs in a browser."""
    found = page_files()
    tag = f'"{found.digest}"'
    headers = {
        "cache-control": "no-cache",
        "etag": tag,
        "content-security-policy": POLICY,
        "referrer-policy": "same-origin",
        "x-content-type-options": "nosniff",
    }
    if tag in request.headers.get("if-none-match", ""):
        return Response(None, 304, headers)
    return HTMLResponse(found.bodies[_INDEX], 200, headers)


@router.get("/ui/{digest}/{name}", include_in_schema=False)
async def page_file(digest: str, name: str) -> Response:
    """Return a file of the web UI; its URL changes with its content."""
    found = page_files()
    if name not in found.bodies or name == _INDEX:
        return not_found()
    headers = {
        "content-type": f"{TYPES[name.rpartition('.')[2]]}; charset=utf-8",
        "cache-control": _FOR_A_YEAR if digest == found.digest else "no-cache",
        "x-content-type-options": "nosniff",
    }
    return Response(found.bodies[name], 200, headers)
