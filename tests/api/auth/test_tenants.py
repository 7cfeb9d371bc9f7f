"""Tenant IDs: which are valid, and the errors for invalid IDs."""

import pytest

from loki_py.api.auth.tenants import Tenancy, only_value, parse_tenant, parse_tenants
from loki_py.errors import TenantInvalid, ValidationFailed


@pytest.mark.parametrize("tenant", ["a", "Team-1_x.y", "!*'()", "a" * 150])
def test_valid_tenant_is_returned_unchanged(tenant):
    assert parse_tenant(tenant) == tenant


def test_text_after_a_colon_is_not_part_of_the_tenant():
    assert parse_tenant("t1:k=v") == "t1"


def test_duplicate_tenants_are_merged():
    assert parse_tenant("a|a") == "a"


def test_several_tenants_are_sorted():
    assert parse_tenants("b|a") == ("a", "b")


@pytest.mark.parametrize(
    ("header", "status", "message"),
    [
        ("", 401, "no org id"),
        ("a b/c", 400, "tenant ID 'a b/c' contains unsupported character ' '"),
        ("../x", 400, "tenant ID '../x' contains unsupported character '/'"),
        ("a" * 151, 400, "tenant ID is too long: max 150 characters"),
        ("..", 400, "tenant ID is '.' or '..'"),
        (".", 400, "tenant ID is '.' or '..'"),
        ("a|b", 400, "multiple org IDs present"),
        (":x", 401, "no org id"),
    ],
)
def test_invalid_tenants_are_refused(header, status, message):
    with pytest.raises(TenantInvalid) as caught:
        parse_tenant(header)

    assert str(caught.value) == message
    assert caught.value.status == status


def test_tenant_cache_omits_the_suffix_after_the_colon():
    """The suffix after the colon may be long, and different in each request."""
    tenancy = Tenancy(enabled=True)

    for number in range(3):
        assert tenancy.tenant_of(f"a:{number}" + "x" * 10_000) == "a"

    assert tenancy._known == {"a"}


def test_repeated_header_with_different_values_is_refused():
    """A proxy in front of the server might pick a different value than the server."""
    name = b"x-scope-orgid"

    assert only_value([(b"a", b"b")], name) == ""
    assert only_value([(name, b"t"), (b"a", b"b"), (name, b"t")], name) == "t"
    with pytest.raises(ValidationFailed, match="2 different values of x-scope-orgid"):
        only_value([(name, b"t"), (name, b"u")], name)
