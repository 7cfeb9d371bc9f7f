"""Callers with selectors: the routes that refuse them, the header, and the audit."""

import asyncio
import json
import re
import time
from hashlib import sha256

import pytest
from fakes.identity_provider import bearer, running_store
from fakes.slow_writer import write_at_once

from loki_py.api import context
from loki_py.api.auth.access import Caller
from loki_py.api.auth.gates import Access, Gate, PolicyUse
from loki_py.api.auth.rights import Grant, Principal
from loki_py.errors import AccessDenied, ConfigInvalid

POLICY = "X-Prom-Label-Policy"
TEAMS = "/loki/api/v1/label/team/values"
RIGHTS = {"tenants": ["*"], "scopes": ["read", "write", "metrics", "admin"]}


def token_of(name, *selectors):
    limits = {"selectors": selectors} if selectors else {}
    digest = sha256(name.encode()).hexdigest()
    return {"name": name, "sha256": digest, **RIGHTS, **limits}


@pytest.fixture
async def store(tmp_path):
    (tmp_path / "tokens").write_text(json.dumps([token_of("ab", '{team=~"a|b"}')]))
    security = {
        "enabled": True,
        "tokens": [token_of("root")],
        "tokens_file": str(tmp_path / "tokens"),
        "reload_period": "10ms",
        "audit_reads": True,
        "audit_file": str(tmp_path / "audit"),
    }
    settings = {
        "security": security,
        "lbac": {"enabled": True},
        "lake": {"enabled": True},
        "ruler": {"enable_api": True},
    }
    async with running_store(tmp_path, settings) as store:
        await push(store, bearer("ab"))
        yield store


async def push(store, headers=None):
    values = [[str(time.time_ns()), "line"]]
    streams = [{"stream": {"team": team}, "values": values} for team in "abc"]
    body = {"streams": streams}
    response = await store.post("/loki/api/v1/push", json=body, headers=headers)
    assert response.status_code == 204


async def teams(store, headers):
    return (await store.get(TEAMS, headers=headers)).json().get("data", [])


def audited(folder):
    return [json.loads(line) for line in (folder / "audit").read_text().splitlines()]


async def test_every_route_that_does_not_declare_its_use_of_the_policy_gives_403(store):
    """The declared ones are compared with a second store in `test_restricted_reads`."""
    restricted = bearer("ab"), bearer("root", **{POLICY: 'fake:{team="a"}'})
    refusing = set()
    for route in (await store.wired.app.routes()).routes:
        gate, path = route.gate, re.sub(r"{.*?}", "x", route.path)
        if gate.access is Access.OPEN or gate.policy_use is not PolicyUse.REFUSES:
            continue
        refusing.add(route.path)
        for method in route.methods - {"HEAD"}:
            for headers in restricted:
                response = await store.request(method, path, headers=headers)
                assert response.status_code == 403, (method, path)
                assert "may see only some streams" in response.text

    assert refusing > {
        "/metrics",
        "/status",
        "/loki/api/v1/usage",
        "/loki/api/v1/views",
        "/loki/api/v1/delete",
        "/loki/api/v1/refusals",
        "/loki/api/v1/ingesters",
        "/loki/api/v1/test_rules",
        "/prometheus/api/v1/alerts",
        "/iceberg/v1/namespaces/{tenant}/tables/{name}",
    }


async def test_routes_that_read_no_streams_respond_alike_to_all(store):
    routes = (await store.wired.app.routes()).routes
    paths = [r.path for r in routes if r.gate.policy_use is PolicyUse.READS_NO_STREAMS]

    assert len(paths) >= 4
    for path in paths:
        one, other = [
            await store.get(path, params={"query": '{a="b"}'}, headers=bearer(name))
            for name in ("ab", "root")
        ]
        assert (one.status_code, one.text) == (other.status_code, other.text)


@pytest.mark.parametrize(
    ("token", "header", "visible"),
    [
        ("ab", None, "ab"),
        ("ab", 'fake:{team=~"b|c"}', "b"),
        ("ab", 'other:{team="c"}', "ab"),
        ("root", None, "abc"),
        ("root", 'fake:{team="a"}, fake:%7Bteam%3D%22c%22%7D', "ac"),
        ("root", 'fake:{team!="a"%2Cteam!="b"}', "c"),
        ("root", 'fake:{team=~".+"%2Cteam!~"a:b|c"}', "ab"),
        ("root", '*:{team="a"}', "abc"),
    ],
)
async def test_header_only_narrows_a_token(store, token, header, visible):
    headers = bearer(token, **{POLICY: header} if header else {})

    assert await teams(store, headers) == list(visible)


async def test_repeated_headers_are_alternatives(store):
    items = [(POLICY, f'fake:{{team="{team}"}}') for team in "ac"]

    assert await teams(store, [*bearer("root").items(), *items]) == ["a", "c"]


@pytest.mark.parametrize(
    "header",
    [
        "",
        "fake",
        "fake:",
        "fake:{}",
        ':{a="b"}',
        'fake :{a="b"}',
        'fake:{a="b"},',
        'fake:{a="b",c="d"}',
        'fake:{a="%zz"}',
        'fake:{a="%ff"}',
        'fake:{a=~"("}',
        'fake:{a="b"} |= "c"',
        ",".join(['fake:{a="b"}'] * 1_001),
    ],
    ids=lambda header: header[:24],
)
async def test_invalid_header_gets_400_with_json(store, header):
    response = await store.get(TEAMS, headers=bearer("root", **{POLICY: header}))

    assert (response.status_code, response.json()["status"]) == (400, "error")


@pytest.mark.parametrize(("is_enabled", "visible"), [(True, "a"), (False, "abc")])
async def test_header_needs_its_setting_but_no_tokens(tmp_path, is_enabled, visible):
    headers = {POLICY: 'fake:{team="a"}'}
    async with running_store(tmp_path, {"lbac": {"enabled": is_enabled}}) as store:
        await push(store, headers)

        assert await teams(store, headers) == list(visible)


async def test_long_response_ends_when_its_selectors_change(
    store, tmp_path, monkeypatch
):
    monkeypatch.setattr(context, "RECHECK_S", 0)
    server = await store.wired.app.routes()
    api, headers = server._listener.context, [(b"authorization", b"Bearer ab")]
    gate = next(r.gate for r in server.routes if r.path == "/loki/api/v1/tail")
    watch = context.TokenWatch(headers, gate, api, api.caller_of(headers, gate))
    watch.check()

    write_at_once(tmp_path / "tokens", json.dumps([token_of("ab", '{team="a"}')]))
    async with asyncio.timeout(10):
        while '["a"]' not in (await store.get(TEAMS, headers=bearer("ab"))).text:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    with pytest.raises(AccessDenied, match="selectors of the token have changed"):
        watch.check()


async def test_response_of_a_route_for_any_token_ends_when_a_grant_is_lost(
    store, monkeypatch
):
    """Iceberg's routes check the tenant themselves, and only once."""
    monkeypatch.setattr(context, "RECHECK_S", 0)
    api = (await store.wired.app.routes())._listener.context
    headers = [(b"authorization", b"Bearer root")]
    gate = Gate(Access.KNOWN, has_tenant=False)
    watch = context.TokenWatch(headers, gate, api, api.caller_of(headers, gate))
    watch.check()

    watch.caller = Caller(Principal("root", [Grant(frozenset("a"), frozenset("b"))]))

    with pytest.raises(AccessDenied, match="rights of the token have changed"):
        watch.check()


async def test_read_is_audited_with_its_whole_query_and_range(store, tmp_path):
    query = " " * 5_000 + '{team="a"}'
    form = {"query": query, "end": "7200", "limit": "5"}
    headers = bearer("ab", **{"X-Grafana-User": "José".encode(), "Accept-Encoding": ""})

    response = await store.post("/loki/api/v1/query_range", data=form, headers=headers)

    [line] = audited(tmp_path)
    assert line.pop("time").endswith("Z")
    assert line == {
        "event": "read",
        "who": "ab",
        "issuer": "",
        "subject": "",
        "client": "127.0.0.1",
        "method": "POST",
        "route": "loki_api_v1_query_range",
        "tenant": "fake",
        "logql": query,
        "query": "end=7200&limit=5",
        "start": "1970-01-01T01:00:00Z",
        "end": "1970-01-01T02:00:00Z",
        "status": 200,
        "bytes": len(response.content),
        "restricted": True,
        "unverified_grafana_user": "José",
        "ended": "",
        "repeats": 0,
    }


async def test_audit_has_failed_and_refused_reads_but_no_probes(store, tmp_path):
    for token, path in (
        ("root", "/loki/api/v1/query?query={"),
        ("root", "/iceberg/v1/namespaces"),
        ("ab", "/loki/api/v1/usage"),
        ("root", "/loki/api/v1/status/buildinfo"),
        ("root", "/ready"),
        ("root", "/metrics"),
    ):
        await store.get(path, headers=bearer(token))

    assert [(each["event"], each["status"]) for each in audited(tmp_path)] == [
        ("read", 400),
        ("read", 200),
        ("access denied", 403),
    ]


async def test_audit_names_the_tenant_that_a_request_was_for(store, tmp_path):
    """Iceberg has it in the path, and ignores the header."""
    for token, path in (
        ("root", "/iceberg/v1/namespaces/fake/tables/logs"),
        ("ab", "/iceberg/v1/namespaces/a%1Fb/tables"),
        ("ab", "/loki/api/v1/usage"),
    ):
        await store.get(path, headers=bearer(token, **{"X-Scope-OrgID": "other"}))

    assert [each["tenant"] for each in audited(tmp_path)] == ["fake", "a.b", "other"]


async def test_audit_of_reads_does_not_start_without_its_file(tmp_path):
    security = {"audit_reads": True, "audit_file": str(tmp_path / "no/file")}

    with pytest.raises(ConfigInvalid, match=r"security\.audit_file"):
        async with running_store(tmp_path, {"security": security}):
            pass


async def test_stored_tenants_are_listed_only_for_a_token(store, tmp_path):
    await store.post("/flush", headers=bearer("root"))
    response = await store.get("/session/tenants", headers=bearer("root"))
    assert response.json()["data"] == ["fake"]

    chunks = {"filesystem": {"chunks_directory": str(tmp_path / "chunks")}}
    common = {"path_prefix": str(tmp_path / "open"), "storage": chunks}
    async with running_store(
        tmp_path, {"common": common, "auth_enabled": True}
    ) as unsecured:
        assert (await unsecured.get("/session/tenants")).json()["data"] == []
