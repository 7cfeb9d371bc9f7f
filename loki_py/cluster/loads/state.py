"""What pushes need to know of the loads: shares of global rates, and shards.

`exchange` keeps both up to date. Pure.
"""

from collections import Counter
from collections.abc import Callable

from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.loads import board
from loki_py.cluster.protocols import RateShare
from loki_py.ring.shards import token_of_tenant

DEMAND_HALF_LIFE_S, ACCEPTED_HALF_LIFE_S = 1.5, 10.0
"""Shares follow demand quickly, but a single large push should not grow a shard."""

RATE_BYTES_MIN = 1
"""A tenant whose rate has fallen below this is forgotten."""


class RateMeter:
    """Exponential moving averages: bytes count half as much after `half_life_s`.

    Attributes:
        bytes: what each tenant has sent since the last `advance`; callers add to it.
    """

    def __init__(self, half_life_s: float, now_ns: int) -> None:
        self.half_life_s = half_life_s
        self.bytes: Counter[str] = Counter()
        self._rates: dict[str, float] = {}
        self._advanced_ns = now_ns

    def advance(self, now_ns: int) -> dict[str, float]:
        """Return the rates, including the bytes since the last call."""
        seconds = max(now_ns - self._advanced_ns, 1) / NS_PER_S
        old_share = 0.5 ** (seconds / self.half_life_s)
        rates = {
            tenant: rate * old_share
            for tenant, rate in self._rates.items()
            if rate >= RATE_BYTES_MIN
        }
        for tenant, size_bytes in self.bytes.items():
            new = (1 - old_share) * size_bytes / seconds
            rates[tenant] = rates.get(tenant, 0) + new
        self.bytes.clear()
        self._rates, self._advanced_ns = rates, now_ns
        return rates


class OwnLoad:
    """The pushes to this process, and its shares of global rates; a `RateShares`.

    Attributes:
        shares: by tenant; all others get an equal share.
    """

    def __init__(self, distributors_count: Callable[[], int], *, now_ns: int) -> None:
        self.demand = RateMeter(DEMAND_HALF_LIFE_S, now_ns)
        self.accepted = RateMeter(ACCEPTED_HALF_LIFE_S, now_ns)
        self.call_costs = RateMeter(ACCEPTED_HALF_LIFE_S, now_ns)
        self.shares: dict[str, RateShare] = {}
        self._distributors_count = distributors_count

    def note_accepted(self, tenant: str, size_bytes: int, streams_count: int) -> None:
        self.demand.bytes[tenant] += size_bytes
        self.accepted.bytes[tenant] += size_bytes
        if streams_count > 1:
            self.call_costs.bytes[tenant] += board.CALL_BYTES

    def note_refused(self, tenant: str, size_bytes: int) -> None:
        self.demand.bytes[tenant] += size_bytes

    def share_of(self, tenant: str) -> RateShare:
        return self.shares.get(tenant) or RateShare(self.equal_share())

    def equal_share(self) -> float:
        return 1 / max(self._distributors_count(), 1)


class AutomaticShards:
    """The sizes and positions of the tenants' shards; a `TenantShards`.

    Attributes:
        board: decides the sizes.
        tokens: where the shards of moved tenants begin; all others use the hash of
            their name.
    """

    def __init__(self, replication_factor: int) -> None:
        self.board = board.LoadBoard(replication_factor)
        self.tokens: dict[str, int] = {}

    def replica_sets_of(self, tenant: str) -> int:
        return self.board.replica_sets.get(tenant, 1)

    def token_of(self, tenant: str) -> int:
        token = self.tokens.get(tenant)
        return token_of_tenant(tenant) if token is None else token
