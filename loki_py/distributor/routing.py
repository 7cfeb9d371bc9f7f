"""Choose the ingesters for each stream of a group, within its tenant's shard."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.generations import GenerationCache
from loki_py.cluster.protocols import TenantShards
from loki_py.config.limits import Overrides
from loki_py.distributor.busy_streams import BusyStreams
from loki_py.distributor.stream_sets import StreamSet, set_of_mask, set_of_range
from loki_py.model.group_batch import WHOLE_RING, GroupBatch, PushKind
from loki_py.model.labels import LabelSet, token_of
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.lookup import ReplicaTable, Tokens
from loki_py.ring.shards import ShardCache

TOKENS_MAX = 100_000
"""How many streams fill one of the two dictionaries of the ring token cache."""
TOKENS_BYTES_MAX = 128 << 20
_TOKEN_BYTES = 150
"""The memory of a cached token, without the text of its labels."""


class Routes(NamedTuple):
    """A group with its shard sizes, and by instance id the streams that each gets."""

    group: GroupBatch
    streams: Mapping[str, StreamSet]
    instances: Mapping[str, InstanceDesc]


class Router:
    """Caches shards and the tokens of streams. Not thread-safe.

    Args:
        loads: decides the sizes and the positions of automatic shards.
    """

    def __init__(
        self, overrides: Overrides, loads: TenantShards, monotonic_ns: Callable[[], int]
    ) -> None:
        self._shards = ShardCache()
        self._overrides = overrides
        self._loads = loads
        self._busy = BusyStreams(overrides, monotonic_ns)
        self._tokens = GenerationCache[tuple[str, str], int](
            TOKENS_MAX,
            size_bytes_max=CACHES.scaled(TOKENS_BYTES_MAX),
            bytes_of=lambda key, _: _TOKEN_BYTES + len(key[1]),
        )
        CACHES.add("label_sets", self._tokens)
        self._ring: ReplicaTable | None = None
        self._instances: Mapping[str, InstanceDesc] = {}

    def shard_of(
        self, ring: ReplicaTable, tenant: str, size: int | None = None
    ) -> ReplicaTable:
        """Return a tenant's shard; by default of the size that its live pushes use."""
        if size is None:
            size = self._size_of(tenant, PushKind.LIVE, ring.replication_factor)
        return self._shards.shard_at(ring, self._loads.token_of(tenant), size)

    def _use(self, ring: ReplicaTable) -> None:
        if ring is not self._ring:
            self._ring = ring
            self._instances = {each.instance_id: each for each in ring.instances}

    def route(self, group: GroupBatch, ring: ReplicaTable) -> Routes:
        self._use(ring)
        if ring.is_one_replica_set:
            everything = set_of_range(0, len(group.rows.streams))
            return Routes(
                group, dict.fromkeys(self._instances, everything), self._instances
            )
        factor = ring.replication_factor
        sizes = [self._size_of(tenant, group.kind, factor) for tenant in group.tenants]
        streams: dict[str, StreamSet] = {}
        for part, tenant in enumerate(group.tenants):
            shard = self.shard_of(ring, tenant, sizes[part])
            for instance, own in self._owners_in(shard, group, part):
                name = instance.instance_id
                streams[name] = streams.get(name, 0) | own
        return Routes(group.with_shard_sizes(sizes), streams, self._instances)

    def _size_of(self, tenant: str, kind: PushKind, factor: int) -> int:
        limits = self._overrides.limits_of(tenant)
        if limits.shard_size != "auto":
            return limits.shard_size
        # With a limit per ingester, a smaller shard would allow fewer streams.
        local_max = limits.streams_local_max
        global_max = limits.streams_global_max
        if kind is PushKind.BACKFILL or (local_max and not 0 < global_max <= local_max):
            return WHOLE_RING
        return factor * self._loads.replica_sets_of(tenant)

    def _owners_in(
        self, shard: ReplicaTable, group: GroupBatch, part: int
    ) -> list[tuple[InstanceDesc, StreamSet]]:
        """Return the instances that get streams of one part, with these streams."""
        start, end = group.stream_edges[part : part + 2]
        if shard.is_one_replica_set:
            own = set_of_range(start, end)
            return [(instance, own) for instance in shard.instances]
        tokens = self.tokens_of(group.tenants[part], group.rows.streams[start:end])
        if group.kind is PushKind.LIVE:
            tokens = self._busy.tokens_of(group, part, tokens)
        owns = np.zeros((len(shard.instances), len(tokens)), np.bool_)
        owns[shard.replicas_of(tokens).T, np.arange(len(tokens))] = True
        return [
            (shard.instances[n], set_of_mask(owns[n]) << start)
            for n in np.flatnonzero(owns.any(axis=1)).tolist()
        ]

    def tokens_of(self, tenant: str, streams: Sequence[LabelSet]) -> Tokens:
        """Return the token (uint32) of each of `streams`."""
        cache = self._tokens
        keys = [(tenant, labels.text) for labels in streams]
        found = cache.find_young(keys)
        if None in found:
            cache.rotate_if_due()
            for at, key in enumerate(keys):
                if found[at] is not None:
                    continue
                if (token := cache.find(key)) is None:
                    token = token_of(tenant, streams[at])
                    cache.put(key, token)
                found[at] = token
        return np.array(found, np.uint32)
