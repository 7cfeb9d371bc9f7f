"""The deletions and retention that queries of this process have to apply.

A tenant's requests are listed at its first query, after `changed`, and every
REFRESH_NS.
"""

import asyncio
from dataclasses import dataclass, field
from functools import lru_cache

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lru import Lru
from loki_py.config.limits import Overrides
from loki_py.deletion.requests import tombstone_of
from loki_py.deletion.retention import retention_of
from loki_py.deletion.store import DeleteStore
from loki_py.model.tombstones import FOR_EVER, NO_TOMBSTONES, Tombstone, Tombstones

REFRESH_NS = 30_000_000_000
"""How old a listing may be. Only requests made by another process whose message was
lost take so long to have an effect."""

TENANTS_MAX = 10_000
"""Tenants whose requests are cached."""

DISABLED = "disabled"
"""The deletion mode in which requests have no effect."""


@dataclass(slots=True, eq=False)
class _Known:
    """A tenant's deletions as last listed.

    Attributes:
        listed_ns: when, monotonic; None if they have changed since.
        changes: how often they changed.
    """

    removals: tuple[Tombstone, ...] = ()
    listed_ns: int | None = None
    changes: int = 0
    listing: asyncio.Lock = field(default_factory=asyncio.Lock)

    def change(self) -> None:
        self.listed_ns = None
        self.changes += 1


class ActiveTombstones:
    """Serves all tenants; used on one event loop."""

    def __init__(self, store: DeleteStore, overrides: Overrides, clock: Clock) -> None:
        self._store = store
        self._overrides = overrides
        self._clock = clock
        self._tenants = Lru[_Known](TENANTS_MAX)
        self._retention_of = lru_cache(TENANTS_MAX)(retention_of)

    def of(self, tenant: str) -> Tombstones:
        """Return what queries of the tenant must omit; call `prepare` first."""
        limits = self._overrides.limits_of(tenant)
        known = self._tenants.get(tenant)
        is_off = limits.deletion_mode == DISABLED
        requests = () if known is None or is_off else known.removals
        retention = self._retention_of(limits)
        if not requests and retention is FOR_EVER:
            return NO_TOMBSTONES
        return Tombstones(requests, retention, self._clock.now_ns())

    def is_prepared(self, tenant: str) -> bool:
        """Return whether the tenant's requests are known."""
        known = self._tenants.get(tenant)
        if known is None or known.listed_ns is None:
            return False
        return self._clock.monotonic_ns() - known.listed_ns < REFRESH_NS

    async def prepare(self, tenant: str) -> None:
        """List the tenant's requests if that is due.

        Raises: DataUnreadable, Unavailable.
        """
        known = self._tenants.get(tenant) or _Known()
        self._tenants.put(tenant, known)
        async with known.listing:
            if self.is_prepared(tenant):
                return
            changes, now_ns = known.changes, self._clock.monotonic_ns()
            listed = await asyncio.to_thread(self._store.list, tenant)
            known.removals = tuple(tombstone_of(each.request) for each in listed)
            if changes == known.changes:
                known.listed_ns = now_ns

    def changed(self, tenant: str) -> None:
        """List the tenant's requests again before its next query."""
        if (known := self._tenants.get(tenant)) is not None:
            known.change()

    def all_changed(self) -> None:
        for known in self._tenants.values():
            known.change()
