"""The login at an identity provider: what it accepts, and all that it must refuse."""

import copy
import json
import random
import socket
from urllib.parse import parse_qsl, urlsplit

import pytest
from fakes.identity_provider import DISCOVERY, IdentityProvider, bearer, running_store

from loki_py.api.auth import cookies, discovery, userinfo
from loki_py.api.auth.provider_requests import DOCUMENT_BYTES_MAX
from loki_py.app.environment import SYSTEM
from loki_py.base.runtime.clock import SystemClock
from loki_py.base.time_units import HOUR_NS

HOME = "https://logs.test/"
LABELS = "/loki/api/v1/labels"
ROLE = {"name": "a", "claims": {"groups": "a"}, "tenants": ["fake"], "scopes": ["read"]}


class MovedClock(SystemClock):
    ahead_ns = 0

    def now_ns(self):
        return super().now_ns() + MovedClock.ahead_ns


@pytest.fixture
def provider(monkeypatch):
    monkeypatch.setattr(discovery, "INTERVAL_S_MIN", 0.02)
    with IdentityProvider() as provider:
        yield provider


def store_of(folder, provider, roles=(ROLE,), name_claim="sub", **login):
    issuer = {"issuer": provider.issuer, "roles": roles, "name_claim": name_claim}
    security = {
        "enabled": True,
        "issuers": [issuer],
        "login": {"url": HOME, "client_id": "ui", "cookie_secret": "c" * 32} | login,
        "audit_file": str(folder / "audit"),
    }
    environment = copy.copy(SYSTEM)
    environment.clock = MovedClock()
    return running_store(folder, {"security": security}, environment)


@pytest.fixture
async def store(tmp_path, provider):
    async with store_of(tmp_path, provider) as store:
        yield store


async def begin(store, return_to=""):
    response = await store.get("/session/login", params={"return_to": return_to})
    assert response.status_code == 303, response.text
    return response.headers["location"]


async def log_in(store, provider, return_to="", **claims):
    url = await begin(store, return_to)
    response = provider.authorize(url, **{"groups": ["a"]} | claims)
    return await store.get("/session/callback", params=response)


async def assert_refused(store, response, text, status=403):
    assert (response.status_code, text in response.text) == (status, True), (
        response.text
    )
    assert (await store.get(LABELS)).status_code == 401


async def test_login_begun_on_one_member_ends_on_another(store, provider, tmp_path):
    url = await begin(store, "?query=a#line")
    async with store_of(tmp_path / "other", provider) as other:
        other.cookies = store.cookies
        response = provider.authorize(url, groups=["x", "a"])
        done = await other.get("/session/callback", params=response)
        store.cookies = other.cookies
        assert (await store.get(LABELS)).status_code == 200

    asked = dict(parse_qsl(urlsplit(url).query))
    assert asked["code_challenge_method"] == "S256"
    assert asked["redirect_uri"] == f"{HOME}session/callback"
    assert done.headers["location"] == f"{HOME}?query=a#line"
    assert list(store.cookies) == [cookies.NAME]
    session = (await store.get("/session")).json()
    assert (session["name"], session["roles"]) == ("user", ["a"])
    line = json.loads((tmp_path / "other/audit").read_text())
    assert (line["event"], line["who"]) == ("login", "user")
    assert line["issuer"] == provider.issuer


@pytest.mark.parametrize(
    ("claims", "text"),
    [
        ({"nonce": "another"}, "nonce"),
        ({"nonce": None}, "nonce"),
        ({"aud": "another"}, "Audience"),
        ({"aud": ["ui", "another"], "azp": "another"}, "azp"),
        ({"iss": "https://another.test"}, "Invalid issuer"),
        ({"exp": 1}, "expired"),
        ({"groups": ["b"]}, "user has no role"),
        ({"groups": None, "_claim_names": {"groups": "s"}}, "there are too many"),
        ({"groups": [], "sub": "<b>"}, "&lt;b&gt; has no role"),
    ],
)
async def test_wrong_id_token_is_refused(store, provider, claims, text):
    await assert_refused(store, await log_in(store, provider, **claims), text)


async def test_user_without_a_role_is_named_in_the_audit_log(store, provider, tmp_path):
    await log_in(store, provider, groups=[])

    line = json.loads((tmp_path / "audit").read_text())
    assert (line["event"], line["who"]) == ("access denied", "user")


BY_EMAIL = ROLE | {"name": "by email", "claims": {"email": "*@x.test"}}
OURS, THEIRS = {"email": "a@x.test"}, {"email": "a@y.test"}
VERIFIED, UNVERIFIED = {"email_verified": True}, {"email_verified": False}


async def roles_of(store):
    return (await store.get("/session")).json().get("roles", [])


@pytest.mark.parametrize(
    ("in_token", "in_userinfo", "roles"),
    [
        ({}, {"groups": ["a"]}, ["a"]),
        ({"groups": ["b"]}, {"groups": ["a"]}, []),
        ({"groups": ["a"]}, {"groups": ["b"]} | OURS | VERIFIED, ["a", "by email"]),
        ({}, {"groups": ["a"], "sub": "another"}, []),
        ({}, {"groups": ["a"], "sub": None}, []),
        (OURS, OURS | VERIFIED, ["by email"]),
        (OURS | VERIFIED, OURS, ["by email"]),
        (OURS, VERIFIED, []),
        (VERIFIED, OURS, []),
        (OURS | UNVERIFIED, THEIRS | VERIFIED, []),
        (THEIRS | VERIFIED, OURS, []),
    ],
)
async def test_userinfo_adds_what_the_id_token_lacks(
    tmp_path, provider, in_token, in_userinfo, roles
):
    provider.userinfo = in_userinfo

    async with store_of(tmp_path, provider, [ROLE, BY_EMAIL]) as store:
        done = await log_in(store, provider, **{"groups": None} | in_token)

        assert done.status_code == (303 if roles else 403)
        assert await roles_of(store) == roles


async def test_userinfo_is_not_asked_if_the_id_token_has_all_claims(store, provider):
    assert (await log_in(store, provider)).status_code == 303

    assert "/userinfo" not in dict(provider.requests)


@pytest.mark.parametrize(
    ("response", "text"),
    [
        ((401, {"sub": "user", "groups": "a"}), "status 401"),
        ((302, b""), "status 302"),
        ((200, b"eyJ.signed.claims"), "not a JSON object"),
        ((200, b'{"sub": "\xff"}'), "not a JSON object"),
        ((200, b" " * (DOCUMENT_BYTES_MAX + 1)), "more than 1048576 bytes"),
        ((200, {"sub": "another"}), "sub is not that of the ID token"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
async def test_failing_userinfo_leaves_the_roles_of_the_id_token(
    tmp_path, provider, response, text
):
    provider.broken["/userinfo"] = response

    async with store_of(tmp_path, provider, [ROLE, BY_EMAIL]) as store:
        await assert_refused(store, await log_in(store, provider, groups=None), text)
        await log_in(store, provider)

        assert await roles_of(store) == ["a"]


@pytest.mark.parametrize(
    ("scheme", "text"), [("http", "Timeout"), ("ftp", "must begin with https://")]
)
async def test_silent_or_insecure_userinfo_is_given_up(
    tmp_path, provider, monkeypatch, scheme, text
):
    monkeypatch.setattr(userinfo, "WAIT_S_MAX", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"{scheme}://127.0.0.1:{silent.getsockname()[1]}"
        document = provider.document() | {"userinfo_endpoint": url}
        provider.broken[DISCOVERY] = 200, document

        async with store_of(tmp_path, provider) as store:
            done = await log_in(store, provider, groups=None)

            await assert_refused(store, done, text)


@pytest.mark.parametrize(
    ("claims", "text"),
    [
        ({}, "email is missing or empty; groups is missing or empty<"),
        (OURS, "email needs email_verified to be true; groups is missing or empty<"),
        (
            THEIRS | VERIFIED | {"groups": [*"bcdefgh"]},
            "email is a@y.test; groups is b, c, d, e, f and 2 more<",
        ),
    ],
)
async def test_refusal_says_what_the_provider_has_sent(
    tmp_path, provider, claims, text
):
    async with store_of(tmp_path, provider, [ROLE, BY_EMAIL]) as store:
        done = await log_in(store, provider, **{"groups": None} | claims)

        await assert_refused(store, done, f"user has no role in this store: {text}")


async def test_audit_tells_users_with_one_name_apart(provider, tmp_path):
    async with store_of(tmp_path, provider, name_claim="name") as store:
        for subject in ("first", "second"):
            await log_in(store, provider, sub=subject, name="Sam")
            await store.post("/flush")

    lines = map(json.loads, (tmp_path / "audit").read_text().splitlines())
    assert [(each["event"], each["who"], each["subject"]) for each in lines] == [
        (event, "Sam", subject)
        for subject in ("first", "second")
        for event in ("login", "access denied")
    ]


async def test_id_token_with_a_wrong_signature_is_refused(store, provider):
    url = await begin(store)
    provider.broken["/keys"] = provider._response("/keys", {})
    provider.add_key("first")  # the store gets the former key of this name
    response = provider.authorize(url, groups=["a"])

    done = await store.get("/session/callback", params=response)

    await assert_refused(store, done, "Signature verification failed")


async def test_id_token_of_a_new_key_is_accepted(store, provider):
    url = await begin(store)
    provider.add_key("second")

    await store.get("/session/callback", params=provider.authorize(url, groups=["a"]))

    assert (await store.get(LABELS)).status_code == 200


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"state": "another"}, "has not begun this login"),
        ({"state": ""}, "has not begun this login"),
        ({"code": "another"}, "invalid_grant"),
        ({"iss": "https://another.test"}, "another issuer"),
        ({"error": "access_denied"}, "has refused the login: access_denied"),
    ],
)
async def test_wrong_callback_is_refused(store, provider, tmp_path, changes, text):
    response = provider.authorize(await begin(store), groups=["a"])

    done = await store.get("/session/callback", params=response | changes)

    await assert_refused(store, done, text)
    assert "code=<secret>" in (tmp_path / "audit").read_text()


async def test_code_of_another_attempt_is_refused(store, provider):
    one, other = [provider.authorize(await begin(store), groups=["a"]) for _ in "ab"]

    done = await store.get("/session/callback", params=one | {"code": other["code"]})

    await assert_refused(store, done, "invalid_grant")


async def test_callback_in_another_browser_is_refused(store, provider):
    response = provider.authorize(await begin(store), groups=["a"])
    store.cookies.clear()

    done = await store.get("/session/callback", params=response)

    await assert_refused(store, done, "has not begun this login")


@pytest.mark.parametrize(
    "response", [(500, b""), (200, b"<html>"), (200, []), (200, {"access_token": "a"})]
)
async def test_failing_token_endpoint_is_reported(store, provider, response):
    provider.broken["/token"] = response

    await assert_refused(store, await log_in(store, provider), "the provider", 502)


@pytest.mark.parametrize(
    "link",
    [
        "https://other.test/",
        "//other.test",
        "https://logs.test.other.test/",
        "https://logs.test@other.test/",
        "http://logs.test/",
        "javascript:alert(1)",
        "/\t/other.test",
        "https://[",
    ],
)
async def test_return_address_on_another_site_is_refused(store, link):
    response = await store.get("/session/login", params={"return_to": link})

    assert response.status_code == 400
    assert not store.cookies


@pytest.mark.parametrize("link", ["/\\other.test", "\\\\other.test", "?a=\r\nb: c"])
async def test_odd_return_address_stays_on_our_site(store, provider, link):
    location = (await log_in(store, provider, link)).headers["location"]

    assert location.startswith(HOME)
    assert set(location).isdisjoint("\\\r\n")


async def test_link_that_does_not_fit_a_cookie_leads_home(store, provider):
    link = "?query=" + random.Random(1).randbytes(4_000).hex()

    assert (await log_in(store, provider, link)).headers["location"] == HOME


async def test_abandoned_logins_do_not_pile_up(store, provider):
    for _ in range(40):
        await begin(store)

    assert sum(map(len, store.cookies.values())) <= cookies.TOKEN_CHARS_MAX
    assert (await log_in(store, provider)).status_code == 303


async def test_attempts_and_logins_expire(store, provider, monkeypatch):
    await log_in(store, provider)
    late = provider.authorize(await begin(store), groups=["a"])

    monkeypatch.setattr(MovedClock, "ahead_ns", 11 * HOUR_NS)
    assert (await store.get(LABELS)).status_code == 200
    monkeypatch.setattr(MovedClock, "ahead_ns", 12 * HOUR_NS)

    done = await store.get("/session/callback", params=late)
    await assert_refused(store, done, "more than 15 minutes")


async def test_changed_or_foreign_cookie_is_no_session(store, provider):
    await begin(store)
    [attempt] = store.cookies.values()
    await log_in(store, provider)
    kind, content, signature = store.cookies[cookies.NAME].split(".")
    store.cookies.clear()

    for token in (
        f"{kind}.{content}A.{signature}",
        f"{kind}.{content}.",
        attempt,
        attempt.replace("lpy_login", kind),
        provider.token(aud="ui", groups=["a"]),  # the issuer has no audience
    ):
        assert (await store.get(LABELS, headers=bearer(token))).status_code == 401


@pytest.mark.parametrize(
    ("role", "login", "status"),
    [
        ({"name": "renamed"}, {}, 200),
        ({"scopes": ["write"]}, {}, 403),
        ({"claims": {"groups": "b"}}, {}, 401),
        ({"claims": {"groups": ["a", "b"]}}, {}, 401),
        ({}, {"cookie_secret": "d" * 32}, 401),
    ],
)
async def test_login_follows_the_current_settings(
    store, provider, tmp_path, role, login, status
):
    await log_in(store, provider)

    async with store_of(tmp_path / "new", provider, [ROLE | role], **login) as changed:
        changed.cookies = store.cookies
        assert (await changed.get(LABELS)).status_code == status


@pytest.mark.parametrize(("count", "status"), [(400, 303), (600, 403)])
async def test_roles_that_do_not_fit_a_cookie_give_an_error_not_a_loop(
    tmp_path, provider, count, status
):
    groups = [f"g{number}" for number in range(count)]
    roles = [ROLE | {"claims": {"groups": group}} for group in groups]

    async with store_of(tmp_path, provider, roles) as store:
        assert (await log_in(store, provider, groups=groups)).status_code == status
