"""Read the tenant from `X-Scope-OrgID`, by Loki's rules."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import TypeAlias

from loki_py.errors import TenantInvalid, ValidationFailed
from loki_py.model.tenants import check_tenant

RawHeaders: TypeAlias = Iterable[tuple[bytes, bytes]]
"""The headers of a request, with lower-case names."""

TENANTS_CACHED_MAX = 10_000
"""The maximum number of validated tenant names that are cached."""

IGNORED_BYTES_MAX = 1_024
"""How much of an ignored header is searched for names."""

SEPARATOR = "|"
"""Separates several tenants in a header."""

NAMESPACE_SEPARATOR = "\x1f"
"""Joins the levels of an Iceberg namespace. Engines take a dot for such a border."""


def tenant_of_namespace(namespace: str) -> str:
    return namespace.replace(NAMESPACE_SEPARATOR, ".")


def only_value(headers: RawHeaders, name: bytes, encoding: str = "utf-8") -> str:
    """Return the value of a header, "" if the request has none.

    Raises: ValidationFailed if the header has several different values, because a proxy
        may have checked one value while we would use another.
    """
    found = {value for each, value in headers if each == name}
    if len(found) > 1:
        raise ValidationFailed(f"{len(found)} different values of {name.decode()}")
    return found.pop().decode(encoding, "replace") if found else ""


def parse_tenants(header: str) -> tuple[str, ...]:
    """Return the tenants that a header names, sorted and deduplicated.

    Raises: TenantInvalid, with status 401 if the header names none.
    """
    if not header:
        raise TenantInvalid("no org id", status=401)
    tenants = _names_in(header)
    for tenant in tenants:
        check_tenant(tenant)
    return tuple(sorted(set(tenants)))


def _names_in(header: str) -> list[str]:
    return [text.partition(":")[0] for text in header.split(SEPARATOR)]


def parse_tenant(header: str) -> str:
    """Return the one tenant that a header names."""
    tenants = parse_tenants(header)
    if len(tenants) > 1:
        raise TenantInvalid("multiple org IDs present")
    return tenants[0]


@dataclass(slots=True)
class Tenancy:
    """How requests name their tenant.

    Attributes:
        enabled: if false, the header is ignored.
        accepts_several: whether queries may name several tenants, as `a|b`.
        is_optional: whether a request without the header belongs to `no_auth_tenant`.
        on_ignored: is called with each name in an ignored header.
    """

    enabled: bool
    no_auth_tenant: str = "fake"
    accepts_several: bool = False
    is_optional: bool = False
    on_ignored: Callable[[str], None] = lambda _: None
    _known: set[str] = field(default_factory=set)

    def note_ignored(self, headers: RawHeaders) -> None:
        """Report the tenants that an admitted request names while tenancy is off."""
        for key, value in headers:
            if key == b"x-scope-orgid":
                header = value[:IGNORED_BYTES_MAX].decode(errors="replace")
                for name in _names_in(header):
                    self.on_ignored(name)

    def tenant_of(self, header: str, *, several: bool = False) -> str:
        """Return the tenant that a header names; "" stands for no header.

        Args:
            several: whether the route accepts several tenants, which are then sorted
                and separated by `|`.

        Raises: TenantInvalid.
        """
        if not self.enabled or (self.is_optional and not header):
            return self.no_auth_tenant
        if several and self.accepts_several and SEPARATOR in header:
            return SEPARATOR.join(parse_tenants(header))
        if header in self._known:
            return header
        tenant = parse_tenant(header)
        # A header may be `name:suffix`. The suffix is ignored and may be long, so cache
        # only the name.
        if len(self._known) < TENANTS_CACHED_MAX:
            self._known.add(tenant)
        return tenant
