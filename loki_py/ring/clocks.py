"""Compare the clocks of all processes, by their heartbeats. Pure."""

from collections.abc import Mapping
from statistics import median_low

from loki_py.base.time_units import MINUTE_NS

SKEW_NS_MAX = MINUTE_NS
"""A clock that differs more than this from the median is reported."""


class ClockOffsets:
    """Estimates how far each process's clock is ahead of ours."""

    def __init__(self) -> None:
        # By process: its last heartbeat, and the offsets of its last two new ones.
        self._seen: dict[str, tuple[int, tuple[int, ...]]] = {}

    def note(self, heartbeats: Mapping[str, int], *, now_ns: int) -> None:
        """Take the latest heartbeats. A first one may be old, so it gives no offset."""
        before, self._seen = self._seen, {}
        for process, heartbeat_ns in heartbeats.items():
            last_ns, offsets = before.get(process, (heartbeat_ns, ()))
            if heartbeat_ns != last_ns:
                offsets = *offsets[-1:], heartbeat_ns - now_ns
            self._seen[process] = heartbeat_ns, offsets

    def skews_ns(self) -> dict[str, int]:
        """Return by process how far a wrong clock is ahead of the median clock."""
        # A heartbeat that arrives late looks like a slow clock, so trust the smaller.
        offsets = {
            process: min(own, key=abs)
            for process, (_, own) in self._seen.items()
            if len(own) > 1
        }
        usual_ns = median_low(offsets.values() or [0])
        skews = {process: offset - usual_ns for process, offset in offsets.items()}
        return {process: ns for process, ns in skews.items() if abs(ns) > SKEW_NS_MAX}
