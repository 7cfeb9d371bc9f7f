"""A whole process separates tenants if it is told to, and otherwise says so."""

import json
from hashlib import sha256

import pytest
from fakes.identity_provider import bearer, running_store
from structlog.testing import capture_logs

from loki_py.config.loader import parse_config
from loki_py.errors import ConfigInvalid

API = "/loki/api/v1"
QUERY = {"query": '{app="web"}'}
TENANTS = {"tenants_enabled": True}
TOKENS = {"one": ["a"], "two": ["a", "b"], "both": ["a", "fake"], "all": ["*"]}
SECURITY = {
    "enabled": True,
    "tokens": [
        {
            "name": name,
            "sha256": sha256(name.encode()).hexdigest(),
            "tenants": tenants,
            "scopes": ["read", "write"],
        }
        for name, tenants in TOKENS.items()
    ],
}


def headers_of(tenant, token=""):
    return ({"X-Scope-OrgID": tenant} if tenant else {}) | (
        bearer(token) if token else {}
    )


async def push(store, line, tenant="", token=""):
    headers = headers_of(tenant, token)
    response = await store.post(
        f"{API}/lines?label=app=web", content=line, headers=headers
    )
    return response.status_code


async def get(store, path, tenant="", token="", **params):
    response = await store.get(path, params=params, headers=headers_of(tenant, token))
    assert response.status_code == 200, response.text
    return response.json()


async def lines(store, tenant="", token=""):
    found = await get(store, f"{API}/query_range", tenant, token, **QUERY)
    assert "warnings" not in found
    return sorted(line for s in found["data"]["result"] for _, line in s["values"])


async def test_header_names_the_tenant_and_earlier_lines_need_none(tmp_path):
    async with running_store(tmp_path, {}) as store:
        await push(store, "earlier")

    async with running_store(tmp_path, TENANTS) as store:
        for tenant in ("a", "b", ""):
            await push(store, f"of '{tenant}'", tenant)

        assert await lines(store, "a") == ["of 'a'"]
        assert await lines(store, "c") == []
        assert await lines(store) == await lines(store, "fake") == ["earlier", "of ''"]
        assert await push(store, "invalid", "../a") == 400


async def test_invalid_name_is_quoted_as_it_was_sent(tmp_path):
    async with running_store(tmp_path, TENANTS) as store:
        headers = {"X-Scope-OrgID": "tëam".encode()}
        response = await store.get(f"{API}/labels", headers=headers)

    assert response.text == "tenant ID 'tëam' contains unsupported character 'ë'"


async def test_auth_enabled_requires_the_header_even_with_tenants_enabled(tmp_path):
    async with running_store(tmp_path, TENANTS | {"auth_enabled": True}) as store:
        assert (await push(store, "x"), await push(store, "x", "a")) == (401, 204)
        assert (await get(store, "/session/tenants"))["data"] == []


async def test_request_without_a_header_gets_only_a_tenant_of_its_token(tmp_path):
    async with running_store(tmp_path, TENANTS | {"security": SECURITY}) as store:
        statuses = [await push(store, token, token=token) for token in TOKENS]
        sessions = [await get(store, "/session", token=token) for token in TOKENS]

        assert statuses == [204, 401, 204, 204]
        assert [each["default_tenant"] for each in sessions] == [
            "a",
            "",
            "fake",
            "fake",
        ]
        assert await lines(store, "a", "all") == ["one"]
        assert await lines(store, "fake", "all") == ["all", "both"]
        assert await push(store, "x", "fake", "one") == 403
        assert await push(store, "x") == 401
        assert (await get(store, "/session/tenants", token="two"))["data"] == ["a"]


async def test_tenants_are_listed_whether_or_not_they_are_flushed(tmp_path):
    settings = TENANTS | {"ingester": {"hot_tier_size": 0}}
    async with running_store(tmp_path, settings) as store:
        await push(store, "x", "flushed")
        await store.post("/flush")
        await push(store, "x", "cut")
    async with running_store(tmp_path, settings) as store:
        await push(store, "x", "new")
        await lines(store, "only-read")

        assert (await get(store, "/session/tenants"))["data"] == [
            "cut",
            "flushed",
            "new",
        ]
        assert (await get(store, "/session/tenants", "new"))["data"] == ["new"]


async def test_one_ignored_name_is_logged_once_and_is_no_problem(tmp_path):
    async with running_store(tmp_path, {}) as store:
        with capture_logs() as logs:
            for tenant in ("", "fake", "a", "a:suffix"):
                await push(store, "x", tenant)

        assert [e["named"] for e in logs if "X-Scope-OrgID" in e["event"]] == ["a"]
        assert len(await lines(store, "a")) == 4
        assert (await get(store, "/status"))["problems"] == []


async def test_two_ignored_names_are_a_problem_and_a_warning_of_queries(tmp_path):
    async with running_store(tmp_path, {}) as store:
        await push(store, "x", "north")

        for route in ("query_range", "labels", "series", "index/volume"):
            [warning] = (await get(store, f"{API}/{route}", "south", **QUERY))[
                "warnings"
            ]
            assert "X-Scope-OrgID is ignored" in warning
            assert "--tenants" in warning
            assert "north" not in warning
        [problem] = (await get(store, "/status"))["problems"]

    assert problem["kind"] == "tenants_mixed"
    assert "'north' and 'south'" in problem["message"]


async def test_refused_callers_cause_no_warning_about_tenants(tmp_path):
    async with running_store(tmp_path, {"security": SECURITY}) as store:
        assert [await push(store, "x", tenant) for tenant in "ab"] == [401, 401]

        assert await lines(store, token="all") == []


@pytest.mark.parametrize("named", [{}, {"tenant": "a"}])
def test_syslog_and_feeder_may_name_a_tenant_or_use_the_default(named):
    sources = {"sources": [{"bucket": "logs", **named}]}
    given = {"syslog": {"tcp_listen_port": 1514, **named}, "feeder": sources}

    assert parse_config(json.dumps(TENANTS | given)).has_tenancy


def test_default_tenant_must_be_one_that_a_header_can_name():
    with pytest.raises(ConfigInvalid, match="no_auth_tenant: tenant ID 'a/b'"):
        parse_config(json.dumps(TENANTS | {"no_auth_tenant": "a/b"}))
