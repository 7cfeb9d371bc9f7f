"""Say which tenants absent ingesters affect, and which ingesters a tenant uses.

Used on one event loop.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass

import msgspec

from loki_py.cluster.protocols import InstanceLost
from loki_py.cluster.replicas.collection import ClaimSource
from loki_py.holders.affected import Affected, affected_by
from loki_py.holders.read_quorum import ReadOutcome, ReadTracker
from loki_py.holders.ring import HolderRing
from loki_py.ring.lookup import ReplicaTable

UNKNOWN = "unknown"


class TenantIngester(msgspec.Struct, frozen=True):
    """An ingester of one tenant; the fields are those of the API.

    Attributes:
        gets_pushes: None if this process does not route pushes.
        unflushed_from_ns: its claim, as a decimal timestamp; None if it has none, and
            UNKNOWN if it claims everything.
    """

    name: str
    zone: str
    is_absent: bool
    gets_pushes: bool | None
    unflushed_from_ns: str | None


@dataclass(frozen=True, slots=True)
class TenantsStatus:
    """In all methods, `silent` are the ingesters that have not answered a status call.

    Attributes:
        shard_of: returns a tenant's current shard; None if this process has no part in
            pushes, and so does not know the shards.
    """

    ring: HolderRing
    claims: ClaimSource
    shard_of: Callable[[ReplicaTable, str], ReplicaTable] | None

    async def affected(self, silent: Collection[str]) -> Affected | None:
        """Return whose queries fail for absent ingesters; None if nobody's do."""
        known, settings = self.ring.read_set(), self.ring.settings
        tracker = ReadTracker(known, settings.replication_factor, settings.zone_aware)
        for name in (each.instance_id for each in known.queried):
            if name in silent:
                tracker.fail(name, InstanceLost(name, "no response"))
            else:
                tracker.succeed(name)
        absent = tracker.absent(with_silent=True)
        if not absent or tracker.outcome is ReadOutcome.COMPLETE:
            return None
        return affected_by(tracker, await self.claims.claims_of(known, absent))

    async def ingesters_of(
        self, tenant: str, silent: Collection[str]
    ) -> list[TenantIngester]:
        """Return the ingesters that get a tenant's pushes, or may hold its entries."""
        known = self.ring.read_set()
        claims = await self.claims.claims_of(known, [*known.holders.values()])
        absent = {*silent, *(each.instance_id for each in known.missing)}
        shard = None
        if self.shard_of is not None:
            members = self.shard_of(self.ring.write_table(), tenant).instances
            shard = {each.instance_id for each in members}
        found = []
        for name, holder in sorted(known.holders.items()):
            own = claims.get(holder.tenure)
            claim = UNKNOWN if own is None else own.get(tenant)
            if claim is not None or name in (shard or ()):
                found.append(
                    TenantIngester(
                        name=name,
                        zone=holder.entry.zone,
                        is_absent=name in absent,
                        gets_pushes=None if shard is None else name in shard,
                        unflushed_from_ns=None if claim is None else str(claim),
                    )
                )
        return found
