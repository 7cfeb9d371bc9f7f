"""Small jobs run at once within a bound, beside one large job."""

import asyncio
import threading

from loki_py.base.runtime.lanes import SMALL_JOBS_MAX, SMALL_LINE_BYTES_MAX, Lanes


async def test_small_jobs_pass_waiting_large_ones_and_each_has_a_thread():
    lanes = Lanes("lanes-test")
    all_running, may_end = threading.Barrier(SMALL_JOBS_MAX + 2), threading.Event()

    def work():
        if not may_end.is_set():
            all_running.wait(30)
            may_end.wait(30)

    async def job(tenant, line_bytes):
        async with lanes.admitted(tenant, line_bytes):
            await lanes.call(work)

    large = [job("large", SMALL_LINE_BYTES_MAX + 1) for _ in range(3)]
    small = [job("small", SMALL_LINE_BYTES_MAX) for _ in range(2 * SMALL_JOBS_MAX)]
    jobs = asyncio.gather(*large, *small)
    await asyncio.to_thread(all_running.wait, 30)
    running = [*lanes.running]
    may_end.set()
    await jobs

    assert running == ["large", *["small"] * SMALL_JOBS_MAX]
    assert lanes.running == []
