"""Find which entries the compactor may have removed from the object store. Blocking."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Self

from loki_py.config.limits import Limits
from loki_py.config.schema import Config
from loki_py.config.units import DAY_NS, unix_ns_of
from loki_py.deletion.due import REMOVES
from loki_py.deletion.requests import RequestState, tombstone_of
from loki_py.deletion.retention import retention_of
from loki_py.deletion.store import DeleteStore
from loki_py.model.object_keys import parts_of_key
from loki_py.model.tombstones import FIRST_NS, FOR_EVER, Tombstone, Tombstones
from loki_py.storage.abc import ObjectStore
from loki_py.storage.inventory import keys_of, tenants_in


@dataclass(frozen=True, slots=True)
class Removals:
    """The compactor's settings, for a process that must not undo its work.

    Attributes:
        is_enabled, cancel_ns: see `CompactionPolicy`.
        has_disk_limit: whether `storage.disk_share_max` is set.
    """

    is_enabled: bool = True
    cancel_ns: int = DAY_NS
    has_disk_limit: bool = False

    @classmethod
    def of(cls, config: Config) -> Self:
        own = config.compactor
        return cls(
            own.retention_enabled, own.cancel_ns, config.storage.disk_share_max > 0
        )

    def tombstones_of(
        self, store: ObjectStore, tenant: str, limits: Limits, *, now_ns: int
    ) -> Tombstones:
        """Return what may be gone on purpose. Raises: Unavailable.

        The entries of a request that can still be cancelled are only hidden.
        """
        is_removing = self.is_enabled and limits.deletion_mode == REMOVES
        requests = [
            tombstone_of(each.request)
            for each in DeleteStore(store).list(tenant)
            if each.state is RequestState.PROCESSED
            or (is_removing and now_ns - each.request.created_ns >= self.cancel_ns)
        ]
        if not self.is_enabled:
            return Tombstones(tuple(requests), FOR_EVER, now_ns)
        if self.has_disk_limit or limits.retention_bytes:
            requests.append(Tombstone((), FIRST_NS, self._kept_from_ns(store, tenant)))
        return Tombstones(tuple(requests), retention_of(limits), now_ns)

    def _kept_from_ns(self, store: ObjectStore, tenant: str) -> int:
        """Return the start of the oldest stored day; a size limit drops whole days.

        The disk's limit may drop all days of a tenant. The other tenants then show it.
        """
        days = _first_days(store, [tenant])
        if not days and self.has_disk_limit:
            days = _first_days(store, tenants_in(store))
        if not days:
            return FIRST_NS
        return unix_ns_of(datetime.fromisoformat(min(days)).replace(tzinfo=UTC))


def _first_days(store: ObjectStore, tenants: Iterable[str]) -> list[str]:
    keys = (next(keys_of(store, tenant, "index"), "") for tenant in tenants)
    return [parts.day for parts in map(parts_of_key, keys) if parts]
