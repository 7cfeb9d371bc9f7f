"""The OpenAPI description matches the routes that are served."""

import re
from base64 import b64encode
from hashlib import sha256

import httpx
import pytest

from loki_py.api.query.stats import stats_of
from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config
from loki_py.querier.requests import QueryCost


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    folder = tmp_path_factory.mktemp("data")
    config = parse_config(
        "lake: {enabled: true}", assignments=[f"common.path_prefix={folder}"]
    )
    return wire(config, LogLevel()).app


async def get(app, path):
    transport = httpx.ASGITransport(app)
    async with httpx.AsyncClient(transport=transport, base_url="http://t") as client:
        return await client.get(path)


async def test_openapi_lists_push_query_admin_and_docs_routes(app):
    described = (await get(app, "/openapi.json")).json()["paths"]

    assert {
        "/loki/api/v1/push",
        "/otlp/v1/logs",
        "/loki/api/v1/query_range",
        "/loki/api/v1/tail",
        "/iceberg/v1/{path}",
        "/ring",
        "/metrics",
        "/docs",
        "/openapi.json",
    } <= set(described)


async def test_every_route_has_a_description(app):
    described = (await get(app, "/openapi.json")).json()["paths"]

    for path, methods in described.items():
        for operation in methods.values():
            assert " " in operation["description"], path
            assert operation["description"].endswith("."), path


async def test_openapi_describes_every_field_of_the_skipped_stats(app):
    """The schema has the same names as the responses, in the same order."""
    described = (await get(app, "/openapi.json")).json()["paths"]
    actual = stats_of(QueryCost())["skipped"]

    for path in ("/loki/api/v1/query", "/loki/api/v1/query_range"):
        content = described[path]["get"]["responses"]["200"]["content"]
        data = content["application/json"]["schema"]["properties"]["data"]
        skipped = data["properties"]["stats"]["properties"]["skipped"]["properties"]
        assert {kind: list(each["properties"]) for kind, each in skipped.items()} == {
            kind: list(each) for kind, each in actual.items()
        }


async def test_route_description_has_methods_tenant_header_and_scope(app):
    described = (await get(app, "/openapi.json")).json()["paths"]
    operations = described["/loki/api/v1/labels"]

    assert list(operations) == ["get", "post"]
    assert operations["get"]["operationId"] == "get_loki_api_v1_labels"
    assert operations["post"]["security"] == [
        {},
        {"token": ["read"]},
        {"password": ["read"]},
    ]
    [tenant] = [e for e in operations["get"]["parameters"] if e["in"] == "header"]
    assert tenant["name"] == "X-Scope-OrgID"
    assert "security" not in described["/ready"]["get"]
    assert list(described["/ingester/prepare_shutdown"]) == ["get", "post", "delete"]


async def test_docs_page_needs_no_external_server(app):
    """The CSP allows the inline script by hash, and all assets are served locally."""
    page = await get(app, "/docs")
    [script] = re.findall("<script>(.*?)</script>", page.text, re.DOTALL)
    digest = b64encode(sha256(script.encode()).digest()).decode()
    files = re.findall('(?:src|href)="(.+?)"', page.text)

    assert page.headers["content-type"] == "text/html; charset=utf-8"
    assert (
        f"script-src 'self' 'sha256-{digest}'"
        in page.headers["content-security-policy"]
    )
    assert not re.search("https?://", page.text)
    assert len(files) == 3
    for file in files:
        response = await get(app, f"/{file}")
        assert response.status_code == 200
        assert len(response.content) > 500
    assert (await get(app, "/docs/x")).status_code == 404
