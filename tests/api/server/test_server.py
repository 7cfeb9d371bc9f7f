"""The HTTP server: routes, tenants, forms, caps, errors, compression, cancellation."""

import asyncio
import gzip
import json
from urllib.parse import quote

import httpx
import pytest
from fakes.listener import new_server
from fakes.queries import FakeQueries
from fakes.rings import instance, ring_of

from loki_py.api import route
from loki_py.api.admin import process as admin
from loki_py.api.admin import ring
from loki_py.api.admin.ring_pages import Rings
from loki_py.api.context import ApiContext, Process, Tenancy
from loki_py.api.http.bodies import BytesInFlight
from loki_py.api.push.bodies import PushCaps
from loki_py.api.push.handler import LOKI, PUSH_ROUTES, PushRoute, loki_acceptor
from loki_py.api.query import labels
from loki_py.api.query import queries as query
from loki_py.api.server import application as server
from loki_py.api.server.application import clean_path
from loki_py.base.runtime.clock import ManualClock
from loki_py.base.runtime.lifecycle import Lifecycle
from loki_py.base.runtime.logs import LogLevel
from loki_py.base.runtime.metrics import RequestMetrics, new_registry
from loki_py.cluster.status.overview import Answers, overview_of
from loki_py.cluster.status.ring_status import ClusterStatus
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.config.schema import Config
from loki_py.errors import (
    IngestionRateExceeded,
    LimitExceeded,
    Overloaded,
    QueryInvalid,
    QueryTimeout,
    ValidationFailed,
)

PUSH = "/loki/api/v1/push"
JSON = {"Content-Type": "application/json"}
BODY = b'{"streams":[{"stream":{"a":"b"},"values":[["1767225600000000000","x"]]}]}'


class FakePushes:
    """Records pushes, and raises `error` if it is set."""

    def __init__(self):
        self.pushed = []
        self.error = None

    async def push(self, tenant, body, *, push_format, policy, origin):
        assert push_format == "loki"
        batch = await body.decoded()
        self.pushed.append((tenant, batch.line.to_pylist()))
        if self.error is not None:
            raise self.error


class FakeRing:
    """A ring of one instance that records calls to `forget`."""

    shown = ring_of(instance("ingester-0"))

    def __init__(self):
        self.forgotten = []

    async def forget(self, instance_id):
        self.forgotten.append(instance_id)


class NoProblems:
    async def overview(self):
        return overview_of(ClusterStatus(), (), Answers({}, {}), affected=None)


class FakeShutdown:
    is_prepared = False
    arguments = None

    def prepare(self, *, wanted):
        self.is_prepared = wanted

    async def shut_down(self, *, flush, terminate):
        self.arguments = flush, terminate


class World:
    """A server backed by fakes, and a client for it."""

    def __init__(self, *, auth=False, body_bytes_max=10_000, inflight=1 << 20):
        self.pushes = FakePushes()
        self.queries = FakeQueries()
        self.lifecycle = Lifecycle({})
        self.flushes = 0
        self.overrides = StaticOverrides()
        self.log_level = LogLevel()
        self.inflight = BytesInFlight(inflight)
        registry = new_registry("1.2.3")
        clock = ManualClock()
        context = ApiContext(
            Tenancy(auth),
            clock,
            RequestMetrics(registry),
            lambda: self.lifecycle.is_running,
        )
        process = Process(Config(), "1.2.3", registry, self.lifecycle, self.log_level)
        self.ring, self.shutdown = FakeRing(), FakeShutdown()
        rings = dict.fromkeys(("ingester", "distributor"), self.ring)
        self.shutdown.flush = self.flush
        routers = [query.router, labels.router, admin.router, ring.router]
        caps = PushCaps(body_bytes_max, 100_000, self.inflight)
        push = PushRoute(loki_acceptor(self.pushes, context, caps), LOKI)
        self.app = new_server(
            [*routers, admin.actions, ring.actions],
            dict.fromkeys(PUSH_ROUTES, push),
            context,
            version="1.2.3",
            querier={"queries": self.queries},
            process=process,
            overrides=self.overrides,
            rings=Rings(rings, 60 * 10**9),
            status=NoProblems(),
            ingester=self.shutdown,
        )
        self.client = httpx.AsyncClient(
            transport=httpx.ASGITransport(self.app, raise_app_exceptions=True),
            base_url="http://test",
        )

    async def flush(self):
        self.flushes += 1


@pytest.fixture
def world():
    return World()


async def test_push_is_answered_204_without_a_body(world):
    response = await world.client.post(PUSH, content=BODY, headers=JSON)

    assert (response.status_code, response.content) == (204, b"")
    assert world.pushes.pushed == [("fake", ["x"])]


async def test_push_error_body_is_the_message_and_a_newline(world):
    world.pushes.error = LimitExceeded("too fast")

    response = await world.client.post(PUSH, content=BODY, headers=JSON)

    assert (response.status_code, response.text) == (429, "too fast\n")
    assert response.headers["content-type"] == "text/plain; charset=utf-8"
    assert response.headers["x-content-type-options"] == "nosniff"
    assert response.headers["retry-after"] == "1"


@pytest.mark.parametrize(
    ("retry_after_ns", "seconds"), [(1, "1"), (1_000_000_001, "2"), (None, None)]
)
async def test_rate_limited_push_has_a_retry_after_header(
    world, retry_after_ns, seconds
):
    world.pushes.error = IngestionRateExceeded("slow", retry_after_ns=retry_after_ns)

    response = await world.client.post(PUSH, content=BODY, headers=JSON)

    assert response.status_code == 429
    assert response.headers.get("retry-after") == seconds


async def test_push_without_streams_is_unprocessable(world):
    response = await world.client.post(PUSH, content=b"{}", headers=JSON)

    assert response.status_code == 422
    assert (
        response.text == "error at least one valid stream is required for ingestion\n"
    )


async def test_push_without_content_type_is_refused(world):
    response = await world.client.post(PUSH, content=BODY)

    assert response.status_code == 400
    assert response.text.startswith("mime: no media type; for JSON, send Content-Type")


async def test_unexpected_error_returns_500_without_its_message(world):
    world.pushes.error = RuntimeError("secret")

    response = await world.client.post(PUSH, content=BODY, headers=JSON)

    assert response.status_code == 500
    assert "secret" not in response.text
    assert "loki_panic_total 1.0" in (await world.client.get("/metrics")).text


async def test_push_with_content_length_over_the_limit_is_refused():
    world = World(body_bytes_max=10)

    response = await world.client.post(PUSH, content=BODY, headers=JSON)

    assert response.status_code == 413
    assert response.text == (
        f"request body too large: {len(BODY)} bytes, limit: 10 bytes\n"
    )
    assert world.pushes.pushed == []


async def test_chunked_body_over_its_cap_is_refused():
    world = World(body_bytes_max=10)
    read = 0

    async def chunks():
        nonlocal read
        for _ in range(100):
            read += 1
            yield b"12345678"

    response = await world.client.post(PUSH, content=chunks(), headers=JSON)

    assert response.status_code == 413
    assert read == 2


async def test_body_over_the_inflight_limit_is_refused():
    world = World(inflight=len(BODY) - 1)

    response = await world.client.post(PUSH, content=BODY, headers=JSON)

    assert response.status_code == 503
    assert response.text == "The server cannot accept more requests at this time.\n"


@pytest.mark.parametrize("error", [None, Overloaded("full"), ValidationFailed("no")])
async def test_inflight_bytes_are_released_after_a_push(world, error):
    world.pushes.error = error

    await world.client.post(PUSH, content=BODY, headers=JSON)

    assert world.inflight.taken == 0


async def test_tenant_comes_from_the_header_if_tenancy_is_on():
    world = World(auth=True)

    response = await world.client.post(
        PUSH, content=BODY, headers={**JSON, "X-Scope-OrgID": "t1"}
    )

    assert response.status_code == 204
    assert world.pushes.pushed[0][0] == "t1"


async def test_missing_tenant_is_unauthorised():
    world = World(auth=True)

    pushed = await world.client.post(PUSH, content=BODY, headers=JSON)
    queried = await world.client.get("/loki/api/v1/labels")

    assert (pushed.status_code, pushed.text) == (401, "no org id\n")
    assert (queried.status_code, queried.text) == (401, "no org id\n")


async def test_tenant_header_is_ignored_if_tenancy_is_off(world):
    await world.client.post(
        PUSH, content=BODY, headers={**JSON, "X-Scope-OrgID": "../x"}
    )

    assert world.pushes.pushed[0][0] == "fake"


async def test_query_response_has_lokis_format(world):
    response = await world.client.get(
        "/loki/api/v1/query_range",
        params={"query": '{a="b"}', "limit": "7"},
        headers={"X-Loki-Response-Encoding-Flags": "categorize-labels"},
    )

    assert response.status_code == 200
    assert response.headers["content-type"] == "application/json; charset=UTF-8"
    assert b"one \\u003cline\\u003e" in response.content
    tenant, request = world.queries.requests[0]
    assert tenant == "fake"
    assert request.limit == 7
    assert request.categorized


async def test_form_body_wins_over_the_url(world):
    await world.client.post(
        "/loki/api/v1/query_range?limit=1&query=url", data={"query": "body"}
    )

    request = world.queries.requests[0][1]
    assert (request.query, request.limit) == ("body", 1)


@pytest.mark.parametrize(
    ("error", "status", "text"),
    [
        (QueryInvalid("parse error : x"), 400, "parse error : x"),
        (
            QueryTimeout("late"),
            504,
            (
                "request timed out, decrease the duration of the request or add more"
                " label matchers (prefer exact match over regex match) to reduce the"
                " amount of data processed"
            ),
        ),
        (LimitExceeded("too many outstanding requests"), 429, None),
        (
            ExceptionGroup("both", [RuntimeError("x"), QueryInvalid("bad")]),
            400,
            "bad",
        ),
    ],
)
async def test_query_error_body_is_the_bare_message(world, error, status, text):
    world.queries.error = error

    response = await world.client.get("/loki/api/v1/query_range?query=x")

    assert response.status_code == status
    assert response.text == (text or str(error))
    assert response.headers["content-type"] == "text/plain; charset=utf-8"


@pytest.mark.parametrize("path", ["labels", "label", "label/a/values", "series"])
@pytest.mark.parametrize("method", ["GET", "POST"])
async def test_metadata_routes_accept_get_and_post(world, path, method):
    response = await world.client.request(method, f"/loki/api/v1/{path}")

    assert response.status_code == 200
    assert response.json()["status"] == "success"


async def test_legacy_query_route_responds_in_the_legacy_format(world):
    response = await world.client.get(
        "/api/prom/query", params={"query": '{a="b"}', "regexp": "one"}
    )

    [(_, request)] = world.queries.requests
    assert request.query == '{a="b"}\n|~ "one"'
    assert response.json()["streams"] == [
        {
            "labels": '{a="b"}',
            "entries": [{"ts": "1970-01-01T00:00:00Z", "line": "one <line>"}],
        }
    ]


async def test_unknown_path_is_not_found(world):
    response = await world.client.get("/nope")

    assert (response.status_code, response.text) == (404, "404 page not found\n")


@pytest.mark.parametrize(
    ("method", "path", "allowed"),
    [
        ("GET", PUSH, "POST"),
        ("HEAD", PUSH, "POST"),
        ("HEAD", "/flush", "GET, POST"),
        ("OPTIONS", "/loki/api/v1/query", "GET, POST, HEAD"),
        ("POST", "/ready", "GET, HEAD"),
        ("DELETE", "/loki/api/v1/series", "GET, POST, HEAD"),
    ],
)
async def test_wrong_method_gets_405_with_an_allow_header(world, method, path, allowed):
    response = await world.client.request(method, path)

    assert (response.status_code, response.content) == (405, b"")
    assert response.headers["allow"] == allowed


@pytest.mark.parametrize("path", ["/ready", "/metrics", "/loki/api/v1/labels"])
async def test_head_request_gets_the_same_status_and_headers_as_get(world, path):
    """Health checks such as `wget --spider` use HEAD."""
    get = await world.client.get(path)
    head = await world.client.head(path)

    assert head.status_code == get.status_code == 200
    assert head.headers.keys() == get.headers.keys()


async def test_head_request_has_no_side_effects(world):
    """Changing the log level or the ring requires a POST."""
    await world.client.head("/log_level?log_level=debug")
    await world.client.head("/ring?forget=ingester-0")
    refused = await world.client.head("/ingester/prepare_shutdown")

    assert world.log_level.name == "info"
    assert world.ring.forgotten == []
    assert (refused.status_code, world.shutdown.is_prepared) == (405, False)


@pytest.mark.parametrize(
    ("method", "path", "status", "where"),
    [
        (
            "GET",
            "//loki/api/v1/query?query=%7B%7D&x=//",
            301,
            "/loki/api/v1/query?query=%7B%7D&x=//",
        ),
        ("HEAD", "//ready", 301, "/ready"),
        ("POST", "/loki//api/v1/query", 308, "/loki/api/v1/query"),
        (
            "GET",
            "//loki/api/v1/label/%C3%BC%0A/values",
            301,
            "/loki/api/v1/label/%C3%BC%0A/values",
        ),
        ("GET", "/x/%2e%2e/ready", 301, "/ready"),
    ],
)
async def test_unnormalized_path_is_redirected_to_the_normalized_path(
    world, method, path, status, where
):
    """A base URL that ends with a slash produces such paths."""
    response = await world.client.request(method, f"http://test{path}")

    assert (response.status_code, response.headers["location"]) == (status, where)


@pytest.mark.parametrize("path", ["//nope", "//evil.example/ready", "/ready/"])
async def test_unnormalized_path_is_not_redirected_to_an_unknown_route(world, path):
    assert (await world.client.get(f"http://test{path}")).status_code == 404


async def test_push_to_an_unnormalized_path_is_accepted_without_a_redirect(world):
    """Few clients resend the body after a redirect."""
    response = await world.client.post(
        f"http://test/{PUSH}", content=BODY, headers=JSON
    )

    assert response.status_code == 204
    assert world.pushes.pushed == [("fake", ["x"])]


async def test_push_and_query_treat_a_repeated_tenant_header_alike():
    world = World(auth=True)

    for headers, statuses in [
        ([("X-Scope-OrgID", "a"), ("X-Scope-OrgID", "a")], (204, 200)),
        ([("X-Scope-OrgID", "a"), ("X-Scope-OrgID", "b")], (400, 400)),
    ]:
        pushed = await world.client.post(
            PUSH, content=BODY, headers=[*JSON.items(), *headers]
        )
        queried = await world.client.get("/loki/api/v1/labels", headers=headers)
        assert (pushed.status_code, queried.status_code) == statuses

    assert world.pushes.pushed == [("a", ["x"])]


async def test_large_response_is_gzipped_if_the_client_accepts_it(world):
    world.queries.lines = ["x" * 100] * 100
    url = "http://test/loki/api/v1/query_range?query=x"
    request = world.client.build_request(
        "GET", url, headers={"Accept-Encoding": "gzip"}
    )

    response = await world.client.send(request, stream=True)
    raw = b"".join([chunk async for chunk in response.aiter_raw()])

    assert response.headers["content-encoding"] == "gzip"
    assert len(raw) < 2_000
    assert json.loads(gzip.decompress(raw))["status"] == "success"


async def test_query_is_cancelled_when_the_client_goes_away(world):
    world.queries.waits = True
    messages = [{"type": "http.request", "body": b""}, {"type": "http.disconnect"}]
    sent = []

    async def receive():
        return messages.pop(0)

    async def send(message):
        sent.append(message)

    scope = {
        "type": "http",
        "method": "GET",
        "path": "/loki/api/v1/query_range",
        "raw_path": b"/loki/api/v1/query_range",
        "query_string": b"query=x",
        "headers": [],
        "root_path": "",
    }
    await world.app(scope, receive, send)

    assert world.queries.cancelled
    assert sent[0]["status"] == 499


async def test_requests_are_refused_while_draining(world):
    world.lifecycle.draining = True

    pushed = await world.client.post(PUSH, content=BODY, headers=JSON)
    queried = await world.client.get("/loki/api/v1/labels")
    ready = await world.client.get("/ready")

    assert pushed.status_code == 503
    assert queried.status_code == 503
    assert (ready.status_code, ready.text) == (503, "Application is stopping")


async def test_ready_returns_200(world):
    response = await world.client.get("/ready")

    assert (response.status_code, response.text) == (200, "ready\n")


async def test_metrics_count_requests_by_route_not_by_path(world):
    await world.client.post(PUSH, content=BODY, headers=JSON)
    await world.client.get("/loki/api/v1/label/x/values")

    text = (await world.client.get("/metrics")).text

    assert (
        'loki_request_duration_seconds_count{method="POST",'
        'route="loki_api_v1_push",status_code="204",ws="false"} 1.0'
    ) in text
    assert 'route="loki_api_v1_label_name_values"' in text
    assert 'loki_build_info{pythonversion="' in text


async def test_config_shows_all_settings_or_only_the_diff(world):
    everything = await world.client.get("/config")
    difference = await world.client.get("/config?mode=diff")
    wrong = await world.client.get("/config?mode=x")

    assert "http_listen_port: 3100" in everything.text
    assert difference.text == "{}\n"
    assert wrong.status_code == 400


async def test_tenant_limits_are_shown(world):
    response = await world.client.get("/config/tenant/v1/limits")

    assert "max_line_size: 256KB" in response.text


async def test_runtime_config_shows_tenant_overrides(world):
    own = Limits.from_mapping({"max_line_size": "1KB"})
    world.overrides.tenants["team-a"] = own

    everything = await world.client.get("/runtime_config")
    difference = await world.client.get("/runtime_config?mode=diff")
    defaults = await world.client.get("/runtime_config?mode=defaults")

    assert "max_query_series: 500" in everything.text
    assert difference.text == "overrides:\n  team-a:\n    max_line_size: 1KB\n"
    assert defaults.text == "overrides: {}\n"


@pytest.mark.parametrize("route", ["/runtime_config", "/config/tenant/v1/limits"])
async def test_limits_are_shown_without_passwords_in_urls(world, route):
    url = "http://user:password@host"
    world.overrides.tenants["fake"] = Limits.from_mapping(
        {
            "ruler_alertmanager_config": {"alertmanager_url": url},
            "ruler_remote_write_config": {"own": {"url": url}},
        }
    )

    text = (await world.client.get(route)).text

    assert (text.count("http://<secret>@host"), "user:password" in text) == (2, False)


async def test_flush_route_responds_after_the_flush_has_finished(world):
    response = await world.client.post("/flush")

    assert response.status_code == 204
    assert world.flushes == 1


async def test_log_level_can_be_read_and_changed(world):
    current = await world.client.get("/log_level")
    changed = await world.client.post("/log_level", data={"log_level": "warn"})
    wrong = await world.client.post("/log_level", data={"log_level": "zzz"})

    assert current.json() == {"message": "Current log level is info"}
    assert changed.json() == {
        "status": "success",
        "message": "Log level set to warn",
    }
    assert wrong.status_code == 400
    assert wrong.json() == {
        "status": "failed",
        "message": 'unrecognized log level "zzz"',
    }
    assert world.log_level.name == "warn"


async def test_build_info_has_the_keys_that_grafana_reads(world):
    info = (await world.client.get("/loki/api/v1/status/buildinfo")).json()

    assert info["version"] == "1.2.3"
    assert {"revision", "branch", "buildUser", "buildDate", "goVersion"} <= set(info)


async def test_format_query_errors_are_json(world):
    good = await world.client.get(
        "/loki/api/v1/format_query", params={"query": '{a = "b"}'}
    )
    bad = await world.client.get("/loki/api/v1/format_query", params={"query": "x"})

    assert good.json() == {"status": "success", "data": '{a="b"}'}
    assert bad.status_code == 400
    assert bad.json() == {
        "status": "invalid-query",
        "error": "parse error at line 1, col 1: syntax error: unexpected IDENTIFIER",
    }


async def test_request_for_parquet_is_refused(world):
    response = await world.client.get(
        "/loki/api/v1/query_range",
        headers={"Accept": "application/vnd.apache.parquet"},
    )

    assert response.status_code == 400
    assert response.text.startswith("support for Parquet encoded responses is disabled")


async def test_ring_route_returns_html_or_json_depending_on_accept(world):
    page = await world.client.get("/ring")
    as_json = await world.client.get("/ring", headers={"accept": "application/json"})

    assert "Ingester ring" in page.text
    assert as_json.json()["shards"][0]["id"] == "ingester-0"


async def test_posting_the_forget_form_removes_an_instance_from_the_ring(world):
    response = await world.client.post(
        "/distributor/ring", data={"forget": "ingester-0"}
    )
    unknown = await world.client.post("/ring", data={"forget": "ingester-7"})

    assert (response.status_code, response.headers["location"]) == (
        302,
        "/distributor/ring",
    )
    assert unknown.status_code == 400
    assert world.ring.forgotten == ["ingester-0"]


async def test_ingester_shutdown_passes_its_parameters_on(world):
    response = await world.client.post("/ingester/shutdown?flush=false&terminate=false")
    wrong = await world.client.post("/ingester/shutdown?flush=maybe")

    assert response.status_code == 204
    assert wrong.status_code == 400
    assert world.shutdown.arguments == (False, False)


async def test_prepare_shutdown_is_set_by_post_and_unset_by_delete(world):
    path = "/ingester/prepare_shutdown"
    before = await world.client.get(path)
    await world.client.post(path)
    prepared = await world.client.get(path)
    await world.client.delete(path)
    after = await world.client.get(path)

    assert [before.text, prepared.text, after.text] == ["unset", "set", "unset"]


async def test_unread_responses_of_one_tenant_leave_room_for_others(monkeypatch):
    """A tenant's slow clients may use only part of the memory for responses."""
    world = World(auth=True)
    world.queries.lines = ["x" * 2_000]
    path, logql = "/loki/api/v1/query_range", '{a="b"}'
    headers = {"X-Scope-OrgID": "quiet"}
    response = await world.client.get(path, params={"query": logql}, headers=headers)
    for module in (server, route):
        monkeypatch.setattr(module, "RESPONSES_BYTES_MAX", 5 * len(response.content))
    world = World(auth=True)
    world.queries.lines = ["x" * 2_000]
    statuses = asyncio.Queue()

    async def request(tenant):
        async def send(message):
            if message["type"] == "http.response.start":
                statuses.put_nowait((tenant, message["status"]))
                await asyncio.Event().wait()

        scope = {
            "type": "http",
            "method": "GET",
            "path": path,
            "query_string": f"query={quote(logql)}".encode(),
            "headers": [(b"x-scope-orgid", tenant.encode())],
        }
        await world.app(scope, asyncio.Event().wait, send)

    tasks = [asyncio.create_task(request(t)) for t in ("noisy",) * 5 + ("quiet",)]
    results = [await statuses.get() for _ in tasks]
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)

    assert sorted(results) == [
        *[("noisy", 200)] * 3,
        *[("noisy", 503)] * 2,
        ("quiet", 200),
    ]


@pytest.mark.parametrize(
    ("path", "clean"),
    [
        ("//loki/api", "/loki/api"),
        ("///a//b///c", "/a/b/c"),
        ("/a/./b/../c", "/a/c"),
        ("/../../a", "/a"),
        ("//a//", "/a/"),
        ("//", "/"),
        ("/a", "/a"),
    ],
)
def test_clean_path_behaves_as_in_go(path, clean):
    assert clean_path(path) == clean
