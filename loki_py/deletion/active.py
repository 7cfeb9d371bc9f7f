"""The deletions and retention that queries of this process have to apply.

A tenant's requests are listed at its first query, after `changed`, and every
REFRESH_NS. So is the accepted retention, if the tenant's is less than a day.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Protocol

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lru import Lru
from loki_py.base.time_units import NS_PER_S
from loki_py.config.limits import Limits, Overrides
from loki_py.deletion.requests import tombstone_of
from loki_py.deletion.retention import is_brief, retention_of, until_confirmed
from loki_py.deletion.store import DeleteStore
from loki_py.model.tombstones import (
    FOR_EVER,
    NO_TOMBSTONES,
    Retention,
    Tombstone,
    Tombstones,
)

REFRESH_NS = 30 * NS_PER_S
"""How long a tenant's cached requests stay valid. A new request takes this long to have
an effect only if another process created it and the change notification was lost."""

TENANTS_MAX = 10_000
"""Maximum number of tenants whose requests are cached."""

DISABLED = "disabled"
"""The deletion mode in which requests have no effect."""


class AcceptedRetentions(Protocol):
    """Reads what the compactors have recorded."""

    async def read(self) -> Mapping[str, Retention] | None:
        """Return the retentions by tenant, "" for the default; None without a record.

        Raises: Unavailable.
        """


@dataclass(slots=True, eq=False)
class _CachedTombstones:
    """A tenant's deletions as last listed.

    Attributes:
        retention: the brief retention of its limits, and what of that is in force.
        listed_ns: monotonic time of the listing; None if the cache was invalidated.
        changes: how many times the cache was invalidated.
    """

    tombstones: tuple[Tombstone, ...] = ()
    retention: tuple[Retention, Retention] = FOR_EVER, FOR_EVER
    listed_ns: int | None = None
    changes: int = 0
    listing: asyncio.Lock = field(default_factory=asyncio.Lock)

    def change(self) -> None:
        self.listed_ns = None
        self.changes += 1


class ActiveTombstones:
    """Caches the tombstones of all tenants; used on one event loop."""

    def __init__(
        self,
        store: DeleteStore,
        overrides: Overrides,
        clock: Clock,
        accepted: AcceptedRetentions | None = None,
        retention_of: Callable[[Limits], Retention] = retention_of,
    ) -> None:
        self._store, self._accepted = store, accepted
        self._overrides = overrides
        self._clock = clock
        self._tenants = Lru[_CachedTombstones](TENANTS_MAX)
        self._changed_ns = Lru[int](TENANTS_MAX)
        self._retention_of = lru_cache(TENANTS_MAX)(retention_of)

    def of(self, tenant: str) -> Tombstones:
        """Return the tombstones for the tenant's queries; call `prepare` first."""
        limits = self._overrides.limits_of(tenant)
        cached = self._tenants.get(tenant)
        is_off = limits.deletion_mode == DISABLED
        requests = () if cached is None or is_off else cached.tombstones
        retention = self._retention_of(limits)
        if self._needs_acceptance(retention):
            configured, in_force = cached.retention if cached else (None, FOR_EVER)
            is_known = configured == retention
            retention = in_force if is_known else until_confirmed(retention, FOR_EVER)
        if not requests and retention is FOR_EVER:
            return NO_TOMBSTONES
        return Tombstones(requests, retention, self._clock.now_ns())

    def has_changed(self, tenant: str, *, within_ns: int) -> bool:
        """Return whether a change of this very tenant was announced so recently."""
        changed_ns = self._changed_ns.get(tenant)
        return (
            changed_ns is not None
            and self._clock.monotonic_ns() - changed_ns <= within_ns
        )

    def is_prepared(self, tenant: str, *, age_ns_max: int = REFRESH_NS) -> bool:
        """Return whether the tenant's cached requests are up to date."""
        cached = self._tenants.get(tenant)
        if cached is None or cached.listed_ns is None:
            return False
        retention = self._retention_of(self._overrides.limits_of(tenant))
        if self._needs_acceptance(retention) and cached.retention[0] != retention:
            return False
        return self._clock.monotonic_ns() - cached.listed_ns < age_ns_max

    async def prepare(self, tenant: str) -> None:
        """List the tenant's requests unless the cached requests are up to date.

        Raises: DataUnreadable, Unavailable.
        """
        cached = self._tenants.get(tenant) or _CachedTombstones()
        self._tenants.put(tenant, cached)
        async with cached.listing:
            if self.is_prepared(tenant):
                return
            changes, now_ns = cached.changes, self._clock.monotonic_ns()
            listed = await asyncio.to_thread(self._store.list, tenant)
            cached.tombstones = tuple(tombstone_of(each.request) for each in listed)
            retention = self._retention_of(self._overrides.limits_of(tenant))
            cached.retention = retention, await self._in_force(tenant, retention)
            if changes == cached.changes:
                cached.listed_ns = now_ns

    def changed(self, tenant: str | None = None) -> None:
        """Have the next query of a tenant, or of each, list its requests again."""
        if tenant:
            self._changed_ns.put(tenant, self._clock.monotonic_ns())
        chosen = [self._tenants.get(tenant)] if tenant else self._tenants.values()
        for cached in filter(None, chosen):
            cached.change()

    def _needs_acceptance(self, retention: Retention) -> bool:
        is_limited = retention is not FOR_EVER and self._accepted is not None
        return is_limited and is_brief(retention.period_ns)

    async def _in_force(self, tenant: str, retention: Retention) -> Retention:
        if self._accepted is None or not self._needs_acceptance(retention):
            return retention
        if (accepted := await self._accepted.read()) is None:
            return retention
        return until_confirmed(retention, accepted.get(tenant, accepted[""]))
