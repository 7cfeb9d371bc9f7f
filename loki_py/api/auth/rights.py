"""The rights of a caller: scopes on tenants, for all streams or for some. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property

from loki_py.config.security_schema import ANY_TENANT, RightsConfig
from loki_py.errors import ConfigInvalid, QueryInvalid
from loki_py.logql.parser import parse_selector
from loki_py.model.label_policy import Restrictions, restriction_of
from loki_py.model.matchers import Selector
from loki_py.model.tenants import TENANT_LABEL

WHATEVER = ""
"""In place of a scope or a tenant: it does not matter which."""


@dataclass(frozen=True, slots=True)
class Grant:
    """What a static token or one role allows.

    Attributes:
        tenants: `*` means all.
        scopes: `read`, `write`, `metrics`, `admin`.
        selectors: a stream must match one of them; without any, all are visible.
    """

    tenants: frozenset[str]
    scopes: frozenset[str]
    selectors: tuple[Selector, ...] = ()

    def allows(self, scope: str, tenant: str) -> bool:
        """Return whether it has the scope on the tenant; `*` asks for all tenants."""
        is_for_all = ANY_TENANT in self.tenants
        if scope == "metrics":  # who reads all logs learns nothing new from them
            return scope in self.scopes or ("read" in self.scopes and is_for_all)
        has_tenant = is_for_all or tenant == WHATEVER or tenant in self.tenants
        return has_tenant and (scope == WHATEVER or scope in self.scopes)


def grant_of(config: RightsConfig) -> Grant:
    """Return the grant of a token or role.

    Raises: ConfigInvalid if a selector is invalid.
    """
    try:
        selectors = tuple(map(selector_of, config.selectors))
    except QueryInvalid as error:
        raise ConfigInvalid(f"selectors of {config.name}: {error}") from None
    return Grant(frozenset(config.tenants), frozenset(config.scopes), selectors)


def selector_of(text: str) -> Selector:
    """Parse the selector of a restriction; all its matchers may be negative.

    Raises: QueryInvalid.
    """
    if not (selector := parse_selector(text, allows_any=True)):
        raise QueryInvalid("a selector needs at least one matcher")
    if any(each.name == TENANT_LABEL for each in selector):
        # Stored streams lack that label, so a negative matcher would match them all.
        raise QueryInvalid(f"a selector cannot choose tenants by {TENANT_LABEL}")
    return selector


@dataclass(frozen=True)
class Principal:
    """The owner of a valid token or login.

    A request needs one grant that has both its scope and its tenant, so two grants
    never combine into a right that neither gives.

    Attributes:
        issuer: the identity provider that vouches for it; "" for a static token.
        roles: the names of the roles that the grants come from.
        subject: its `sub` at the issuer; unlike the name, that is unique.
    """

    name: str
    grants: Sequence[Grant] = ()
    issuer: str = ""
    roles: Sequence[str] = ()
    subject: str = ""
    _known: dict[tuple[str, str], Restrictions | None] = field(
        default_factory=dict, compare=False, repr=False
    )

    @cached_property
    def tenants(self) -> frozenset[str]:
        """The tenants that any grant names."""
        return frozenset[str]().union(*(each.tenants for each in self.grants))

    @cached_property
    def scopes(self) -> frozenset[str]:
        """The scopes that any grant has."""
        return frozenset[str]().union(*(each.scopes for each in self.grants))

    def tenants_with(self, scope: str) -> set[str]:
        grants = (each for each in self.grants if each.allows(scope, WHATEVER))
        return {tenant for each in grants for tenant in each.tenants}

    def restrictions_on(self, scope: str, tenant: str) -> Restrictions | None:
        """Return how the scope is restricted in a tenant; None if it is not granted."""
        if tenant != WHATEVER and tenant not in self.tenants:
            tenant = ANY_TENANT  # the same grants apply, and the cache stays bounded
        if (key := (scope, tenant)) not in self._known:
            grants = [each for each in self.grants if each.allows(scope, tenant)]
            self._known[key] = _restrictions_of(grants) if grants else None
        return self._known[key]


def _restrictions_of(grants: Sequence[Grant]) -> Restrictions:
    if not all(each.selectors for each in grants):
        return ()
    return (restriction_of(one for each in grants for one in each.selectors),)


NOBODY = Principal("anonymous")
