"""The *shard* of a tenant: the part of the ring that gets its pushes.

A shard of size n has the first n instances clockwise from the tenant's token, taken
from all zones in turn. So a larger shard contains every smaller one, and an instance
that leaves is replaced by a single other. Within a shard, the instances' tokens assign
the streams, as they do in the whole ring.

Queries read all ingesters, so processes need not agree on shards. Pure.
"""

from collections import Counter

import mmh3
import numpy as np

from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.lru import Lru
from loki_py.model.group_batch import WHOLE_RING
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.lookup import ReplicaTable, build_table

CACHED_BYTES_MAX = 64 << 20
_TABLE_OVERHEAD_BYTES = 1 << 10


def token_of_tenant(tenant: str) -> int:
    """Return the token at which a tenant's shard begins, unless it was moved."""
    return mmh3.hash(tenant.encode(), signed=False)


class ShardCache:
    """Caches the tables of shards until the ring changes."""

    def __init__(self) -> None:
        self._ring: ReplicaTable | None = None
        self._shards = Lru[ReplicaTable](CACHES.scaled(CACHED_BYTES_MAX), name="shards")

    def shard_at(self, ring: ReplicaTable, token: int, size: int) -> ReplicaTable:
        """Return the table of a shard, which has at least one whole replica set."""
        if size == WHOLE_RING or size >= len(ring.instances):
            return ring
        if ring is not self._ring:
            self._ring = ring
            self._shards.clear()
        shard = self._shards.get((token, size))
        if shard is None:
            shard = _shard_at(ring, token, size)
            size_bytes = shard.tokens.nbytes + shard.replicas.nbytes
            self._shards.put((token, size), shard, size_bytes + _TABLE_OVERHEAD_BYTES)
        return shard


def _shard_at(ring: ReplicaTable, token: int, size: int) -> ReplicaTable:
    factor = ring.replication_factor
    zone_aware = ring.zone_aware
    if size > factor:
        members = _instances_from(ring, token)[:size]
        return build_table(members, replication_factor=factor, zone_aware=zone_aware)
    owners = ring.owners_of(token)
    replicas = np.arange(len(owners), dtype=np.int32)[None]
    return ReplicaTable(owners, np.zeros(1, np.uint32), replicas, factor, zone_aware)


def _instances_from(ring: ReplicaTable, token: int) -> list[InstanceDesc]:
    """Return all instances, in the order in which a shard at this token takes them."""
    first = np.searchsorted(ring.tokens, token, side="right")
    owners, steps = np.unique(np.roll(ring.replicas[:, 0], -first), return_index=True)
    clockwise = [ring.instances[n] for n in owners[steps.argsort()].tolist()]
    seen: Counter[str] = Counter()
    rank_in_zone = {}
    for instance in clockwise:
        seen[zone := instance.zone if ring.zone_aware else ""] += 1
        rank_in_zone[instance.instance_id] = seen[zone]
    return sorted(clockwise, key=lambda each: rank_in_zone[each.instance_id])
