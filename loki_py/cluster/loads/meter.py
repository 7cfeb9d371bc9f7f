"""Measure the recent bytes per second of each tenant in one process. Pure."""

from collections import Counter

from loki_py.base.time_units import NS_PER_S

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
