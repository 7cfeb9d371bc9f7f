"""Authorization: what each token may do, and the errors for denied requests."""

import base64
from hashlib import sha256

import pytest

from loki_py.api.auth.access import Guard
from loki_py.api.auth.gates import Access, Gate, access_of
from loki_py.api.auth.tenants import Tenancy
from loki_py.api.auth.tokens import TokenRegistry
from loki_py.config.security_schema import AUTHORIZATION_CHARS_MAX, TokenConfig
from loki_py.errors import AccessDenied, TenantInvalid


def token_of(secret, *tenants, scopes):
    digest = sha256(secret.encode()).hexdigest()
    return TokenConfig(name=secret, sha256=digest, tenants=tenants, scopes=scopes)


def guard_of(*, tenancy=True):
    tokens = [
        token_of("reader", "a", scopes=["read"]),
        token_of("writer", "a", "b", scopes=["write"]),
        token_of("root", "*", scopes=["read", "write", "admin"]),
        token_of("half", "a", scopes=["admin"]),
        token_of("prometheus", scopes=["metrics"]),
    ]
    return Guard(Tenancy(tenancy), TokenRegistry(tokens).find)


def admit(secret, access, *, org_id="", has_tenant=True, guard=None):
    guard = guard or guard_of()
    principal, tenant, _ = guard.admit(
        f"Bearer {secret}", org_id, Gate(access, has_tenant)
    )
    return principal.name, tenant


@pytest.mark.parametrize(
    ("secret", "access", "org_id", "tenant"),
    [
        ("reader", Access.READ, "", "a"),
        ("reader", Access.READ, "a", "a"),
        ("writer", Access.WRITE, "b", "b"),
        ("root", Access.WRITE, "anyone", "anyone"),
        ("half", Access.KNOWN, "", "a"),
    ],
)
def test_token_is_accepted_for_its_tenants_and_scopes(secret, access, org_id, tenant):
    assert admit(secret, access, org_id=org_id) == (secret, tenant)


@pytest.mark.parametrize(
    ("secret", "access", "org_id", "text"),
    [
        ("reader", Access.WRITE, "a", "reader may not write"),
        ("writer", Access.READ, "a", "writer may not read"),
        ("reader", Access.ADMIN, "a", "reader may not admin; .* the scope admin"),
        ("reader", Access.READ, "b", "reader has no access to tenant 'b'"),
    ],
)
def test_token_is_denied_other_tenants_and_scopes(secret, access, org_id, text):
    with pytest.raises(AccessDenied, match=text) as caught:
        admit(secret, access, org_id=org_id)

    assert caught.value.status == 403


def test_token_for_several_tenants_requires_an_org_id():
    with pytest.raises(TenantInvalid, match="no org id"):
        admit("writer", Access.WRITE)


def test_several_tenants_in_one_request_are_refused_by_default():
    with pytest.raises(TenantInvalid, match="multiple org IDs present"):
        admit("root", Access.READ, org_id="a|b")


@pytest.mark.parametrize(
    ("secret", "org_id", "denied"),
    [("pair", "b|a", ""), ("pair", "a|c", "c"), ("reader", "a|b", "b")],
)
def test_multi_tenant_query_needs_access_to_each_tenant(secret, org_id, denied):
    tokens = [
        token_of("pair", "a", "b", scopes=["read"]),
        token_of("reader", "a", scopes=["read"]),
    ]
    guard = Guard(
        Tenancy(enabled=True, accepts_several=True), TokenRegistry(tokens).find
    )
    arguments = f"Bearer {secret}", org_id, Gate(Access.READ, accepts_several=True)

    if not denied:
        admitted = guard.admit(*arguments)
        assert (admitted[0].name, admitted[1]) == (secret, "a|b")
        return
    with pytest.raises(AccessDenied, match=f"has no access to tenant '{denied}'"):
        guard.admit(*arguments)


def test_routes_without_tenant_need_a_token_for_all_tenants():
    assert admit("root", Access.ADMIN, has_tenant=False) == ("root", "")
    with pytest.raises(AccessDenied, match="half lacks access to all tenants"):
        admit("half", Access.ADMIN, has_tenant=False)
    with pytest.raises(AccessDenied, match="reader lacks access to all tenants"):
        admit("reader", Access.READ, has_tenant=False)


def test_metrics_scope_grants_only_metrics():
    """Also checks that a token for reading all tenants' logs may read metrics."""
    for secret in ("prometheus", "root"):
        assert admit(secret, Access.METRICS, has_tenant=False) == (secret, "")
    for secret in ("reader", "half"):
        with pytest.raises(AccessDenied, match=f"{secret} may not read metrics"):
            admit(secret, Access.METRICS, has_tenant=False)
    for access in (Access.READ, Access.WRITE, Access.ADMIN):
        with pytest.raises(AccessDenied, match="prometheus may not"):
            admit("prometheus", access, org_id="a")


@pytest.mark.parametrize("scopes", [["read"], ["metrics", "admin"]])
def test_scopes_other_than_metrics_require_tenants(scopes):
    with pytest.raises(ValueError, match="tenants are missing"):
        token_of("nobody", scopes=scopes)


def test_tenant_header_is_ignored_without_tenancy():
    guard = guard_of(tenancy=False)

    assert admit("root", Access.READ, org_id="b", guard=guard) == ("root", "fake")
    with pytest.raises(AccessDenied, match="no access to tenant 'fake'"):
        admit("reader", Access.READ, guard=guard)


def test_basic_auth_password_is_used_as_the_token():
    given = base64.b64encode(b"someone:reader").decode()

    principal = guard_of().principal_of(f"Basic {given}")

    assert principal.name == "reader"


@pytest.mark.parametrize(
    "header",
    [
        "",
        "Bearer",
        "Bearer ",
        "Bearer nobody",
        "Bearer a.b.c",
        "Basic !!!",
        "Basic " + base64.b64encode(b"reader:").decode(),
        "Basic " + base64.b64encode(b"\xff\xfe:x").decode(),
        "Digest reader",
        "reader",
        f"Bearer {sha256(b'reader').hexdigest()}",
        "Bearer " + "x" * AUTHORIZATION_CHARS_MAX,
    ],
)
def test_invalid_authorization_header_is_401(header):
    with pytest.raises(AccessDenied) as caught:
        guard_of().principal_of(header)

    assert caught.value.status == 401


def test_open_routes_need_no_credentials():
    assert guard_of().admit("", "", Gate(Access.OPEN))[1] == ""


@pytest.mark.parametrize(
    ("path", "has_tenant", "access"),
    [
        ("/loki/api/v1/query", True, Access.READ),
        ("/ready", False, Access.OPEN),
        ("/metrics", False, Access.METRICS),
        ("/config", False, Access.ADMIN),
        ("/a/route/nobody/thought/of", False, Access.ADMIN),
    ],
)
def test_access_that_a_route_needs_follows_from_its_path_and_use_of_a_tenant(
    path, has_tenant, access
):
    assert access_of(path, has_tenant=has_tenant) is access


def test_changing_rules_needs_admin_but_reading_them_does_not():
    path = "/loki/api/v1/rules/{namespace}"

    assert access_of(path, has_tenant=True) is Access.READ
    assert access_of(path, has_tenant=True, is_change=True) is Access.ADMIN


def test_basic_authentication_that_is_not_ascii_is_refused():
    with pytest.raises(AccessDenied, match="malformed basic authentication"):
        Guard(Tenancy(enabled=True), lambda _: None).principal_of("Basic é")
