"""Measure the event loop's lag, which delays every request of the process."""

import asyncio

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.metrics import Metrics

PERIOD_S = 0.5


class LoopLag:
    def __init__(self, registry: CollectorRegistry) -> None:
        self._lag = Metrics(registry, "loki_py_").histogram(
            "event_loop_lag_seconds", "How late a timer of the event loop fired."
        )

    async def run(self) -> None:
        """Sample the lag periodically until cancelled."""
        clock = asyncio.get_running_loop().time
        while True:
            due_s = clock() + PERIOD_S
            await asyncio.sleep(PERIOD_S)
            self._lag.observe(max(clock() - due_s, 0))
