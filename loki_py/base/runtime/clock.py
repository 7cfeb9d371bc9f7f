"""The clock that is injected into services, and time-ordered ids."""

import os
import time
from dataclasses import dataclass
from typing import Protocol

from loki_py.base.encoding.ulid import ULID_RANDOM_BYTES, created_ns_of, ulid_of
from loki_py.base.time_units import NS_PER_MS


class Clock(Protocol):
    def now_ns(self) -> int:
        """Return unix nanoseconds; may jump when the machine's clock is set."""
        ...

    def monotonic_ns(self) -> int:
        """Return monotonic nanoseconds, for durations and rate limits."""
        ...


class SystemClock:
    def now_ns(self) -> int:
        return time.time_ns()

    def monotonic_ns(self) -> int:
        return time.monotonic_ns()


@dataclass(slots=True)
class ManualClock:
    """A clock that stands still until it is moved."""

    time_ns: int = 1_700_000_000_000_000_000

    def now_ns(self) -> int:
        return self.time_ns

    def monotonic_ns(self) -> int:
        return self.time_ns

    def advance(self, duration_ns: int) -> None:
        assert duration_ns >= 0
        self.time_ns += duration_ns


def new_ulid(now_ns: int, *, after: str = "") -> str:
    """Return a new ULID for the time `now_ns`.

    If `after` is an object key, the result sorts after the ULID in that key, even if
    the clock has jumped back.
    """
    if after:
        now_ns = max(now_ns, created_ns_of(after.rpartition("/")[2]) + NS_PER_MS)
    return ulid_of(now_ns, os.urandom(ULID_RANDOM_BYTES))
