"""Have other queriers evaluate shards of a metric query, and scan the rest here.

Only packs that need no tombstones and overlap nothing are delegated. If a querier
fails, its shard is scanned here too.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from loki_py.base.runtime.clock import Clock
from loki_py.cluster.replicas.partials import decoded_partials, leaf_desc_of
from loki_py.cluster.replicas.remote_fragments import Peer
from loki_py.cluster.replicas.source import Suspects
from loki_py.errors import CorruptData, Unavailable
from loki_py.querier.exec.leaf_run import LeafRun
from loki_py.querier.plan.planner import Planner
from loki_py.querier.plan.shards import shards_of
from loki_py.scan.spec import ReadStats
from loki_py.wire.messages import PacksRequest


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

    def scanner(self) -> Callable[[LeafRun, Planner], None]:
        """Return a function that scans a leaf together with the current peers.

        Must be called on the event loop.
        """
        suspects = self._suspects.at(self.clock.monotonic_ns())
        peers = {
            p.instance_id: p for p in self.peers() if p.instance_id not in suspects
        }
        loop = asyncio.get_running_loop()
        return lambda run, planner: self._scan(run, planner, peers, loop)

    def _scan(
        self,
        run: LeafRun,
        planner: Planner,
        peers: dict[str, Peer],
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        tenant, limits = run.context.tenant, run.context.limits
        assert limits is not None
        assert run.leaf.spec is not None
        is_large = (
            sum(pack.line_bytes for pack in planner.packs) > limits.shard_bytes_max
        )
        independent = list(
            filter(planner.is_independent, planner.packs if is_large else ())
        )
        shards = shards_of(
            independent,
            own_id=self.own_id,
            peer_ids=_able_of(peers, planner),
            tenant=tenant,
            limits=limits,
        )
        query, calls = leaf_desc_of(run.leaf.spec), {}
        for name, packs in shards.items():
            keys = sorted(pack.origin for pack in packs)
            request = PacksRequest(tenant, keys, query, planner.restrictions)
            call = peers[name].fetch("MapPacks", request)
            calls[name] = asyncio.run_coroutine_threadsafe(call, loop)
        delegated = {pack for packs in shards.values() for pack in packs}
        try:
            own = [pack for pack in planner.packs if pack not in delegated]
            run.scan([planner], planner.unopened(own))
            for name, packs in shards.items():
                stats = ReadStats(shards=1)
                try:
                    messages = run.context.result_of(calls[name])
                    partials = decoded_partials(messages, (), stats)
                except (Unavailable, CorruptData):
                    # That querier is unreachable, is stopping, or has no bucket.
                    now_ns = self.clock.monotonic_ns()
                    loop.call_soon_threadsafe(self._suspects.add, name, now_ns)
                    run.scan([], planner.unopened(run.leaf.sorted_packs(packs)))
                else:
                    run.add(
                        f"remote querier {name} packs={len(packs)}", partials, stats
                    )
        finally:
            for future in calls.values():
                future.cancel()


def _able_of(peers: dict[str, Peer], planner: Planner) -> list[str]:
    """Return the peers that would select the same streams as the planner."""
    is_restricted = bool(planner.restrictions)
    return [n for n, p in peers.items() if p.applies_restrictions or not is_restricted]
