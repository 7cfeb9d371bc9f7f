"""How the files of the web UI are served."""

import re

import httpx

from loki_py.api.web_ui import page_files
from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config

FIRST_LOAD_BYTES_MAX = 200_000
FILES_BYTES_MAX = 330_000


def client_of(folder, *assignments):
    config = parse_config(
        "", assignments=[f"common.path_prefix={folder}", *assignments]
    )
    transport = httpx.ASGITransport(wire(config, LogLevel()).app)
    return httpx.AsyncClient(transport=transport, base_url="http://localhost")


async def test_ui_references_existing_cacheable_files(tmp_path):
    async with client_of(tmp_path) as client:
        page = await client.get("/")
        named = re.findall(r'(?:src|href)="(ui/[^"]+)"', page.text)
        responses = [await client.get(name) for name in named]
        again = await client.get("/", headers={"If-None-Match": page.headers["etag"]})

    assert "script-src 'self'" in page.headers["content-security-policy"]
    assert "unsafe" not in page.headers["content-security-policy"]
    assert not re.search(r"<script>|<style>| style=| on\w+=", page.text)
    assert len(named) > 10
    assert {response.status_code for response in responses} == {200}
    assert all(
        "immutable" in response.headers["cache-control"] for response in responses
    )
    assert (again.status_code, again.content) == (304, b"")


async def test_ui_is_404_when_disabled(tmp_path):
    async with client_of(tmp_path, "ui.enabled=false") as client:
        assert (await client.get("/")).status_code == 404
        assert (await client.get("/ui/x/app.js")).status_code == 404
        assert (await client.get("/docs")).status_code == 200


def test_ui_files_stay_within_their_size_budget():
    """The first page needs only some modules; a view loads its own."""
    bodies = page_files().bodies
    modules = {name: body.decode() for name, body in bodies.items() if ".js" in name}

    first = ["app.js"]
    for name in first:
        imported = re.findall(
            r'^(?:import|}).* "\./(\S+)";$', modules[name], re.MULTILINE
        )
        first += [each for each in dict.fromkeys(imported) if each not in first]
    first += bodies.keys() - modules.keys()

    assert sum(len(bodies[name]) for name in first) <= FIRST_LOAD_BYTES_MAX
    assert sum(map(len, bodies.values())) <= FILES_BYTES_MAX
    assert [n for n, body in modules.items() if not body.startswith("/** ")] == []


def test_ui_code_never_inserts_raw_html_or_calls_eval():
    """User data is inserted as text; the content security policy enforces it too."""
    unsafe_calls = re.compile(
        r"innerHTML|outerHTML|insertAdjacent|document\.write|eval\("
    )

    assert [
        n for n, b in page_files().bodies.items() if unsafe_calls.search(b.decode())
    ] == []
