"""A process with security enabled: routes need tokens, and calls are audited."""

import asyncio
import itertools
import json
import time
from hashlib import sha256
from typing import get_args
from urllib.parse import parse_qsl

import httpx
import pytest
from fakes.identity_provider import running_store
from fakes.slow_writer import SlowWriter, write_at_once
from structlog.testing import capture_logs

from loki_py.api.auth.gates import Access
from loki_py.api.auth.tokens import TokenRegistry
from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config
from loki_py.config.security_schema import ScopeName
from loki_py.errors import ConfigInvalid

CONFIG = """
auth_enabled: true
security:
  enabled: true
  audit_file: {folder}/audit.jsonl
  tokens:
  - {{name: reader, sha256: {reader}, tenants: [a], scopes: [read]}}
  - {{name: writer, sha256: {writer}, tenants: [a], scopes: [write]}}
  - {{name: root, sha256: {root}, tenants: ["*"], scopes: [read, write, admin]}}
{more}common:
  path_prefix: {folder}
otlp:
  grpc_listen_port: 0
"""
BODY = b'{"streams":[{"stream":{"a":"b"},"values":[["%d","x"]]}]}'
PUSH = "/loki/api/v1/push"
OTLP = "/otlp/v1/logs"
LABELS = "/loki/api/v1/labels"
TAIL = '/loki/api/v1/tail?query={a="b"}'


class Guarded:
    """A server with security enabled, and an HTTP client for it."""

    def __init__(self, folder, *, more=""):
        hashes = {
            name: sha256(name.encode()).hexdigest()
            for name in ("reader", "writer", "root")
        }
        config = parse_config(CONFIG.format(folder=folder, more=more, **hashes))
        self.wired = wire(config, LogLevel())
        self.audit_file = folder / "audit.jsonl"
        self.client = httpx.AsyncClient(
            transport=httpx.ASGITransport(self.wired.app), base_url="http://test"
        )

    async def request(self, method, path, secret="", **headers):
        """Send a request, with `secret` as its bearer token if one is given."""
        if secret:
            headers["Authorization"] = f"Bearer {secret}"
        return await self.client.request(method, path, headers=headers)

    def calls(self):
        """Return the entries of the audit file."""
        if not self.audit_file.exists():
            return []
        return [json.loads(line) for line in self.audit_file.read_text().splitlines()]


@pytest.fixture
async def guarded(tmp_path):
    process = Guarded(tmp_path)
    await process.wired.lifecycle.start()
    yield process
    await process.wired.lifecycle.stop()


@pytest.mark.parametrize(
    ("method", "path", "secret", "status"),
    [
        ("GET", LABELS, "", 401),
        ("GET", LABELS, "nobody", 401),
        ("GET", LABELS, "writer", 403),
        ("GET", LABELS, "reader", 200),
        ("POST", PUSH, "", 401),
        ("POST", PUSH, "reader", 403),
        ("POST", OTLP, "", 401),
        ("POST", OTLP, "reader", 403),
        ("GET", TAIL, "", 401),
        ("GET", TAIL, "writer", 403),
        ("GET", TAIL, "reader", 400),
        ("GET", "/openapi.json", "", 200),
        ("GET", "/runtime_config", "reader", 403),
        ("GET", "/ring", "reader", 403),
        ("POST", "/ingester/shutdown", "writer", 403),
        ("GET", "/config", "reader", 403),
        ("GET", "/metrics", "reader", 403),
        ("GET", "/metrics", "root", 200),
        ("POST", "/flush", "reader", 403),
        ("POST", "/flush", "root", 204),
        ("GET", "/loki/api/v1/status/buildinfo", "writer", 200),
        ("GET", "/loki/api/v1/status/buildinfo", "", 401),
        ("GET", "/ready", "", 200),
    ],
)
async def test_each_route_requires_its_scope(guarded, method, path, secret, status):
    response = await guarded.request(method, path, secret)

    assert response.status_code == status
    if status == 401:
        assert response.headers["www-authenticate"] == 'Basic realm="loki_py"'


async def test_push_goes_to_the_tenant_of_its_token(guarded):
    headers = {"Authorization": "Bearer writer", "Content-Type": "application/json"}

    pushed = await guarded.client.post(
        PUSH, content=BODY % time.time_ns(), headers=headers
    )
    own = await guarded.request("GET", LABELS, "reader")
    by_name = await guarded.request("GET", LABELS, "root", **{"X-Scope-OrgID": "a"})
    other = await guarded.request("GET", LABELS, "reader", **{"X-Scope-OrgID": "b"})

    assert pushed.status_code == 204
    assert own.json()["data"] == by_name.json()["data"] == ["a", "service_name"]
    assert other.status_code == 403


@pytest.mark.parametrize(
    ("method", "path", "secret", "status"),
    [
        ("GET", "/ready", "", 200),
        ("GET", "/nothing", "", 404),
        ("DELETE", LABELS, "reader", 405),
        ("GET", PUSH, "writer", 405),
        ("POST", PUSH, "", 401),
        ("POST", PUSH, "writer", 400),
        ("POST", OTLP, "writer", 400),
        ("GET", LABELS, "", 401),
        ("GET", TAIL, "reader", 400),
        ("GET", "/docs", "", 200),
        ("POST", "/flush", "root", 204),
    ],
)
async def test_every_response_has_security_headers(
    guarded, method, path, secret, status
):
    response = await guarded.request(method, path, secret)

    assert response.status_code == status
    assert response.headers["x-frame-options"] == "DENY"
    assert response.headers.get_list("x-content-type-options") == ["nosniff"]
    assert "default-src 'none'" in response.headers["content-security-policy"]


METHODS = ("GET", "POST", "PUT", "DELETE", "HEAD", "OPTIONS", "X")
INVALID_CREDENTIALS = (
    {},
    {"Authorization": "Bearer"},
    {"Authorization": "Bearer " + "x" * 9_000},
    {"Authorization": "Bearer a.b.c"},
    {"Authorization": "Basic ====", "X-Scope-OrgID": "../a|b"},
    {"Authorization": b"Digest \xff"},
)


async def test_only_public_routes_are_reachable_without_a_valid_token(guarded):
    """Tries every method on every path in the OpenAPI description, and a few more."""
    described = (await guarded.request("GET", "/openapi.json")).json()["paths"]
    paths = [path.replace("{name}", "x%2F..") for path in described]
    allowed = set()

    paths += ["//", "/loki/api/v1/push/", "/%2e%2e/config"]
    headers = itertools.cycle(INVALID_CREDENTIALS)
    for path, method in itertools.product(paths, METHODS):
        credentials = next(headers)
        response = await guarded.client.request(method, path, headers=credentials)
        assert response.headers["x-frame-options"] == "DENY"
        assert response.status_code in {200, 204, 301, 308, 401, 404, 405}, (
            method,
            path,
        )
        if response.status_code in {200, 204}:
            allowed.add((method, path))

    public = ("/", "//", "/session", "/ready", "/docs", "/openapi.json")
    log_out = ("DELETE", "/session")
    assert allowed == {*itertools.product(("GET", "HEAD"), public), log_out}


async def test_audit_log_names_who_did_what(guarded):
    await guarded.request("POST", "/log_level?log_level=debug", "root")
    await guarded.request("GET", LABELS, "reader")

    [call] = guarded.calls()
    assert call.pop("time").endswith("Z")
    assert call == {
        "event": "admin call",
        "who": "root",
        "issuer": "",
        "subject": "",
        "client": "127.0.0.1",
        "method": "POST",
        "route": "log_level",
        "query": "log_level=debug",
        "tenant": "",
        "status": 200,
        "repeats": 0,
    }


async def test_audit_log_includes_redacted_form_fields(guarded):
    headers = {"Authorization": "Bearer root"}
    form = {"log_level": "warn", "password": "topsecret"}

    await guarded.client.post("/log_level?a=b", data=form, headers=headers)

    [call] = guarded.calls()
    assert call["query"] == "log_level=warn&password=<secret>&a=b"


@pytest.mark.parametrize(
    ("method", "path", "secret", "who"),
    [
        ("POST", "/flush", "reader", "reader"),
        ("GET", LABELS, "writer", "writer"),
        ("GET", TAIL, "writer", "writer"),
        ("POST", PUSH, "reader", "reader"),
        ("POST", OTLP, "reader", "reader"),
        ("POST", OTLP, "nobody", "anonymous"),
    ],
)
async def test_audit_log_names_a_denied_caller_if_the_token_is_known(
    guarded, method, path, secret, who
):
    response = await guarded.request(method, path, secret, **{"X-Scope-OrgID": "b"})

    [call] = guarded.calls()
    assert (call["who"], call["tenant"]) == (who, "b")
    assert call["status"] == response.status_code


async def test_audit_log_records_repeated_denials_once(guarded):
    for _ in range(3):
        await guarded.request("POST", "/flush", "nobody")

    [call] = guarded.calls()
    assert (call["who"], call["status"]) == ("anonymous", 401)


async def test_repeated_denials_are_logged_when_the_process_stops(tmp_path):
    process = Guarded(tmp_path)
    await process.wired.lifecycle.start()
    for _ in range(3):
        await process.request("POST", "/flush", "nobody")

    await process.wired.lifecycle.stop()

    assert [each["repeats"] for each in process.calls()] == [0, 2]


@pytest.mark.parametrize(
    ("security", "routes"),
    [({}, ["flush"]), ({"audit_reads": True}, ["status", "refusals", "flush"])],
)
async def test_open_store_audits_only_changes_unless_an_audit_is_configured(
    tmp_path, security, routes
):
    async with running_store(tmp_path, {"security": security}) as store:
        with capture_logs() as events:
            for path in ("/status", "/refusals", "/flush"):
                await store.get(path)

    assert [e["route"] for e in events if e["event"] == "admin call"] == routes


def token_line(name, *, scopes="[read]"):
    digest = sha256(name.encode()).hexdigest()
    return f"- {{name: {name}, sha256: '{digest}', tenants: [a], scopes: {scopes}}}\n"


async def test_tokens_file_is_reloaded_at_run_time(tmp_path):
    """An invalid file leaves the current tokens in use."""
    path = tmp_path / "tokens.yaml"
    path.write_text(token_line("first"))
    process = Guarded(tmp_path, more=f"  tokens_file: {path}\n  reload_period: 10ms\n")
    await process.wired.lifecycle.start()

    async def statuses():
        return [
            (await process.request("GET", LABELS, secret)).status_code
            for secret in ("reader", "first", "second")
        ]

    async def is_good():
        metrics = (await process.request("GET", "/metrics", "root")).text
        return 'loki_py_reload_successful{what="tokens"} 1.0' in metrics

    assert await statuses() == [200, 200, 401]
    for wrong in ("- {name: x}", "nothing: {", "- 1", token_line("reader")):
        write_at_once(path, token_line("first") + token_line("second"))
        await becomes(statuses, [200, 200, 200])
        await becomes(is_good, True)
        write_at_once(path, wrong)
        await becomes(is_good, False)
        assert await statuses() == [200, 200, 200]
    path.write_text("")
    await becomes(statuses, [200, 401, 401])
    await process.wired.lifecycle.stop()


def test_half_written_tokens_file_does_not_lift_selectors(tmp_path, monkeypatch):
    digest = sha256(b"shop").digest()
    first = f"- name: shop\n  sha256: '{digest.hex()}'\n"
    first += "  tenants: [a]\n  scopes: [read]\n"
    writer, tokens = SlowWriter(monkeypatch), TokenRegistry((), f"{tmp_path}/tokens")

    for _ in ("start", "reload"):
        writer.write(tmp_path / "tokens", first, "  selectors: ['{a=`b`}']\n")
        tokens.load()
        assert tokens.find(digest).restrictions_on("read", "a")


async def becomes(probe, expected):
    """Poll `probe` until it returns `expected`."""
    async with asyncio.timeout(30):
        while await probe() != expected:  # noqa: ASYNC110  # no event to wait for
            await asyncio.sleep(0.001)


async def test_missing_tokens_file_fails_startup(tmp_path):
    process = Guarded(tmp_path, more=f"  tokens_file: {tmp_path}/none\n")

    with pytest.raises(ConfigInvalid, match="No such file"):
        await process.wired.lifecycle.start()


async def test_config_route_redacts_token_hashes(guarded):
    response = await guarded.request("GET", "/config", "root")

    assert sha256(b"root").hexdigest() not in response.text
    assert "sha256: <secret>" in response.text


async def test_admin_routes_move_to_the_admin_listener(tmp_path):
    wired = wire(
        parse_config(
            "",
            assignments=[
                f"common.path_prefix={tmp_path}",
                "server.admin_listen_address=127.0.0.1",
            ],
        ),
        LogLevel(),
    )
    statuses = {}
    for name, app in (("first", wired.app), ("second", wired.admin_app)):
        transport = httpx.ASGITransport(app)
        async with httpx.AsyncClient(
            transport=transport, base_url="http://t"
        ) as client:
            statuses[name] = [
                (await client.get(path)).status_code
                for path in ("/ready", "/metrics", "/config", LABELS)
            ]

    assert statuses == {"first": [503, 404, 404, 503], "second": [503, 200, 200, 404]}


async def test_cross_site_flush_is_refused(tmp_path):
    config = parse_config("", assignments=[f"common.path_prefix={tmp_path}"])
    transport = httpx.ASGITransport(wire(config, LogLevel()).app)
    async with httpx.AsyncClient(transport=transport, base_url="http://t") as client:
        response = await client.post("/flush", headers={"Sec-Fetch-Site": "cross-site"})

    assert response.status_code == 403


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("security: {enabled: true}", "neither tokens, tokens_file, issuers"),
        ("security: {tokens: [{name: a}]}", "sha256: Field required"),
        (
            "security: {tokens: [{name: a, sha256: x, tenants: [a], scopes: [read]}]}",
            "not 64 lower-case hex digits",
        ),
        (
            "security: {tokens: [{name: a, sha256: %r, tenants: [a], scopes: [read]}]}"
            % ("0" * 64),
            "enabled is not true",
        ),
        ("security: {jwt: {jwks_file: x}}", "needs an audience"),
        (
            "security: {jwt: {issuer: 'https://a.test', audience: logs}}",
            "enabled is not true, so jwt.issuer, jwt.audience would have no effect",
        ),
        ("security: {enabled: false, jwt: {audience: logs}}", "so jwt.audience would"),
        ("security: {login: {client_secret: x}}", "so login.client_secret would"),
    ],
)
def test_incomplete_security_config_is_refused(text, why):
    with pytest.raises(ConfigInvalid, match=why):
        parse_config(text)


def test_defaults_and_the_audit_need_no_enabled():
    defaults = "tokens: [], jwt: {name_claim: sub}, login: {scopes: [profile, email]}"
    others = "audit_file: a, audit_reads: true, reload_period: 1s, group_may_read: true"

    assert not parse_config(f"security: {{{defaults}, {others}}}").security.enabled


def test_every_access_level_is_a_scope_except_open_and_any_token():
    assert {each.value for each in Access} - set(get_args(ScopeName)) == {
        "nothing",
        "any token",
    }


async def test_import_and_long_deletion_are_audited_whole(guarded):
    headers = {"Authorization": "Bearer root", "X-Scope-OrgID": "a"}
    params = {"query": '{a="b"} |= "' + "ä" * 500 + '"', "start": "1700000000"}

    await guarded.client.post("/loki/api/v1/delete", params=params, headers=headers)
    await guarded.client.post(
        "/loki/api/v1/backfill",
        content=BODY % 10**18,
        headers=headers | {"Content-Type": "application/json"},
    )

    deletion, backfill = guarded.calls()
    assert (deletion["status"], dict(parse_qsl(deletion["query"]))) == (204, params)
    shown = [backfill[key] for key in ("event", "who", "tenant", "status")]
    assert shown == ["admin call", "root", "a", 200]


async def test_wrong_tenant_header_hides_no_caller_and_shows_no_token(guarded):
    for secret, tenant in (("root", "a b"), ("reader", "lpy_" + "x" * 43)):
        headers = {"X-Scope-OrgID": tenant}
        await guarded.request("GET", "/loki/api/v1/delete", secret, **headers)

    assert [(each["who"], each["tenant"]) for each in guarded.calls()] == [
        ("root", ""),
        ("reader", "<secret>"),
    ]
