"""Move the shards of small tenants away from the busiest ingester.

A hash spreads many equal tenants evenly, but not a few large ones among many small.
Giving these more replica sets would add calls to each push; moving them adds none.

A move starts new chunks, so it needs a clear gain, and a tenant moves rarely. Pure.
"""

import heapq
from collections.abc import Callable, Mapping
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from loki_py.base.time_units import MINUTE_NS, NS_PER_S
from loki_py.ring.desc import TOKEN_END
from loki_py.ring.lookup import ReplicaTable

BUSY_RATE_BYTES = 64 << 10
BUSY_RATIO = 1.2
"""An ingester is relieved if it gets more than this rate, and this much of the mean."""

ROUND_NS = 10 * NS_PER_S
"""The time between two rounds of moves."""

GAIN_OF_LOAD_MIN, GAIN_OF_RATE_MIN = 0.02, 0.25
"""All ingesters that a move affects must end up below the busiest's load: by this share
of that load, and by this share of the tenant's rate."""

REST_NS = 15 * MINUTE_NS
"""How long a tenant stays where it was moved."""

TENANTS_MAX, CANDIDATES_MAX, MOVES_MAX = 1_000, 8, 8
"""How many of the largest tenants a round counts, tries for each move, and moves."""

TOKENS_MAX = 256
"""Beyond this many moved tenants, the smallest returns to the token of its name."""

Rates = npt.NDArray[np.float64]


class _Move(NamedTuple):
    """A tenant's new token, and the highest load that it leaves or causes."""

    highest: float
    tenant: str
    token: int
    loads: Rates


class Balancer:
    """Chooses the tokens at which the shards of some tenants begin.

    Args:
        shard_of: returns a tenant's current shard in a ring.
        may_move: whether a tenant with one replica set may be moved.
        half_life_s: that of the moving averages that `rebalance` gets.
    """

    def __init__(
        self,
        shard_of: Callable[[ReplicaTable, str], ReplicaTable],
        may_move: Callable[[str], bool],
        half_life_s: float,
    ) -> None:
        self._moved_ns: dict[str, int] = {}
        self._shard_of, self._may_move = shard_of, may_move
        self._half_life_ns = half_life_s * NS_PER_S
        self._earlier: dict[str, int] = {}  # the averages of the last round
        self._round_ns: int | None = None

    def rebalance(
        self,
        ring: ReplicaTable,
        averages: Mapping[str, int],
        tokens: dict[str, int],
        *,
        now_ns: int,
    ) -> list[str]:
        """Move a few tenants if a round is due and that helps; return them.

        Args:
            tokens: see `AutomaticShards.tokens`; changed in place.
        """
        if self._round_ns is not None and now_ns - self._round_ns < ROUND_NS:
            return []
        rates = self._steady(averages, now_ns)
        if ring.is_one_replica_set or sum(rates.values()) <= BUSY_RATE_BYTES:
            return []
        self._moved_ns = {
            t: n for t, n in self._moved_ns.items() if now_ns < n + REST_NS
        }
        number_of = {each.instance_id: n for n, each in enumerate(ring.instances)}
        loads, movable = np.zeros(len(number_of)), {}
        for tenant in sorted(rates, key=rates.__getitem__, reverse=True):
            shard = self._shard_of(ring, tenant)
            owners = [number_of[each.instance_id] for each in shard.instances]
            loads[owners] += rates[tenant] * shard.replicas_count / len(owners)
            is_free = tenant not in self._moved_ns and self._may_move(tenant)
            if is_free and shard.is_one_replica_set:
                movable[tenant] = owners
        moved: list[str] = []
        while len(moved) < MOVES_MAX and (move := _best(ring, loads, movable, rates)):
            loads, tokens[move.tenant] = move.loads, move.token
            self._moved_ns[move.tenant] = now_ns
            del movable[move.tenant]
            moved.append(move.tenant)
        while len(tokens) > TOKENS_MAX:
            del tokens[min(tokens, key=lambda tenant: rates.get(tenant, 0))]
        return moved

    def _steady(self, averages: Mapping[str, int], now_ns: int) -> dict[str, int]:
        """Return the lower of each tenant's rates before the last round and since.

        A burst is in only one of the two, however long it stays in an average.
        """
        elapsed_ns = ROUND_NS if self._round_ns is None else now_ns - self._round_ns
        old_share = 0.5 ** (elapsed_ns / self._half_life_ns)
        earlier, self._round_ns = self._earlier, now_ns
        largest = heapq.nlargest(TENANTS_MAX, averages, key=averages.__getitem__)
        self._earlier = {tenant: averages[tenant] for tenant in largest}
        steady = {}
        for tenant, before in earlier.items():
            since = (averages.get(tenant, 0) - old_share * before) / (1 - old_share)
            steady[tenant] = max(min(int(since), before), 0)
        return steady


def _best(
    ring: ReplicaTable,
    loads: Rates,
    movable: Mapping[str, list[int]],
    rates: Mapping[str, int],
) -> _Move | None:
    """Return the move that relieves the busiest ingester most, if any is worth it."""
    busiest = int(loads.argmax())
    if loads[busiest] <= max(BUSY_RATE_BYTES, BUSY_RATIO * loads.mean()):
        return None
    moves = []
    for tenant in [t for t, own in movable.items() if busiest in own][:CANDIDATES_MAX]:
        after = loads.copy()
        after[movable[tenant]] -= rates[tenant]
        row = int(after[ring.replicas].max(axis=1).argmin())
        after[owners := ring.replicas[row]] += rates[tenant]
        highest = float(max(after[busiest], after[owners].max()))
        gain_min = GAIN_OF_LOAD_MIN * loads[busiest], GAIN_OF_RATE_MIN * rates[tenant]
        if loads[busiest] - highest >= max(gain_min):
            token = (int(ring.tokens[row]) - 1) % TOKEN_END  # a row's end is exclusive
            moves.append(_Move(highest, tenant, token, after))
    return min(moves, default=None)
