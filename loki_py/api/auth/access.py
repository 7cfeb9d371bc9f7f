"""Check tokens: which right each route needs, and which rights a token has.

Pure. Without a `Guard`, security is off.
"""

import base64
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from hashlib import sha256
from typing import NamedTuple

from loki_py.api.auth.tenants import SEPARATOR, Tenancy
from loki_py.config.security_schema import ANY_TENANT
from loki_py.errors import AccessDenied

AUTHORIZATION_CHARS_MAX = 8_192
"""The maximum length of an `Authorization` header; longer ones are refused unparsed."""

_WITHOUT_TENANCY = (
    ", which has all logs while auth_enabled is false. Set auth_enabled: true, or give "
    "the token this tenant"
)


class Access(Enum):
    """The right that a route needs."""

    OPEN = "nothing"
    KNOWN = "any token"
    READ = "read"
    WRITE = "write"
    METRICS = "metrics"
    ADMIN = "admin"


_ACCESS_OF_PATH = {
    "/": Access.OPEN,
    "/ui/{digest}/{name}": Access.OPEN,
    "/session": Access.OPEN,
    "/ready": Access.OPEN,
    "/docs": Access.OPEN,
    "/docs/{name}": Access.OPEN,
    "/openapi.json": Access.OPEN,
    "/loki/api/v1/status/buildinfo": Access.KNOWN,
    "/metrics": Access.METRICS,
    "/loki/api/v1/delete": Access.ADMIN,
    "/feeder/events": Access.WRITE,
    "/loki/api/v1/backfill": Access.ADMIN,
    "/loki/api/v1/release_streams": Access.ADMIN,
}


_RULES = ("/loki/api/v1/rules/{", "/api/prom/rules/{")


def access_of(path: str, *, has_tenant: bool, is_change: bool = False) -> Access:
    """Return the right that a route needs.

    By default, a route that has a tenant needs `read`, and any other route needs
    `admin`.

    Args:
        is_change: whether the route has no GET. Changing rules needs `admin`, and
            changing shared views `write`.
    """
    if is_change and path.startswith(_RULES):
        return Access.ADMIN
    if is_change and path == "/loki/api/v1/views":
        return Access.WRITE
    if path.startswith("/iceberg/"):
        return Access.KNOWN  # the tenant is in the path, see `api.lake.iceberg`
    default = Access.READ if has_tenant else Access.ADMIN
    return _ACCESS_OF_PATH.get(path, default)


@dataclass(frozen=True, slots=True)
class Gate:
    """What a route requires of its callers.

    Attributes:
        has_tenant: whether the route accesses a tenant's data.
        accepts_several: whether a request may name several tenants, provided that
            multi-tenant queries are enabled.
        name: the route's name in metrics.
    """

    access: Access
    has_tenant: bool = True
    accepts_several: bool = False
    name: str = ""


@dataclass(frozen=True, slots=True)
class Principal:
    """The owner of a valid token.

    Attributes:
        tenants: the tenants that the token is valid for; `*` means all.
        scopes: `read`, `write`, `metrics`, `admin`.
    """

    name: str
    tenants: frozenset[str]
    scopes: frozenset[str]

    @property
    def is_for_all(self) -> bool:
        """Whether the token is valid for all tenants."""
        return ANY_TENANT in self.tenants

    @property
    def reads_metrics(self) -> bool:
        """Whether the token may read metrics; read access to all tenants is enough."""
        return "metrics" in self.scopes or ("read" in self.scopes and self.is_for_all)


NOBODY = Principal("anonymous", frozenset(), frozenset())


class Caller(NamedTuple):
    """The caller and tenant of a request; `tenant` is "" on routes without a tenant."""

    principal: Principal = NOBODY
    tenant: str = ""


@dataclass(frozen=True, slots=True)
class Guard:
    """Checks every request if security is on.

    Attributes:
        find: returns the owner of a token, given the SHA-256 of the token's secret.
        verify: returns the owner of a token that an identity provider signed; raises
            AccessDenied.
    """

    tenancy: Tenancy
    find: Callable[[bytes], Principal | None]
    verify: Callable[[str], Principal] | None = None

    def principal_of(self, authorization: str) -> Principal:
        """Return the owner of the token in this header.

        The token is a bearer token or the password of basic authentication; the user
        name is ignored.

        Raises: AccessDenied with status 401.
        """
        token = _token_of(authorization)
        # A timing attack on this look-up can reveal only a hash, not the secret.
        found = self.find(sha256(token.encode()).digest())
        if found is not None:
            return found
        if self.verify is not None and token.count(".") == 2:
            return self.verify(token)
        raise AccessDenied("unknown token", status=401)

    def name_of(self, authorization: str) -> str:
        """Return the name of the token's owner, `anonymous` if the token is invalid."""
        try:
            return self.principal_of(authorization).name
        except AccessDenied:
            return NOBODY.name

    def admit(self, authorization: str, org_id: str, gate: Gate) -> Caller:
        """Check the request's token against the route's gate, and return the caller.

        If the token is valid for exactly one tenant, the tenant header may be omitted.

        Raises: AccessDenied, TenantInvalid.
        """
        access = gate.access
        if access is Access.OPEN:
            return Caller()
        principal = self.principal_of(authorization)
        if access is Access.METRICS:
            if not principal.reads_metrics:
                raise AccessDenied(f"{principal.name} may not read metrics")
            return Caller(principal)
        if access is not Access.KNOWN and access.value not in principal.scopes:
            raise AccessDenied(f"{principal.name} may not {access.value}")
        if gate.has_tenant:
            return Caller(principal, self._tenant_of(principal, org_id, gate))
        if access is not Access.KNOWN and not principal.is_for_all:
            raise AccessDenied(f"{principal.name} lacks access to all tenants")
        return Caller(principal)

    def _tenant_of(self, principal: Principal, org_id: str, gate: Gate) -> str:
        if not org_id and len(principal.tenants) == 1 and not principal.is_for_all:
            [org_id] = principal.tenants
        tenant = self.tenancy.tenant_of(org_id, several=gate.accepts_several)
        for one in tenant.split(SEPARATOR):
            if one not in principal.tenants and not principal.is_for_all:
                why = "" if self.tenancy.enabled else _WITHOUT_TENANCY
                raise AccessDenied(
                    f"{principal.name} has no access to tenant '{one}'{why}"
                )
        return tenant


def _token_of(authorization: str) -> str:
    scheme, _, given = authorization.partition(" ")
    given = given.strip()
    if not given or len(authorization) > AUTHORIZATION_CHARS_MAX:
        raise AccessDenied("a token is needed", status=401)
    if scheme.lower() == "bearer":
        return given
    if scheme.lower() == "basic":
        try:
            pair = base64.b64decode(given, validate=True).decode()
        except ValueError:
            raise AccessDenied("malformed basic authentication", status=401) from None
        return pair.partition(":")[2]
    raise AccessDenied("a bearer token or basic authentication is needed", status=401)
