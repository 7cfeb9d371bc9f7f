"""Shared views and stored bytes: by tenant, and from the bucket alone."""

import json
import time

import pytest
from fakes.format_pages import json_example
from harness import Api, Server

from loki_py.analysis.saved_views import VIEWS_MAX
from loki_py.api.auth.gates import Access, access_of

VIEWS = "/loki/api/v1/views"


@pytest.fixture(scope="module")
def server():
    with Server({"auth_enabled": "true"}) as server:
        server.start()
        yield server


def save(api, name, **state):
    body = json.dumps({"name": name, "state": state})
    return api.request("POST", VIEWS, body=body).status


def test_views_belong_to_one_tenant_and_outlast_a_restart(server):
    with Api(server.port, "a") as api:
        for name, query in (
            ("../ü", "old"),
            ("../ü", "new"),
            ("gone", ""),
            ("bad", ""),
        ):
            assert save(api, name, query=query) == 204
        assert api.request("DELETE", VIEWS, params={"name": "gone"}).status == 204
    for path in server.data.glob("chunks/a/views/*/*"):
        path.write_bytes(path.read_bytes().replace(b"bad", b"\xff"))

    server.restart()

    with Api(server.port, "a") as api, Api(server.port, "b") as other:
        assert other.get(VIEWS).data() == []
        assert other.request("DELETE", VIEWS, params={"name": "../ü"}).status == 404
        assert api.request("DELETE", VIEWS).status == 404
        assert api.get(VIEWS).data() == [{"name": "../ü", "state": {"query": "new"}}]


def test_invalid_views_and_too_many_are_refused(server):
    with Api(server.port, "many") as api:
        assert [save(api, " "), save(api, "n" * 201), save(api, "a", x=1)] == [400] * 3
        assert save(api, "a", query="x" * 20_000) == 413
        statuses = [save(api, str(n)) for n in [*range(VIEWS_MAX + 1), 0]]

    assert statuses[-3:] == [204, 400, 204]


def test_reading_views_needs_read_and_changing_them_write():
    needed = [access_of(VIEWS, has_tenant=True, is_change=c) for c in (False, True)]

    assert needed == [Access.READ, Access.WRITE]


def test_usage_of_services_and_tenants_adds_up_to_the_packs(server):
    with Api(server.port, "used") as api:
        assert api.get("/loki/api/v1/usage").data() == []
        for ns in (time.time_ns() - 400 * 86_400 * 10**9, time.time_ns()):
            streams = [
                ({"app": app, "pod": pod}, [(ns + n, line) for n in range(100)])
                for app, line in (("small", ""), ("large", "x" * 50))
                for pod in "ab"
            ]
            assert api.push(streams).status == 204
            api.flush()

        large, small = api.get("/loki/api/v1/usage").data()
        tenant = api.get("/usage").data()[0]

    size = sum(
        each.stat().st_size for each in server.data.glob("chunks/used/packs/*/*")
    )
    assert tenant == {
        "name": "used",
        "storedBytes": size,
        "lineBytes": 20_000,
        "lines": 800,
    }
    assert (large["name"], large["lineBytes"], small["lines"]) == ("large", 20_000, 400)
    assert large["storedBytes"] + small["storedBytes"] == pytest.approx(size, abs=1)


def test_example_of_the_format_page_is_what_is_stored(server):
    with Api(server.port, "page") as api:
        save(api, "Payments", query='{app="pay"}', **{"from": "now-6h"})

    [stored] = server.data.glob("chunks/page/views/*/*.json")
    assert stored.read_bytes() == json_example("views.md", "view")
