"""Find and describe the changes of retention that take effect unconfirmed. Pure."""

from collections.abc import Sequence

import msgspec

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.compaction.retention_rules import InstallationRules, RetentionRules

SHORTENINGS_MAX = 20
"""How many are recorded; the log has all."""


class Shortening(msgspec.Struct, frozen=True):
    """A change that can still be undone; part of an installation's record.

    Attributes:
        tenant: "" for all tenants without retention of their own.
        before: the tenant's former rules, with the former `disk_share_max`.
        until_ns: nothing that it hides is destroyed before this time.
    """

    tenant: str
    before: RetentionRules
    disk_share_max: float
    until_ns: int

    def applies(self, rules: InstallationRules, *, now_ns: int) -> bool:
        """Return whether it is neither undone nor final."""
        then = InstallationRules(self.before, disk_share_max=self.disk_share_max)
        is_shorter = rules.in_force.is_shorter_than(then, self.tenant)
        return is_shorter and now_ns < self.until_ns

    def message(self, rules: InstallationRules, *, now_ns: int) -> str:
        own = rules.of_tenant(self.tenant)
        change = f"{subject_of(self.tenant)} was {self.before} and is now {own}"
        if rules.disk_share_max != self.disk_share_max:
            change += f", within {rules.disk_share_max:.0%} of the disk"
        hidden = "the oldest days beyond that size"
        if own.retention != self.before.retention and own.retention.shortest_ns:
            hidden = f"lines before {print_time(now_ns - own.retention.shortest_ns)}"
        return (
            f"{change}, which hides {hidden}; it can be undone until "
            f"{print_time(self.until_ns)}"
        )


def shortenings_of(
    rules: InstallationRules, before: InstallationRules, *, until_ns: int
) -> Sequence[Shortening]:
    rules, before = rules.in_force, before.in_force
    tenants = sorted({*rules.tenants, *before.tenants})
    changed = [
        t for t in tenants if rules.of_tenant(t).is_shorter_than(before.of_tenant(t))
    ]
    default = [""] if rules.is_shorter_than(before, "") else []
    return [
        Shortening(tenant, before.of_tenant(tenant), before.disk_share_max, until_ns)
        for tenant in (*default, *changed)
    ]


def subject_of(tenant: str) -> str:
    return f"the retention of '{tenant}'" if tenant else "the default retention"
