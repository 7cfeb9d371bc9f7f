"""Keys by OIDC discovery: rotation, several issuers, and providers that fail."""

import asyncio
import time
from functools import partial

import pytest
from fakes import waiting
from fakes.identity_provider import DISCOVERY, IdentityProvider, bearer, running_store

from loki_py.api.auth import discovery

eventually = partial(waiting.eventually, seconds=10)

LABELS = "/loki/api/v1/labels"
ROLE = {"name": "all", "claims": {"sub": "*"}, "tenants": ["fake"], "scopes": ["write"]}


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(discovery, "INTERVAL_S_MIN", 0.02)
    monkeypatch.setattr(discovery, "RETRY_S", 0.02)


@pytest.fixture
def provider():
    with IdentityProvider() as provider:
        yield provider


def store_of(folder, *providers, **more):
    issuers = [
        {"issuer": each.issuer, "audience": "logs", "roles": [ROLE], **more}
        for each in providers
    ]
    return running_store(folder, {"security": {"enabled": True, "issuers": issuers}})


async def push(store, token):
    streams = [{"stream": {"a": "b"}, "values": [[str(time.time_ns()), "x"]]}]
    response = await store.post(
        "/loki/api/v1/push", json={"streams": streams}, headers=bearer(token)
    )
    return response.status_code


async def problem_of(store):
    status = store.wired.lifecycle.services["discovery-1"]._status
    return "".join(status.errors.values())


async def test_first_token_of_a_new_key_is_accepted(tmp_path, provider):
    async with store_of(tmp_path, provider) as store:
        assert await push(store, provider.token()) == 204
        provider.add_key("second")

        assert await push(store, provider.token()) == 204


async def test_keys_are_requested_also_by_their_own_media_type(tmp_path, provider):
    async with store_of(tmp_path, provider) as store:
        assert await push(store, provider.token()) == 204

    accepted = dict(provider.requests)["/keys"]["Accept"].split(", ")
    assert set(accepted) == {"application/json", "application/jwk-set+json"}


@pytest.mark.parametrize(
    ("claim", "claims", "status"),
    [
        ("client_id", {"aud": None, "client_id": "logs"}, 204),
        ("client_id", {"aud": "logs"}, 204),
        ("client_id", {"aud": None, "client_id": "shop"}, 401),
        ("client_id", {"aud": None}, 401),
        ("client_id", {"aud": "shop", "client_id": "logs"}, 401),
        ("client_id", {"aud": [], "client_id": "logs"}, 401),
        ("aud", {"aud": None, "client_id": "logs"}, 401),
    ],
)
async def test_client_id_stands_for_a_missing_audience_only_if_that_is_set(
    tmp_path, provider, claim, claims, status
):
    async with store_of(tmp_path, provider, audience_claim=claim) as store:
        assert await push(store, provider.token(**claims)) == status


async def test_removed_key_ends_a_verified_token_without_any_request(
    tmp_path, provider
):
    old = provider.token()
    async with store_of(tmp_path, provider, refresh_period="10ms") as store:
        assert await push(store, old) == 204
        provider.add_key("second")
        del provider.keys["first"]

        async def is_refused():
            return await push(store, old) == 401

        await eventually(is_refused)


async def test_many_unknown_keys_share_their_fetches(tmp_path, provider):
    with IdentityProvider() as other:
        tokens = []
        for number in range(50):
            other.add_key(f"unknown-{number}")
            tokens.append(other.token(iss=provider.issuer))
    async with store_of(tmp_path, provider) as store:
        statuses = await asyncio.gather(*(push(store, each) for each in tokens))

    assert set(statuses) == {401}
    assert [path for path, _ in provider.requests].count("/keys") <= 3


@pytest.mark.parametrize(
    ("path", "response", "text"),
    [
        (DISCOVERY, (503, b""), "status 503"),
        (DISCOVERY, (302, b""), "status 302"),
        (DISCOVERY, (200, b"<html>"), "malformed"),
        (DISCOVERY, {"issuer": "https://other.test"}, "calls itself"),
        (DISCOVERY, {"jwks_uri": "file:///keys"}, "must begin with https://"),
        ("/keys", (200, {"keys": []}), "none of its 0 keys"),
        ("/keys", (200, b" " * (2 << 20)), "more than"),
    ],
    ids=["down", "redirect", "html", "issuer", "scheme", "no keys", "large"],
)
async def test_failing_provider_leaves_old_keys_valid_and_new_ones_retryable(
    tmp_path, provider, path, response, text
):
    old = provider.token()
    if isinstance(response, dict):
        response = 200, provider.document() | response
    async with store_of(tmp_path, provider) as store:
        assert await push(store, old) == 204
        provider.broken[path] = response
        provider.add_key("second")

        assert await push(store, provider.token()) == 503
        assert await push(store, old) == 204
        assert text in await problem_of(store)
        provider.broken.clear()

        async def is_accepted():
            return await push(store, provider.token()) == 204

        await eventually(is_accepted)
        assert await problem_of(store) == ""


async def test_keys_outlast_a_restart_while_the_provider_is_down(tmp_path):
    with IdentityProvider() as provider:
        async with store_of(tmp_path / "used", provider) as store:
            assert await push(store, provider.token()) == 204

    async with store_of(tmp_path / "used", provider) as store:
        assert await push(store, provider.token()) == 204
    async with store_of(tmp_path / "new", provider) as store:
        assert (await store.get("/ready")).status_code == 200
        assert await push(store, provider.token()) == 503


async def test_issuer_cannot_sign_for_another(tmp_path, provider):
    with IdentityProvider() as other:
        async with store_of(tmp_path, provider, other) as store:
            assert await push(store, provider.token()) == 204
            assert await push(store, other.token()) == 204
            assert await push(store, other.token(iss=provider.issuer)) == 401
            for claims in ({"iss": "https://x.test"}, {"iss": None}, {"aud": "x"}):
                assert await push(store, other.token(**claims)) == 401


async def test_discovery_sends_the_token_in_the_file(tmp_path, provider):
    (file := tmp_path / "token").write_text("of-the-pod\n")
    async with store_of(tmp_path, provider, bearer_token_file=str(file)) as store:
        assert await push(store, provider.token()) == 204

    sent = {headers["authorization"] for _, headers in provider.requests}
    assert sent == {"Bearer of-the-pod"}
