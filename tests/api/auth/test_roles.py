"""Roles: which claims give which rights, and how the rights of several add up."""

import json
import random

import pytest

from loki_py.api.auth.access import Guard
from loki_py.api.auth.gates import Access, Gate
from loki_py.api.auth.jwt_claims import Roles
from loki_py.api.auth.rights import Grant, Principal, selector_of
from loki_py.api.auth.tenants import Tenancy
from loki_py.cli.settings import verify
from loki_py.config.loader import parse_config
from loki_py.errors import AccessDenied, ConfigInvalid
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import selects

ISSUER = "issuer: https://login.test, audience: logs"
RIGHTS = "name: r, tenants: [t], scopes: [read]"
LOGIN = f"url: https://logs.test, client_id: ui, cookie_secret: {'c' * 32}"


def config_of(security):
    return parse_config(f"security: {{enabled: true, {security}}}")


def principal_of(issuer_keys, claims, *, form="issuers: [{%s}]"):
    [issuer] = config_of(form % f"{ISSUER}, {issuer_keys}").security.all_issuers
    roles = Roles(issuer)
    return roles.principal_of(roles.identity_of({"sub": "user"} | claims))


VERIFIED = {"email": "Agent@Project.test", "email_verified": True}
POD = {"sub": "system:serviceaccount:mon:alloy", "kubernetes.io": {"namespace": "mon"}}


@pytest.mark.parametrize(
    ("wanted", "claims", "is_matched"),
    [
        ("groups: /a/b", {"groups": ["/x", "/a/b"]}, True),
        ("groups: /a", {"groups": ["/a/b", "/A"]}, False),
        ("groups: [a, b]", {"groups": "b"}, True),
        ("groups: a", {"groups": [["a"], {"a": 1}, None]}, False),
        ("groups: '*'", {"groups": []}, False),
        ("groups: 0123", {"groups": ["0123"]}, True),
        ("level: 5, on: true", {"level": 5, "on": True}, True),
        ("groups: a, hd: x.test", {"groups": ["a"]}, False),
        ("realm_access.roles: r", {"realm_access": {"roles": ["r"]}}, True),
        ("resource_access.a.b.roles: r", {"resource_access": {"a.b": {"roles": ["r"]}}},
        True), ("'https://x.test/roles': r", {"https://x.test/roles": ["r"]}, True),
        ("kubernetes.io.namespace: mon", POD, True),
        ("sub: 'system:serviceaccount:mon:*'", POD, True),
        ("sub: 'system:serviceaccount:m.n:*'", POD, False),
        ("sub: '*'", {"sub": "\ud800"}, True),
        ("email: agent@project.TEST", VERIFIED, True),
        ("email: '*@project.test'", VERIFIED | {"email_verified": "true"}, True),
        ("email: '*@project.test'", VERIFIED | {"email_verified": False}, False),
        ("email: '*@project.test'", {"email": "a@project.test"}, False),
        ("email: '*@project.test'", VERIFIED | {"email": "a@project.test.x"}, False),
    ],
)  # fmt: skip
def test_role_needs_all_its_claims(wanted, claims, is_matched):
    principal = principal_of(f"roles: [{{{RIGHTS}, claims: {{{wanted}}}}}]", claims)

    assert principal.roles == (["r"] if is_matched else [])
    assert bool(principal.grants) is is_matched


def test_claims_give_rights_beside_roles_only_where_they_are_turned_on():
    role = f"roles: [{{{RIGHTS}, claims: {{groups: a}}}}]"
    claims = {"tenants": ["*"], "scope": "openid admin"}

    assert principal_of(role, claims, form="jwt: {%s}").scopes == {"admin"}
    assert not principal_of(role, claims).grants
    assert not principal_of(role, {"scope": "metrics"}, form="jwt: {%s}").grants


def test_nested_claims_may_give_scopes_and_name():
    keys = "tenants_claim: t, scopes_claim: realm_access.roles, name_claim: email"
    claims = {"t": "a", "realm_access": {"roles": ["read"]}}

    principal = principal_of(keys, claims | VERIFIED)

    assert (principal.name, principal.scopes) == ("agent@project.test", {"read"})
    assert principal_of(keys, claims | {"email": "admin@x.test"}).name == "user"


def visible_streams(grants, access, tenant):
    """Return what a caller with these grants may access; None if it is refused."""
    guard = Guard(Tenancy(enabled=True), lambda _: Principal("p", grants))
    try:
        policy = guard.admit("Bearer x", tenant, Gate(access, bool(tenant))).policy
    except AccessDenied:
        return None
    restrictions = policy.get(tenant or "*", ())
    return {each for each in "xyz" if selects(restrictions, LabelSet.of({"s": each}))}


def test_several_roles_give_exactly_what_one_of_them_gives():
    rng = random.Random(1)
    selectors = [selector_of(f'{{s{op}"{v}"}}') for op in ("=", "!=") for v in "xyz"]
    for _ in range(300):
        grants = [
            Grant(
                frozenset(rng.sample(["a", "b", "*"], rng.randint(1, 2))),
                frozenset(rng.sample(["read", "write", "admin", "metrics"], 2)),
                tuple(rng.sample(selectors, rng.randint(0, 2))),
            )
            for _ in range(3)
        ]
        access = rng.choice([Access.READ, Access.WRITE, Access.ADMIN, Access.METRICS])
        tenant = "" if access is Access.METRICS else rng.choice(["a", "b", "c", ""])

        each = [visible_streams([one], access, tenant) for one in grants]

        given = [one for one in each if one is not None]
        expected = set().union(*given) if given else None
        assert visible_streams(grants, access, tenant) == expected


def test_tenant_header_defaults_to_the_only_tenant_with_the_scope():
    grants = [
        Grant(frozenset("a"), frozenset({"read"})),
        Grant(frozenset("b"), frozenset({"write"})),
    ]
    guard = Guard(Tenancy(enabled=True), lambda _: Principal("p", grants))

    assert guard.admit("Bearer x", "", Gate(Access.WRITE)).tenant == "b"
    with pytest.raises(AccessDenied, match="p may not write in tenant 'a'"):
        guard.admit("Bearer x", "a", Gate(Access.WRITE))


def role_with(keys):
    return f"issuers: [{{{ISSUER}, roles: [{{{RIGHTS}, {keys}}}]}}]"


def entries_of(*audiences):
    entry = "{issuer: 'https://login.test', audience: '%s', tenants_claim: t}"
    return f"issuers: [{', '.join(entry % each for each in audiences)}]"


@pytest.mark.parametrize("audiences", [("api", "ui"), ("api", ""), ("api",)])
def test_login_uses_the_entry_for_its_client(audiences):
    security = config_of(f"{entries_of(*audiences)}, login: {{{LOGIN}}}").security

    assert security.login_issuer.audience == audiences[-1]


GOOD = role_with("claims: {a: b}")


@pytest.mark.parametrize(
    ("security", "text"),
    [
        (role_with("claims: {}"), "roles.0.claims"),
        (role_with("claims: {a: []}"), "claims.a"),
        (role_with("claims: {a: null}"), "claims.a"),
        (role_with("claims: {a: {b: c}}"), "claims.a"),
        (role_with("claims: {a: b}, selectors: []"), "selectors"),
        (role_with("claims: {a: b}, selectors: null"), "selectors"),
        (role_with("claims: {a: b}, selector: ['{a=\"b\"}']"), "selector"),
        (role_with("claims: {a: b}, selectors: ['{}']"), "selectors of r: a selector"),
        (role_with("claims: {a: b}, selectors: ['{__tenant_id__!=\"b\"}']"), "tenants"),
        (f"{entries_of('a', 'b')}, login: {{{LOGIN}}}", "has several entries"),
        (role_with("claims: {a: b}, selectors: ['a=b']"), "selectors of r: parse"),
        (role_with("claims: {a: b}, selectors: " + json.dumps(['{a="b"} |= "c"'])),
        "only label"), (f"issuers: [{{{ISSUER}}}]", "nobody would have access"),
        (GOOD.replace("https:", "http:"), "must begin with https://"),
        (GOOD.replace(", audience: logs", ""), "needs an audience"),
        (f"{GOOD}, login: {{url: 'https://logs.test'}}", "client_id"),
        (f"{GOOD}, login: {{{LOGIN.replace('ccc', 'c')}}}", "cookie_secret needs 32"),
        (f"{GOOD}, login: {{{LOGIN.replace('https', 'http')}}}", "must begin with"),
        (f"{GOOD}, login: {{{LOGIN}, issuer: 'https://x.test'}}", "login.issuer"),
    ],
)  # fmt: skip
def test_setting_that_could_give_too_much_or_cannot_work_is_refused(security, text):
    with pytest.raises(ConfigInvalid, match=text):
        verify(config_of(security))


@pytest.mark.parametrize(
    ("claim", "claims", "roles"),
    [
        ("xms_edov", {"xms_edov": True}, ["r"]),
        ("xms_edov", {"xms_edov": False, "email_verified": True}, []),
        ("xms_edov", {}, []),
        ("email_verified", {"xms_edov": True}, []),
    ],
)
def test_only_the_configured_claim_verifies_an_address(claim, claims, roles):
    role = f"{{{RIGHTS}, claims: {{email: '*@x.test'}}}}"
    keys = f"email_verified_claim: {claim}, roles: [{role}]"

    assert list(principal_of(keys, {"email": "a@x.test"} | claims).roles) == roles
