"""Find the tenants whose queries fail because ingesters are absent. Pure."""

from collections.abc import Mapping
from dataclasses import replace
from functools import cache

import msgspec

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.holders.claims.desc import Claims
from loki_py.holders.desc import Tenure
from loki_py.holders.read_quorum import ReadOutcome, ReadTracker
from loki_py.model.problems import listed

TENANTS_MAX = 1_000
"""How many tenants the status lists."""

WHY_UNKNOWN = (
    "it is unknown whose entries they hold: etcd or the bucket cannot be read, or has "
    "no valid claims of theirs"
)


class AffectedTenant(msgspec.Struct, frozen=True):
    """Its queries fail if their range reaches `from_ns`, a decimal timestamp."""

    tenant: str
    from_ns: str


class Affected(msgspec.Struct, frozen=True):
    """Whose queries fail; the fields are those of the API.

    Attributes:
        is_everyone: whether all queries fail, because claims are unknown.
        tenants: the earliest first; empty with `is_everyone`.
    """

    absent: tuple[str, ...]
    is_everyone: bool = False
    tenants_count: int = 0
    tenants: tuple[AffectedTenant, ...] = ()

    def __str__(self) -> str:
        if self.is_everyone:
            return f"All queries fail, because {WHY_UNKNOWN}."
        names = [each.tenant for each in self.tenants]
        count = f"{self.tenants_count} tenant{'s' * (self.tenants_count > 1)}"
        return (
            f"Queries of {count} fail if they reach unflushed entries, from "
            f"{self.since} at the earliest: {listed(names, count=self.tenants_count)}. "
            "All others are complete."
        )

    @property
    def since(self) -> str:
        """When the first tenant begins to be affected; not with `is_everyone`."""
        return print_time(max(int(self.tenants[0].from_ns), 0))


def affected_by(
    tracker: ReadTracker, claims: Mapping[Tenure, Claims]
) -> Affected | None:
    """Return whose queries fail; None if nobody's do.

    Args:
        tracker: a read in which each ingester has responded or failed.
        claims: those of the absent holders, as far as they are known.
    """

    @cache
    def fails(reaching: frozenset[Tenure]) -> bool:
        cleared = claims.keys() - reaching
        return replace(tracker, cleared=cleared).outcome is not ReadOutcome.COMPLETE

    absent = sorted({key.instance_id for key in tracker.absent(with_silent=True)})
    if fails(frozenset()):
        return Affected(tuple(absent), is_everyone=True)
    # Go forward in time, until enough of a tenant's claims have begun.
    reaching: dict[str, frozenset[Tenure]] = {}
    first_ns: dict[str, int] = {}
    for from_ns, tenant, tenure in sorted(
        (from_ns, tenant, tenure)
        for tenure, own in claims.items()
        for tenant, from_ns in own.items()
    ):
        reaching[tenant] = reaching.get(tenant, frozenset()) | {tenure}
        if fails(reaching[tenant]):
            first_ns.setdefault(tenant, from_ns)
    if not first_ns:
        return None
    shown = [*first_ns.items()][:TENANTS_MAX]
    return Affected(
        tuple(absent),
        tenants_count=len(first_ns),
        tenants=tuple(AffectedTenant(tenant, str(ns)) for tenant, ns in shown),
    )
