"""Check a request's token against the gate of its route.

Pure. Without a `Guard`, security is off.
"""

import base64
from collections.abc import Callable
from dataclasses import dataclass
from hashlib import sha256
from typing import NamedTuple

from loki_py.api.auth.gates import Access, Gate, PolicyUse
from loki_py.api.auth.rights import NOBODY, WHATEVER, Principal
from loki_py.api.auth.sessions import SESSION
from loki_py.api.auth.tenants import SEPARATOR, Tenancy
from loki_py.config.security_schema import ANY_TENANT, AUTHORIZATION_CHARS_MAX
from loki_py.errors import AccessDenied, TenantInvalid
from loki_py.model.label_policy import UNRESTRICTED, LabelPolicy, Restrictions

_WITHOUT_TENANCY = (
    ", which has all logs while tenancy is off. Start with --tenants "
    "(tenants_enabled: true), or give the token this tenant"
)


class Caller(NamedTuple):
    """The caller of a request.

    Attributes:
        tenant: "" on routes without a tenant.
        policy: hides streams of the request's tenants. On a route without a tenant,
            it matters only whether it is empty.
    """

    principal: Principal = NOBODY
    tenant: str = ""
    policy: LabelPolicy = UNRESTRICTED

    def narrowed(self, policy: LabelPolicy) -> Caller:
        """Return the caller with further restrictions; its own still apply."""
        tenants = self.tenant.split(SEPARATOR) if self.tenant else policy
        added = {
            tenant: self.policy.get(tenant, ()) + policy[tenant]
            for tenant in tenants
            if tenant in policy
        }
        return self._replace(policy={**self.policy, **added})

    def check_policy(self, gate: Gate) -> None:
        """Raise AccessDenied if the caller is restricted and the route cannot be."""
        if self.policy and gate.policy_use is PolicyUse.REFUSES:
            raise AccessDenied(
                f"{self.principal.name} may see only some streams, and this route "
                "cannot hide the others"
            )


@dataclass(frozen=True, slots=True)
class Guard:
    """Checks every request if security is on.

    Attributes:
        find: returns the owner of a token, given the SHA-256 of the token's secret.
        verify: returns the owner of a token that an identity provider signed; raises
            AccessDenied.
        resume: the same for the session of a login.
    """

    tenancy: Tenancy
    find: Callable[[bytes], Principal | None]
    verify: Callable[[str], Principal] | None = None
    resume: Callable[[str], Principal] | None = None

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
        if self.resume is not None and token.startswith(f"{SESSION}."):
            return self.resume(token)
        if self.verify is not None and token.count(".") == 2:
            return self.verify(token)
        raise AccessDenied("unknown token", status=401)

    def owner_of(self, authorization: str) -> Principal:
        """Like `principal_of`, but return NOBODY if the token is invalid."""
        try:
            return self.principal_of(authorization)
        except AccessDenied:
            return NOBODY

    def admit(self, authorization: str, org_id: str, gate: Gate) -> Caller:
        """Check the request's token against the route's gate, and return the caller.

        The tenant header may be omitted if there is a `default_tenant_of` the token.

        Raises: AccessDenied, TenantInvalid.
        """
        if gate.access is Access.OPEN:
            return Caller()
        principal = self.principal_of(authorization)
        scope = WHATEVER if gate.access is Access.KNOWN else gate.access.value
        if (anywhere := principal.restrictions_on(scope, WHATEVER)) is None:
            verb = "read metrics" if gate.access is Access.METRICS else scope
            lack = f"may not {verb}" if principal.grants else "has no role"
            if gate.access is Access.ADMIN and principal.grants:
                lack += "; that needs a token or role with the scope admin"
            raise AccessDenied(f"{principal.name} {lack}")
        if gate.has_tenant:
            return self._caller_in(principal, scope, org_id, gate)
        found: Restrictions | None = anywhere
        if scope != WHATEVER:
            found = principal.restrictions_on(scope, ANY_TENANT)
        if found is None:
            raise AccessDenied(f"{principal.name} lacks access to all tenants")
        return Caller(principal, "", {ANY_TENANT: found} if found else UNRESTRICTED)

    def default_tenant_of(self, principal: Principal, scope: str) -> str:
        """Return the tenant of a request that names none; "" if it must name one.

        That is the only tenant on which the token has the scope. Otherwise it is
        `no_auth_tenant`, if the header is optional and the token has the scope there.
        """
        own = principal.tenants_with(scope)
        if len(own) == 1 and ANY_TENANT not in own:
            return own.pop()
        tenant = self.tenancy.no_auth_tenant
        return tenant if self.tenancy.is_optional and own & {tenant, ANY_TENANT} else ""

    def _caller_in(
        self, principal: Principal, scope: str, org_id: str, gate: Gate
    ) -> Caller:
        org_id = org_id or self.default_tenant_of(principal, scope)
        if self.tenancy.enabled and not org_id:
            raise TenantInvalid("no org id", status=401)
        tenant = self.tenancy.tenant_of(org_id, several=gate.accepts_several)
        policy = {}
        for one in tenant.split(SEPARATOR):
            if (found := principal.restrictions_on(scope, one)) is None:
                raise self._refusal(principal, scope, one)
            if found:
                policy[one] = found
        return Caller(principal, tenant, policy)

    def _refusal(self, principal: Principal, scope: str, tenant: str) -> AccessDenied:
        name = principal.name
        if principal.restrictions_on(WHATEVER, tenant) is not None:
            return AccessDenied(f"{name} may not {scope} in tenant '{tenant}'")
        why = "" if self.tenancy.enabled else _WITHOUT_TENANCY
        return AccessDenied(f"{name} has no access to tenant '{tenant}'{why}")


def _token_of(authorization: str) -> str:
    scheme, _, given = authorization.partition(" ")
    given = given.strip()
    if not given:
        raise AccessDenied("a token is needed", status=401)
    if (size := len(authorization)) > AUTHORIZATION_CHARS_MAX:
        text = f"authorization has {size} bytes; limit is {AUTHORIZATION_CHARS_MAX}"
        raise AccessDenied(text, status=401)
    if scheme.lower() == "bearer":
        return given
    if scheme.lower() == "basic":
        try:
            pair = base64.b64decode(given, validate=True).decode()
        except ValueError:
            raise AccessDenied("malformed basic authentication", status=401) from None
        return pair.partition(":")[2]
    raise AccessDenied("a bearer token or basic authentication is needed", status=401)
