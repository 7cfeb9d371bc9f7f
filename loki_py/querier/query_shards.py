"""Share a large metric query among the queriers of a cluster, by packs.

A hash of its name assigns a pack to a querier, so a repeated query finds the results in
that querier's cache. Only whole packs are given away. The querier that got the query
reads those that are partly deleted, overlap others or were partly counted by tallies.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import mmh3

from loki_py.config.limits import Limits
from loki_py.errors import CorruptData
from loki_py.logql.question import LeafQuestion
from loki_py.model.checkpoints import checkpoint
from loki_py.model.components import InstanceLost
from loki_py.model.scan import ReadStats
from loki_py.model.units import ScanUnit
from loki_py.querier.executor import LeafOutcome
from loki_py.querier.leaf_run import Evaluator, ReadWatch
from loki_py.querier.pack_units import PackUnit
from loki_py.querier.result_cache import LeafResults
from loki_py.querier.served_leaves import ServedLeaves
from loki_py.querier.sources import Sources
from loki_py.replicas.outbox import Take, answers
from loki_py.replicas.partials import decoded_partials, question_asked, question_of
from loki_py.replicas.remote_units import Peer
from loki_py.replicas.source import Suspects
from loki_py.runtime.clock import Clock
from loki_py.runtime.scheduler import FairSemaphore
from loki_py.wire.messages import PacksAsked

PACKS_LOOKED_UP_MAX = 512
"""With up to this many units, packs whose results are cached here are not shared."""

SERVED_MAX = 8
"""Shards of other queriers' queries that are evaluated at once."""


@dataclass(frozen=True, slots=True)
class Shard:
    """Packs of a query that another querier evaluates."""

    tenant: str
    peer: Peer
    units: Sequence[PackUnit]
    failed: Callable[[str], None]

    async def partials(
        self, question: LeafQuestion, stats: ReadStats
    ) -> list[Any] | None:
        """Return the partial results; None if the querier gave none.

        Raises: RequestRejected.
        """
        packs = sorted({unit.origin for unit in self.units})
        asked = PacksAsked(self.tenant, packs, question_asked(question))
        try:
            fetched = await self.peer.fetch("MapPacks", asked)
            return await asyncio.to_thread(decoded_partials, fetched, (), stats)
        except (InstanceLost, CorruptData):
            self.failed(self.peer.instance_id)
            return None


@dataclass(frozen=True, slots=True)
class QueryShards:
    """Divides queries.

    Attributes:
        own_id: our name among the queriers.
        peers: returns the others that can be asked now.
    """

    own_id: str
    peers: Callable[[], Sequence[Peer]]
    clock: Clock
    _suspects: Suspects = field(default_factory=Suspects)

    def of(
        self,
        tenant: str,
        units: Sequence[ScanUnit],
        stored: Sequence[PackUnit],
        results: LeafResults | None,
        limits: Limits,
    ) -> tuple[Sequence[ScanUnit], Sequence[Shard]]:
        """Return what we read ourselves, and the shards of others.

        Args:
            units: what is to be read.
            stored: what was selected of packs, before anything was left out.
            results: cached results; their units need not be read.
        """
        each_max = limits.shard_bytes_max
        if not each_max:
            return units, []
        packs = _whole_packs(units, stored)
        size = _size_of(packs)
        # Nearly all queries are small, and the event loop waits for this.
        if size > each_max and results and len(units) <= PACKS_LOOKED_UP_MAX:
            packs = _whole_packs(results.missing(units), stored)
            size = _size_of(packs)
        if size <= each_max:
            return units, []
        count = -(-size // each_max)
        count = min(count, limits.queriers_per_tenant_max or count)
        members = self._members(tenant, count)
        shards: dict[str, list[PackUnit]] = {}
        for name, pack in packs.items():
            chosen = max(members, key=lambda member: _weight(member, name))
            shards.setdefault(chosen, []).extend(pack)
        shards.pop(self.own_id, None)
        given = {id(unit) for shard in shards.values() for unit in shard}
        return [unit for unit in units if id(unit) not in given], [
            Shard(tenant, members[name], shard, self._note_failure)
            for name, shard in shards.items()
        ]

    def _members(self, tenant: str, count: int) -> dict[str, Any]:
        """Return the queriers that share a query, by name; our own is among them."""
        suspects = self._suspects.at(self.clock.monotonic_ns())
        peers = [peer for peer in self.peers() if peer.instance_id not in suspects]
        peers.sort(key=lambda peer: _weight(peer.instance_id, tenant))
        chosen = peers[: count - 1]
        return {self.own_id: None, **{peer.instance_id: peer for peer in chosen}}

    def _note_failure(self, instance_id: str) -> None:
        self._suspects.add(instance_id, self.clock.monotonic_ns())


def _whole_packs(
    units: Sequence[ScanUnit], stored: Sequence[PackUnit]
) -> dict[str, list[PackUnit]]:
    """Return the packs of which everything selected is among the units."""
    ids = {id(unit) for unit in units}
    packs: dict[str, list[PackUnit]] = {}
    for unit in stored:
        packs.setdefault(unit.origin, []).append(unit)
    return {
        name: pack
        for name, pack in packs.items()
        if all(id(unit) in ids for unit in pack)
    }


def _size_of(packs: Mapping[str, Sequence[PackUnit]]) -> int:
    """Return the bytes of lines in packs."""
    return sum(unit.line_bytes_max for pack in packs.values() for unit in pack)


def _weight(instance_id: str, name: str) -> int:
    return mmh3.hash(f"{instance_id}/{name}".encode(), signed=False)


async def read_with_shards(
    read: Callable[[Sequence[ScanUnit]], Awaitable[LeafOutcome]],
    units: Sequence[ScanUnit],
    shards: Sequence[Shard],
    question: LeafQuestion,
    evaluator: Evaluator,
    watch: ReadWatch,
) -> LeafOutcome:
    """Read units while other queriers evaluate shards; read those that they do not.

    Args:
        read: reads units for the evaluator.
        evaluator: gets all partial results.
        watch: told what each shard cost.

    Raises: what `read` and `watch` raise, and RequestRejected.
    """
    if not shards:
        return await read(units)
    costs = [ReadStats(shards=1) for _ in shards]
    told = [
        asyncio.ensure_future(shard.partials(question, cost))
        for shard, cost in zip(shards, costs, strict=True)
    ]
    try:
        outcomes = [await read(units)]
        for shard, answer, cost in zip(shards, told, costs, strict=True):
            partials = await answer
            if partials is None:
                outcomes.append(await read(shard.units))
                continue
            watch.note(cost)
            await asyncio.to_thread(_add_all, evaluator, partials)
            outcomes.append(LeafOutcome(cost, ()))
    finally:
        for answer in told:
            answer.cancel()
    stats = ReadStats()
    for outcome in outcomes:
        stats.add(outcome.stats)
    warnings = (text for outcome in outcomes for text in outcome.warnings)
    return LeafOutcome(stats, tuple(dict.fromkeys(warnings)))


def _add_all(evaluator: Evaluator, partials: Sequence[Any]) -> None:
    for partial in partials:
        checkpoint()
        evaluator.add(partial)


class ShardCalls:
    """Evaluates packs for other queriers; a `grpc_server.Calls`."""

    def __init__(self, sources: Sources, leaves: ServedLeaves) -> None:
        self._sources = sources
        self._leaves = leaves
        self._turns = FairSemaphore(SERVED_MAX)

    def methods(self) -> Mapping[str, Any]:
        return {"MapPacks": self.map_packs}

    def close(self) -> None:
        self._leaves.close()

    def map_packs(self, asked: PacksAsked, _: memoryview) -> AsyncIterator[bytes]:
        """Send the partial results of some packs."""
        question = question_of(asked.question)

        async def evaluate(take: Take) -> ReadStats:
            scan, packs = question.planned().scan, frozenset(asked.packs)
            units = await self._sources.of_packs(asked.tenant, scan, packs)
            return await self._leaves.run(units, question, take)

        return answers(asked.tenant, self._turns, evaluate)
