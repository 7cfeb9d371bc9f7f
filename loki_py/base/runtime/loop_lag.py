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
        self._lag = Metrics(registry, "loki_py_").histogram(
            "event_loop_lag_seconds", "How late a timer of the event loop fired."
        )

    async def run(self) -> None:
        """Sample the lag periodically until cancelled."""
        clock = asyncio.get_running_loop().time
        clocks = clock, time.thread_time, time.process_time, idle_cpu_s
        while True:
            began, late_count = {each: each() for each in clocks}, 0
            for _ in range(WINDOW_SAMPLES):
                due_s = clock() + PERIOD_S
                await asyncio.sleep(PERIOD_S)
                self._lag.observe(lag_s := max(clock() - due_s, 0))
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
