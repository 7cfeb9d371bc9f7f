"""Have other queriers evaluate shards of a metric query, and scan the rest here.

Only packs that need no tombstones and overlap nothing are delegated. If a querier
fails or lacks the memory, its shard is scanned here too.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import cast

from loki_py.base.runtime.clock import Clock
from loki_py.cluster.replicas.partials import decoded_partials, leaf_desc_of
from loki_py.cluster.replicas.remote_fragments import Peer
from loki_py.cluster.replicas.source import Suspects
from loki_py.errors import CorruptData, LimitExceeded, Unavailable
from loki_py.querier.exec.leaf_run import LeafRun
from loki_py.querier.plan.pack_fragments import PackFragment
from loki_py.querier.plan.planner import Plan
from loki_py.querier.plan.shards import shards_of
from loki_py.scan.spec import ReadStats
from loki_py.wire.messages import PLANS, PacksRequest


@dataclass(frozen=True, slots=True)
class QueryShards:
    """Divides the scan of a leaf among the queriers of a cluster.

    Attributes:
        own_id: the instance id of this querier.
        peers: returns the other available queriers; called on the event loop.
    """

    own_id: str
    peers: Callable[[], Sequence[Peer]]
    clock: Clock
    _suspects: Suspects = field(default_factory=Suspects)

    def scanner(self) -> Callable[[LeafRun, Plan], None]:
        """Return a function that scans a leaf together with the current peers.

        Must be called on the event loop.
        """
        suspects = self._suspects.at(self.clock.monotonic_ns())
        peers = {
            p.instance_id: p for p in self.peers() if p.instance_id not in suspects
        }
        loop = asyncio.get_running_loop()
        return lambda run, plan: self._scan(run, plan, peers, loop)

    def _scan(
        self,
        run: LeafRun,
        plan: Plan,
        peers: dict[str, Peer],
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        tenant, limits = run.context.tenant, run.context.limits
        assert limits is not None
        assert run.leaf.spec is not None
        every = {cast("PackFragment", task.fragment): task for task in plan.packs}
        is_large = sum(pack.line_bytes for pack in every) > limits.shard_bytes_max
        independent = [p for p, t in every.items() if is_large and plan.can_share(t)]
        shards = shards_of(
            independent,
            own_id=self.own_id,
            peer_ids=[*peers],
            tenant=tenant,
            limits=limits,
        )
        query, calls = leaf_desc_of(run.leaf.spec), {}
        for name, packs in shards.items():
            keys = sorted(pack.origin for pack in packs)
            request = PacksRequest(tenant, keys, query, plan.restrictions, PLANS)
            call = _fetch_shard(peers[name], request, run)
            calls[name] = asyncio.run_coroutine_threadsafe(call, loop)
        delegated = {pack for packs in shards.values() for pack in packs}
        try:
            own = [task for task in plan.packs if task.fragment not in delegated]
            run.scan([replace(plan, packs=own)])
            for name, packs in shards.items():
                stats = ReadStats(shards=1)
                try:
                    messages = run.context.result_of(calls[name])
                    partials = decoded_partials(messages, (), stats)
                except Unavailable, CorruptData, LimitExceeded:
                    # That querier is down, lacks the bucket or memory, or has other
                    # plans.
                    now_ns = self.clock.monotonic_ns()
                    loop.call_soon_threadsafe(self._suspects.add, name, now_ns)
                    own = [task for task in plan.packs if task.fragment in packs]
                    run.scan([replace(plan, flushes=(), recent=(), packs=own)])
                else:
                    task = f"remote querier {name} packs={len(packs)}"
                    run.count(stats)
                    run.add(task, partials)
                    del calls[name]
                    run.context.memory.set((id(run), name), 0)
        finally:
            for future in calls.values():
                future.cancel()


async def _fetch_shard(peer: Peer, request: PacksRequest, run: LeafRun) -> list[bytes]:
    """Return a shard's messages, with their memory reserved until they are added."""
    messages = await peer.fetch("MapPacks", request)
    run.context.memory.set((id(run), peer.instance_id), sum(map(len, messages)))
    return messages
