"""Describe and compare the per-tenant retention rules of installations. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass

import msgspec

from loki_py.config.limits import RETENTION_LIMITS, Limits, Overrides
from loki_py.config.units import print_bytes, print_duration
from loki_py.deletion.retention import retention_of, until_confirmed
from loki_py.model.tombstones import FOR_EVER, Retention


class RetentionRules(msgspec.Struct, frozen=True, omit_defaults=True):
    """The rules that remove the old entries of one tenant.

    Attributes:
        bytes_max: `retention_bytes`; 0 is no limit.
        given: the `RETENTION_LIMITS` that the tenant's overrides set explicitly.
    """

    retention: Retention = FOR_EVER
    bytes_max: int = 0
    given: tuple[str, ...] = ()

    def is_shorter_than(self, other: RetentionRules) -> bool:
        """Return whether these rules may remove an entry that `other` retains."""
        return _is_lower(self.bytes_max, other.bytes_max) or _is_shorter(
            self.retention, other.retention
        )

    def __str__(self) -> str:
        own = self.retention
        text = print_duration(own.period_ns) if own.period_ns else "unlimited"
        if own.streams:
            periods = dict.fromkeys(print_duration(r.period_ns) for r in own.streams)
            text += f" ({', '.join(periods)} for some streams)"
        return (
            f"{text} within {print_bytes(self.bytes_max)}" if self.bytes_max else text
        )


class InstallationRules(msgspec.Struct, frozen=True, omit_defaults=True):
    """The rules for all tenants; by default nothing is ever removed.

    Attributes:
        tenants: the rules of each tenant whose overrides set any `RETENTION_LIMITS`.
        is_enabled: `compactor.retention_enabled`; if false, the rules remove nothing.
    """

    defaults: RetentionRules = RetentionRules()
    tenants: Mapping[str, RetentionRules] = {}
    disk_share_max: float = 0.0
    is_enabled: bool = True

    @property
    def is_empty(self) -> bool:
        return self == InstallationRules(is_enabled=self.is_enabled)

    @property
    def in_force(self) -> InstallationRules:
        return self if self.is_enabled else InstallationRules()

    @property
    def has_periods(self) -> bool:
        """Whether the time decides that some entry is removed."""
        every = self.defaults, *self.tenants.values()
        return self.is_enabled and any(each.retention.shortest_ns for each in every)

    def of_tenant(self, tenant: str) -> RetentionRules:
        return self.tenants.get(tenant, self.defaults)

    def is_shorter_than(self, other: InstallationRules, tenant: str) -> bool:
        """Return whether these rules may remove a tenant's entry that `other` keeps."""
        other = other.in_force
        is_shorter = self.of_tenant(tenant).is_shorter_than(other.of_tenant(tenant))
        return is_shorter or _is_lower(self.disk_share_max, other.disk_share_max)

    def until_confirmed(self, before: InstallationRules, tenant: str) -> RetentionRules:
        """Return a tenant's rules, without a fall from days to less than a day."""
        now, then = self.of_tenant(tenant), before.in_force.of_tenant(tenant)
        retention = until_confirmed(now.retention, then.retention)
        return (
            msgspec.structs.replace(now, retention=retention)
            if self.is_enabled
            else now
        )

    def lost_overrides(self, before: InstallationRules, tenant: str) -> list[str]:
        """Return the overrides removed since `before`, if retention is now shorter."""
        then, now = before.of_tenant(tenant), self.of_tenant(tenant)
        lost = [name for name in then.given if name not in now.given]
        return lost if lost and now.is_shorter_than(then) else []


@dataclass(slots=True)
class ActiveRetentionRules:
    """Returns the current rules; they are rebuilt only if the overrides change."""

    overrides: Overrides
    disk_share_max: float = 0.0
    is_enabled: bool = True
    _cached: tuple[Limits, Mapping[str, Limits], InstallationRules] | None = None

    def __call__(self) -> InstallationRules:
        defaults, tenants = self.overrides.defaults, self.overrides.tenants
        cached = self._cached
        if cached is None or cached[0] is not defaults or cached[1] is not tenants:
            rules = InstallationRules(
                msgspec.structs.replace(_rules_of(defaults), given=()),
                {
                    tenant: _rules_of(limits)
                    for tenant, limits in tenants.items()
                    if limits.given & RETENTION_LIMITS
                },
                self.disk_share_max,
                self.is_enabled,
            )
            cached = self._cached = defaults, tenants, rules
        return cached[2]

    def reread_tenants(self) -> list[str]:
        """Return the tenants whose limits are `Limits.is_reread`; "" for all others."""
        limits = {"": self.overrides.defaults, **self.overrides.tenants}
        return [tenant for tenant, own in limits.items() if own.is_reread]


def _rules_of(limits: Limits) -> RetentionRules:
    given = tuple(sorted(limits.given & RETENTION_LIMITS))
    return RetentionRules(retention_of(limits), limits.retention_bytes, given)


def _is_lower(limit: float, other: float) -> bool:
    """Return whether `limit` is lower than `other`; 0 means unlimited."""
    return bool(limit) and (not other or limit < other)


def _is_shorter(one: Retention, other: Retention) -> bool:
    """Return whether `one` may expire an entry that `other` retains.

    If their stream selectors differ, any rule is assumed to match any stream.
    """
    selectors = [[(r.matchers, r.priority) for r in e.streams] for e in (one, other)]
    if selectors[0] != selectors[1]:
        return _is_lower(one.shortest_ns, other.longest_ns)
    pairs = zip(one.streams, other.streams, strict=True)
    return _is_lower(one.period_ns, other.period_ns) or any(
        _is_lower(own.period_ns, others.period_ns) for own, others in pairs
    )
