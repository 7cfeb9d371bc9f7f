"""The pauses of the event loop are measured, at a cost that follows the load."""

import asyncio
import time

import pytest
from prometheus_client import CollectorRegistry

from loki_py.base.runtime import loop_lag
from loki_py.base.runtime.loop_lag import LoopLag, tick_s_for


@pytest.mark.parametrize(
    ("loop_cores", "process_cores", "tick_s"),
    [(0.01, 1.0, None), (0.05, 0.1, 0.025), (0.05, 1.0, 0.005)],
)
def test_timer_fires_more_often_in_a_busy_process(loop_cores, process_cores, tick_s):
    found = tick_s_for(loop_cores=loop_cores, process_cores=process_cores)

    assert found == pytest.approx(tick_s)


async def test_pause_in_the_middle_of_a_period_is_noticed(monkeypatch):
    monkeypatch.setattr(loop_lag, "PERIOD_S", 0.2)
    registry = CollectorRegistry()
    lag = LoopLag(registry)
    lag._tick_s = 0.005
    asyncio.get_running_loop().call_later(0.02, time.sleep, 0.06)

    await lag._period()

    assert registry.get_sample_value("loki_py_event_loop_pause_seconds_sum") >= 0.05
