"""Find which entries the compactor may have removed from the object store. Blocking."""

from dataclasses import dataclass, replace
from typing import Self

from loki_py.base.encoding.ulid import created_ns_of
from loki_py.base.time_units import DAY_NS
from loki_py.config.limits import Limits
from loki_py.config.schema import Config
from loki_py.deletion.due import REMOVES
from loki_py.deletion.horizons import Horizon, horizons_of
from loki_py.deletion.requests import RequestState, tombstone_of
from loki_py.deletion.retention import retention_of, until_confirmed
from loki_py.deletion.store import DeleteStore
from loki_py.model.tombstones import FOR_EVER, Tombstones
from loki_py.storage.abc import ObjectStore


@dataclass(frozen=True, slots=True)
class Removed:
    """What today's rules remove of a tenant's entries, and what earlier ones have."""

    tombstones: Tombstones
    horizons: tuple[Horizon, ...]

    def of_flush(self, ulid: str) -> Tombstones:
        """Return the tombstones for the flush with this id."""
        now = self.tombstones
        # A horizon in the future comes from a wrong clock.
        since = range(created_ns_of(ulid), now.now_ns + 1)
        older = (each.tombstone() for each in self.horizons if each.at_ns in since)
        return replace(now, requests=(*now.requests, *older))


@dataclass(frozen=True, slots=True)
class Removals:
    """The compactor's settings, for a process that must not undo its work.

    Attributes:
        is_enabled: see `CompactionPolicy`.
        hiding_ns: for so long, a request that is not processed only hides its entries.
            They must return if it is cancelled, also by force.
    """

    is_enabled: bool = True
    hiding_ns: int = DAY_NS

    @classmethod
    def of(cls, config: Config) -> Self:
        own = config.compactor
        return cls(own.retention_enabled, own.cancel_ns + own.grace_ns)

    def of_tenant(
        self, store: ObjectStore, tenant: str, limits: Limits, *, now_ns: int
    ) -> Removed:
        """Return what may be gone on purpose. Raises: Unavailable."""
        is_removing = self.is_enabled and limits.deletion_mode == REMOVES
        requests = [
            tombstone_of(each.request)
            for each in DeleteStore(store).list(tenant)
            if each.state is RequestState.PROCESSED
            or (is_removing and now_ns - each.request.created_ns >= self.hiding_ns)
        ]
        retention = retention_of(limits) if self.is_enabled else FOR_EVER
        retention = until_confirmed(retention, FOR_EVER)  # else horizons show it
        horizons = horizons_of(store, tenant).values()
        return Removed(Tombstones(tuple(requests), retention, now_ns), tuple(horizons))
