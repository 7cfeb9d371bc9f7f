"""Read the tenant from `X-Scope-OrgID`, by Loki's rules."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Protocol

from loki_py.errors import NotReady, TenantInvalid, Unavailable, ValidationFailed
from loki_py.model.problems import Kind
from loki_py.model.tenancy import Mode, TenancyRecord
from loki_py.model.tenants import check_tenant

type RawHeaders = Iterable[tuple[bytes, bytes]]
"""The headers of a request, with lower-case names."""

TENANTS_CACHED_MAX = 10_000
"""The maximum number of validated tenant names that are cached."""

SHARED_BYTES_MAX = 1_024
"""How much of the header a shared store searches for names."""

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


class TenancyKeeper(Protocol):
    """Knows the store's tenants, and keeps its record."""

    async def adopt(self, name: str) -> TenancyRecord | None:
        """Give a shared store its name, unless it has one; return its record."""

    def note_refused(self, name: str) -> None:
        """Report that a shared store has refused a second name."""

    async def others_have_lines(self) -> bool:
        """Return whether a tenant besides `no_auth_tenant` is known to have lines."""


@dataclass(slots=True)
class Tenancy:
    """How requests name their tenant.

    Attributes:
        enabled: if false, every request belongs to `no_auth_tenant`.
        accepts_several: whether queries may name several tenants, as `a|b`.
        is_required: whether a request must name its tenant.
        record: the store's mode; None until it is known.
        keeper: None if the mode is fixed.
    """

    enabled: bool
    no_auth_tenant: str = "fake"
    accepts_several: bool = False
    is_required: bool = True
    record: TenancyRecord | None = None
    keeper: TenancyKeeper | None = None
    _known: set[str] = field(default_factory=set)

    @property
    def is_optional(self) -> bool:
        """Whether tenants are separate, and the header may be left out."""
        return self.enabled and not self.is_required

    @property
    def is_unknown(self) -> bool:
        return self.keeper is not None and self.record is None

    def follow(self, record: TenancyRecord | None) -> None:
        self.record = record
        self.enabled = record is not None and record.mode is Mode.SEPARATE

    async def check_shared(self, headers: RawHeaders, *, is_push: bool) -> None:
        """Refuse a request that would bring a second tenant into a shared store.

        Raises: TenantInvalid; Unavailable for a push, so that its agent keeps it.
        """
        if not (self.keeper and self.record and self.record.mode is Mode.SHARED):
            return
        values = (value for key, value in headers if key == b"x-scope-orgid")
        header = b"|".join(values)[:SHARED_BYTES_MAX].decode(errors="replace")
        names = sorted({*_names_in(header)} - {"", self.no_auth_tenant})
        if names and not self.record.name:
            self.follow(await self.keeper.adopt(names[0]))
        if not (record := self.record) or record.mode is not Mode.SHARED:
            raise NotReady("the store's tenancy has just changed; try again")
        if second := next((name for name in names if name != record.name), ""):
            self.keeper.note_refused(second)
            reason = f"{self.sharing(second)}. {Kind.TENANTS_MIXED.remedy}"
            raise Unavailable(reason) if is_push else TenantInvalid(reason, status=403)

    def sharing(self, second_name: str) -> str:
        """Return why a name is refused."""
        return (
            f"{second_name!r} is refused, because all lines of this store belong to "
            "one tenant, for which clients already use another name"
        )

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
