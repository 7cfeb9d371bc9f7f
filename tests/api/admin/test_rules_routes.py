"""Rule routes: authorization, audit logging and rejected requests."""

import json
from hashlib import sha256

import httpx
import pytest

from loki_py.api.admin.rules import GROUP_BYTES_MAX
from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config

RULES = "/loki/api/v1/rules"
GROUP = "name: g\nrules: [{record: a, expr: vector(1)}]\n"
TOKENS = [
    {
        "name": name,
        "sha256": sha256(name.encode()).hexdigest(),
        "tenants": ["t"],
        "scopes": scopes,
    }
    for name, scopes in (("reader", ["read"]), ("owner", ["read", "admin"]))
]


@pytest.fixture
async def client_of(tmp_path):
    started = []

    async def start_client(*assignments):
        settings = f"common.path_prefix={tmp_path}", "otlp.grpc_listen_port=0"
        config = parse_config("", assignments=[*settings, *assignments])
        started.append(wire(config, LogLevel()))
        await started[-1].lifecycle.start()
        transport = httpx.ASGITransport(started[-1].app)
        return httpx.AsyncClient(transport=transport, base_url="http://localhost")

    yield start_client
    for wired in started:
        await wired.lifecycle.stop()


async def test_rule_changes_need_admin_scope_and_are_audited(client_of, tmp_path):
    """The audit entry names the namespace and the group."""
    audit = tmp_path / "audit.jsonl"
    client = await client_of(
        "auth_enabled=true",
        "security.enabled=true",
        f"security.tokens={json.dumps(TOKENS)}",
        f"security.audit_file={audit}",
    )

    async def status_of(name, method, path, **more):
        headers = {"Authorization": f"Bearer {name}"}
        response = await client.request(method, path, headers=headers, **more)
        return response.status_code

    assert await status_of("reader", "POST", f"{RULES}/web", content=GROUP) == 403
    assert await status_of("owner", "POST", f"{RULES}/web", content=GROUP) == 202
    assert await status_of("reader", "GET", f"{RULES}/web/g") == 200
    trial = "/loki/api/v1/test_rules"
    assert await status_of("reader", "POST", trial, content=GROUP) == 200
    assert await status_of("reader", "DELETE", f"{RULES}/web/g") == 403
    assert await status_of("owner", "DELETE", f"{RULES}/web/g") == 202
    calls = [json.loads(line) for line in audit.read_text().splitlines()]
    assert [
        (c["who"], c["method"], c["query"]) for c in calls if c["status"] < 300
    ] == [
        ("owner", "POST", "namespace=web&group=g"),
        ("owner", "DELETE", "namespace=web&group=g"),
    ]


async def test_post_to_namespace_test_with_a_time_range_is_a_dry_run(client_of):
    """Without a time range, the rule group is stored in that namespace, as in Loki."""
    client = await client_of()

    trial = await client.post(f"{RULES}/test", params={"since": "5m"}, content=GROUP)
    list_status = (await client.get(RULES)).status_code
    stored = await client.post(f"{RULES}/test", content=GROUP)

    assert trial.status_code == 200
    assert trial.json()["data"]["groups"][0]["name"] == "g"
    assert list_status == 404
    assert stored.status_code == 202
    assert (await client.get(f"{RULES}/test/g")).status_code == 200


async def test_rules_are_read_only_if_enable_api_is_false(client_of):
    client = await client_of("ruler.enable_api=false")

    assert (await client.post(f"{RULES}/web", content=GROUP)).status_code == 405
    assert (await client.get(RULES)).status_code == 404


async def test_invalid_rule_group_requests_are_refused_with_a_reason(client_of):
    """A dry run reports the error's location; saving returns Loki's message."""
    client = await client_of()
    large = await client.post(f"{RULES}/a", content="#" * (GROUP_BYTES_MAX + 1))
    not_utf8 = await client.post(f"{RULES}/a", content=b"name: \xff")
    trial = await client.post("/loki/api/v1/test_rules", content="name: g\nrulez: []")
    broken = await client.post(
        "/loki/api/v1/test_rules", content=GROUP.replace("vector(1)", "vector(")
    )
    cross_site = await client.post(
        f"{RULES}/a", content=GROUP, headers={"Origin": "https://elsewhere.example"}
    )

    assert large.status_code == 413
    assert (not_utf8.status_code, not_utf8.text) == (
        400,
        "unable to decoded rule group\n",
    )
    assert (trial.status_code, trial.text) == (400, "line 2: unknown key 'rulez'")
    assert broken.text.startswith("could not parse expression for record 'a'")
    assert cross_site.status_code == 403


async def test_changed_rules_are_evaluated_at_once(client_of):
    """The ruler does not wait for `ruler.poll_interval` to elapse."""
    client = await client_of("ruler.evaluation_interval=1s")
    await client.post(f"{RULES}/a", content=GROUP)
    health = "unknown"
    while health == "unknown":
        response = await client.get("/prometheus/api/v1/rules")
        [group] = response.json()["data"]["groups"]
        health = group["rules"][0]["health"]

    assert health == "ok"
