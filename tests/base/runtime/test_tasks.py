"""`end_task` cancels and awaits a task, and re-raises the task's exception."""

import asyncio
import contextlib
import time
from types import SimpleNamespace

import pytest

from loki_py.base.runtime import tasks
from loki_py.base.runtime.tasks import (
    PUSH_ITERATIONS,
    STEP_ITEMS_MAX,
    STEP_S_MAX,
    STEP_S_MIN,
    Turnstile,
    end_task,
    for_each,
    stepwise,
)


async def test_task_has_finished_when_end_task_returns():
    ended = []

    async def work():
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            ended.append(True)

    task = asyncio.create_task(work())
    await asyncio.sleep(0)
    await end_task(task)

    assert ended
    assert task.cancelled()


async def test_end_task_accepts_none():
    tasks_before = asyncio.all_tasks()

    await end_task(None)

    assert asyncio.all_tasks() == tasks_before
    assert not asyncio.current_task().cancelling()


async def test_failure_of_the_task_is_raised():
    async def work():
        raise OSError("disk")

    task = asyncio.create_task(work())
    await asyncio.sleep(0)

    with pytest.raises(OSError, match="disk"):
        await end_task(task)


async def test_caller_of_end_task_can_be_cancelled():
    """Cancellation of the caller is not mistaken for cancellation of the task."""
    may_end = asyncio.Event()

    async def work():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        await may_end.wait()

    task = asyncio.create_task(work())
    await asyncio.sleep(0)
    waiting = asyncio.create_task(end_task(task))
    await asyncio.sleep(0)
    waiting.cancel()

    with pytest.raises(asyncio.CancelledError):
        await waiting
    may_end.set()
    await task


async def test_other_tasks_run_while_many_calls_start():
    events = []

    async def work(number):
        events.append(number)

    asyncio.get_running_loop().call_soon(
        asyncio.get_running_loop().call_soon, events.append, "push"
    )
    await for_each(work, range(1_000))

    assert events.index("push") <= STEP_ITEMS_MAX
    assert [each for each in events if each != "push"] == [*range(1_000)]


async def test_failure_for_one_item_is_raised_and_cancels_the_others():
    async def work(number):
        await asyncio.sleep(3_600 * number)
        raise KeyError(number)

    with pytest.raises(KeyError, match="0"):
        await for_each(work, range(100))


async def test_slow_steps_leave_the_event_loop_many_iterations():
    """A push needs several, and must not wait for a step in each."""
    events = []

    async def push():
        for _ in range(3):
            await asyncio.sleep(0)
        events.append("push")

    pushing = asyncio.create_task(push())
    async for step in stepwise(range(4), 1):
        events.append(step)
        time.sleep(STEP_S_MIN)  # noqa: ASYNC251  # the work of a step
    await pushing

    assert events.index("push") <= 2


@pytest.mark.parametrize(
    ("others_s", "step_s"), [(0, STEP_S_MIN), (0.005, 0.005), (0.1, STEP_S_MAX)]
)
async def test_step_lasts_as_long_as_the_pause_before_it(monkeypatch, others_s, step_s):
    """Otherwise a cut of many tenants would starve on a busy event loop."""
    item_s, clock = 2**-13, SimpleNamespace(now_s=0.0)
    steps_s = [0.0]

    async def sleep(seconds):
        clock.now_s += max(seconds, others_s)
        if seconds:
            steps_s.append(0.0)

    monkeypatch.setattr(tasks, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    monkeypatch.setattr(tasks, "asyncio", SimpleNamespace(sleep=sleep))
    async for _ in stepwise(range(1_000)):
        clock.now_s += item_s
        steps_s[-1] += item_s

    assert len(steps_s) > 10
    assert steps_s[1:-1] == pytest.approx([step_s] * (len(steps_s) - 2), abs=item_s)


async def test_turnstile_lets_a_push_pass_between_jobs(monkeypatch):
    monkeypatch.setattr(tasks, "TURNSTILE_S_MAX", 60)
    turnstile, events = Turnstile(), []

    async def job(number):
        await turnstile.enter()
        events.append(number)

    async def push():
        for _ in range(PUSH_ITERATIONS):
            await asyncio.sleep(0)
        events.append("push")

    await asyncio.gather(job(0), job(1), job(2), push())

    assert events == [0, "push", 1, 2]


async def test_job_that_is_cancelled_at_the_turnstile_blocks_no_other(monkeypatch):
    monkeypatch.setattr(tasks, "TURNSTILE_S_MAX", 60)
    turnstile = Turnstile()
    first, second, third = (asyncio.create_task(turnstile.enter()) for _ in range(3))
    await first
    second.cancel()

    await asyncio.wait_for(third, 5)

    assert second.cancelled()


async def test_turnstile_starts_all_jobs_once_their_time_is_over(monkeypatch):
    monkeypatch.setattr(tasks, "TURNSTILE_S_MAX", 0)
    turnstile = Turnstile()
    jobs = [asyncio.create_task(turnstile.enter()) for _ in range(100)]

    for _ in range(PUSH_ITERATIONS):
        await asyncio.sleep(0)

    assert [job.result() for job in jobs] == [None] * 100
