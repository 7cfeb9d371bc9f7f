"""Measure the event loop's lag, which delays every request of the process."""

import asyncio
import time
from typing import NamedTuple

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.metrics import Metrics
from loki_py.base.system.resources import idle_cpu_s, usable_cores

PERIOD_S = 0.5
WINDOW_SAMPLES = 20

LATE_S = 0.002
"""A timer that is later than this has waited for other work, or for the GIL."""

SERVING_RATIO = 0.02
"""While the loop uses this share of a core, a frequent timer finds its pauses."""

TICK_S_MIN = 0.005
TICK_CPU_S = 0.0025
"""That timer fires once for this much CPU time of the process, but not more often than
every TICK_S_MIN. Each wakeup takes about 0.1 ms, so a fixed rate would add a quarter to
the CPU of a quiet process. A pause may appear shorter by one tick."""

PAUSES_MS = 2, 5, 10, 15, 20, 30, 50, 75, 100, 150, 250, 500, 1000

_CLOCK_S = 0.001  # the resolution of uvloop's timers

BUSY_RATIO = 0.7
FREE_CORES_MIN = 0.5


class Load(NamedTuple):
    """The use of the CPU during one window of samples.

    Attributes:
        late_ratio: the share of timers that were late.
        loop_cores, process_cores: used by the loop's thread, and by all threads.
        free_cores: idle, and within the quota of the process.
    """

    late_ratio: float = 0
    loop_cores: float = 0
    process_cores: float = 0
    free_cores: float = 0

    @property
    def is_bound_by_loop(self) -> bool:
        """Whether the loop is saturated, and further processes would find cores."""
        busy = max(self.loop_cores, min(self.late_ratio, self.process_cores))
        return busy >= BUSY_RATIO and self.free_cores >= FREE_CORES_MIN


class LoopLag:
    """`load` is that of the last window."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.load = Load()
        metrics = Metrics(registry, "loki_py_")
        self._lag = metrics.histogram(
            "event_loop_lag_seconds", "How late a timer of the event loop fired."
        )
        self._pause = metrics.histogram(
            "event_loop_pause_seconds",
            "The longest pause of the event loop in each half second with requests.",
            buckets=[ms / 1e3 for ms in PAUSES_MS],
        )
        self._tick_s: float | None = None  # None while the loop serves no requests

    async def run(self) -> None:
        """Sample the lag periodically until cancelled."""
        clock = asyncio.get_running_loop().time
        clocks = clock, time.thread_time, time.process_time, idle_cpu_s
        while True:
            began, late_count = {each: each() for each in clocks}, 0
            for _ in range(WINDOW_SAMPLES):
                self._lag.observe(lag_s := await self._period())
                late_count += lag_s > LATE_S
            seconds, loop_s, process_s, idle_s = (
                each() - began[each] for each in clocks
            )
            self.load = Load(
                late_count / WINDOW_SAMPLES,
                loop_s / seconds,
                process_s / seconds,
                min(idle_s / seconds, usable_cores() - process_s / seconds),
            )

    async def _period(self) -> float:
        """Wait for PERIOD_S and note the longest pause; return how late that ends."""
        clock = asyncio.get_running_loop().time
        end_s = clock() + PERIOD_S
        loop_s, process_s = time.thread_time(), time.process_time()
        if self._tick_s is None:
            await asyncio.sleep(PERIOD_S)
        else:
            longest_s = 0.0
            while (left_s := end_s - clock()) >= _CLOCK_S:
                due_s = clock() + min(self._tick_s, left_s)
                await asyncio.sleep(min(self._tick_s, left_s))
                longest_s = max(longest_s, clock() - due_s)
            self._pause.observe(longest_s)
        self._tick_s = tick_s_for(
            loop_cores=(time.thread_time() - loop_s) / PERIOD_S,
            process_cores=(time.process_time() - process_s) / PERIOD_S,
        )
        return max(clock() - end_s, 0)


def tick_s_for(*, loop_cores: float, process_cores: float) -> float | None:
    """Return the interval of the timer that finds pauses; None if it is not needed."""
    if loop_cores <= SERVING_RATIO:
        return None
    return max(TICK_CPU_S / process_cores, TICK_S_MIN)
