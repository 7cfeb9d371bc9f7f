"""A whole process separates tenants, unless its store or its settings say otherwise."""

import json
import shutil
from hashlib import sha256

import pytest
from fakes.identity_provider import bearer, running_store

from loki_py.config.loader import parse_config
from loki_py.errors import ConfigInvalid
from loki_py.model.tenancy import Mode

API = "/loki/api/v1"
QUERY = {"query": '{app="web"}'}
TENANTS, OFF = {"tenants_enabled": True}, {"auth_enabled": False}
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
    async with running_store(tmp_path, OFF) as store:
        await push(store, "earlier", "a")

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


@pytest.mark.parametrize("first", [{}, TENANTS, {"auth_enabled": True}])
async def test_store_separates_tenants_at_every_later_start(tmp_path, first):
    """Its first lines look like those of a shared store."""
    async with running_store(tmp_path, first) as store:
        await push(store, "of fake", "fake")

    async with running_store(tmp_path, {}) as store:
        assert [await push(store, f"of {name}", name) for name in "ab"] == [204, 204]
        assert await lines(store, "a") == ["of a"]
        assert await lines(store) == ["of fake"]


async def test_store_without_tenancy_keeps_ignoring_the_header(tmp_path):
    async with running_store(tmp_path, OFF) as store:
        await push(store, "of a", "a")

    async with running_store(tmp_path, {}) as store:
        await push(store, "of b", "b")
        assert await lines(store, "c") == ["of a", "of b"]
        assert (await get(store, "/status"))["problems"] == []


@pytest.mark.parametrize("off", [OFF, {"tenants_enabled": False}])
@pytest.mark.parametrize("flushes", [False, True])
async def test_tenancy_cannot_be_turned_off_over_lines_of_tenants(
    tmp_path, off, flushes
):
    async with running_store(tmp_path, {"ingester": {"hot_tier_size": 0}}) as store:
        await push(store, "x", "a")
        if flushes:
            await store.post("/flush")

    with pytest.raises(ConfigInvalid, match="would hide the lines of a, because"):
        async with running_store(tmp_path, off):
            pass

    async with running_store(tmp_path, {}) as store:
        assert await lines(store, "a") == ["x"]


async def make_shared(folder):
    """Leave a store without a record, whose one line belongs to `fake`."""
    async with running_store(folder, OFF) as store:
        await push(store, "earlier")
    shutil.rmtree(folder / "chunks/@store/tenancy")
    (folder / "tenancy").unlink()


async def test_shared_store_serves_its_first_name_and_refuses_a_second(tmp_path):
    await make_shared(tmp_path)
    async with running_store(tmp_path, {}) as store:
        await push(store, "named", "north")

    async with running_store(tmp_path, {}) as store:
        read = await store.get(f"{API}/labels", headers=headers_of("south"))
        both = await store.get(f"{API}/labels", headers=headers_of("north|south"))

        assert (read.status_code, both.status_code) == (403, 403)
        assert await push(store, "refused", "south") == 503
        assert "--tenants" in read.text
        assert "auth_enabled: false" in read.text
        assert "north" not in read.text
        for name in ("", "fake", "north", "north:suffix"):
            assert await lines(store, name) == ["earlier", "named"]
        [problem] = (await get(store, "/status"))["problems"]
        assert problem["kind"] == "tenants_mixed"


async def test_refused_caller_does_not_name_a_shared_store(tmp_path):
    await make_shared(tmp_path)
    async with running_store(tmp_path, {"security": SECURITY}) as store:
        assert await push(store, "x", "stranger") == 401

        assert await lines(store, "own", token="all") == ["earlier"]


async def test_empty_result_without_a_header_says_that_other_tenants_have_lines(
    tmp_path,
):
    async with running_store(tmp_path, {}) as store:
        assert await lines(store) == []
        await push(store, "x", "north")

        [hint] = (await get(store, f"{API}/query_range", **QUERY))["warnings"]
        assert "other tenants have lines" in hint
        assert "north" not in hint
        assert await lines(store, "south") == []


@pytest.mark.parametrize("named", [{}, {"tenant": "a"}])
def test_syslog_and_feeder_may_name_a_tenant_or_use_the_default(named):
    sources = {"sources": [{"bucket": "logs", **named}]}
    given = {"syslog": {"tcp_listen_port": 1514, **named}, "feeder": sources}

    assert parse_config(json.dumps(TENANTS | given)).tenancy_mode is Mode.SEPARATE


def test_default_tenant_must_be_one_that_a_header_can_name():
    with pytest.raises(ConfigInvalid, match="no_auth_tenant: tenant ID 'a/b'"):
        parse_config(json.dumps(TENANTS | {"no_auth_tenant": "a/b"}))


async def test_shared_store_refuses_a_source_whose_tenant_no_query_could_name(tmp_path):
    await make_shared(tmp_path)
    syslog = {"syslog": {"udp_listen_port": 1514, "tenant": "a"}}

    with pytest.raises(ConfigInvalid, match="tenancy is off, so all logs belong to"):
        async with running_store(tmp_path, syslog):
            pass
