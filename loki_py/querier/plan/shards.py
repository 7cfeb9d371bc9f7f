"""The planning step that divides a large metric query among queriers, by packs.

Rendezvous hashing assigns a pack to a querier, so a repeated query finds its results in
that querier's cache. Each querier's load is capped: with few packs, hashing alone would
leave some queriers idle while the query waits for an overloaded querier.
"""

from collections.abc import Sequence

import mmh3

from loki_py.config.limits import Limits
from loki_py.querier.plan.pack_fragments import PackFragment

SHARD_LOAD_MAX = 1.25
"""Largest shard size relative to the mean. A lower value moves more packs away from the
querier that has cached their results."""


def shards_of(
    packs: Sequence[PackFragment],
    *,
    own_id: str,
    peer_ids: Sequence[str],
    tenant: str,
    limits: Limits,
) -> dict[str, list[PackFragment]]:
    """Return the packs that other queriers evaluate, by querier."""
    size_bytes = sum(pack.line_bytes for pack in packs)
    if not 0 < limits.shard_bytes_max < size_bytes:
        return {}
    count = -(-size_bytes // limits.shard_bytes_max)
    count = min(count, limits.queriers_per_tenant_max or count)
    peers = sorted(peer_ids, key=lambda peer: _weight(peer, tenant))
    loads = dict.fromkeys([own_id, *peers[: count - 1]], 0)
    load_max = SHARD_LOAD_MAX * size_bytes / len(loads)
    shards: dict[str, list[PackFragment]] = {}
    for pack in sorted(packs, key=lambda pack: (-pack.line_bytes, pack.origin)):
        ranked = sorted(loads, key=lambda member: -_weight(member, pack.origin))
        with_room = (m for m in ranked if loads[m] + pack.line_bytes <= load_max)
        chosen = next(with_room, min(ranked, key=loads.__getitem__))
        loads[chosen] += pack.line_bytes
        shards.setdefault(chosen, []).append(pack)
    shards.pop(own_id, None)
    return shards


def _weight(instance_id: str, name: str) -> int:
    return mmh3.hash(f"{instance_id}/{name}".encode(), signed=False)
