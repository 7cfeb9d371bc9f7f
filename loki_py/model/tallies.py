"""Sums for each tenant and each ten minutes, for as long as they fit. Pure."""

from dataclasses import dataclass, field
from operator import add

from loki_py.base.time_units import MINUTE_NS

INTERVAL_NS = 10 * MINUTE_NS

SUMS_MAX = 50_000
"""The most pairs of tenant and interval; beyond it, the oldest interval is dropped."""


@dataclass(slots=True)
class Tallies:
    """Adds up tuples of numbers, which all have the same length.

    Attributes:
        since_ns: nothing is known about the time before.
    """

    since_ns: int
    _intervals: dict[int, dict[str, tuple[int, ...]]] = field(default_factory=dict)
    _count: int = 0

    def add(self, tenant: str, amounts: tuple[int, ...], *, now_ns: int) -> None:
        sums = self._intervals.setdefault(now_ns // INTERVAL_NS, {})
        self._count += tenant not in sums
        _add_to(sums, tenant, amounts)
        if self._count > SUMS_MAX:
            oldest = min(self._intervals)
            self._count -= len(self._intervals.pop(oldest))
            self.since_ns = (oldest + 1) * INTERVAL_NS

    def totals(self, *, start_ns: int, end_ns: int) -> dict[str, tuple[int, ...]]:
        """Return the sums of the intervals that overlap [start_ns, end_ns)."""
        totals: dict[str, tuple[int, ...]] = {}
        for number, sums in self._intervals.items():
            if start_ns // INTERVAL_NS <= number and number * INTERVAL_NS < end_ns:
                for tenant, amounts in sums.items():
                    _add_to(totals, tenant, amounts)
        return totals


def _add_to(
    sums: dict[str, tuple[int, ...]], tenant: str, amounts: tuple[int, ...]
) -> None:
    known = sums.get(tenant)
    sums[tenant] = (
        amounts if known is None else tuple(map(add, known, amounts, strict=True))
    )
