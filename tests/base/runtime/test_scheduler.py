"""Fair sharing of quotas, slots, threads and CPU among tenants, on a fake clock."""

import asyncio
import os
import threading
from contextvars import copy_context

import pytest

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.base.runtime.scheduler import (
    PAUSE_S_MAX,
    PRIORITY_S,
    USAGE_HALF_LIFE_S,
    BackgroundJob,
    FairQueue,
    FairSemaphore,
    FairThreadPool,
    Job,
    Quota,
    Scheduler,
)
from loki_py.errors import ClientGone, LimitExceeded, NotReady


def test_quota_always_leaves_something_for_the_next_tenant():
    quota = Quota(1_000)

    reserved = [sum(quota.take(tenant, 1) for _ in range(1_000)) for tenant in range(4)]

    assert reserved == [750, 187, 47, 12]


def test_tenant_with_a_single_request_may_take_all_free_quota():
    quota = Quota(100)

    assert quota.take("a", 40)
    assert not quota.take("a", 50)
    assert quota.take("a", 50, own=40)
    assert not quota.take("a", 11, own=90)


def test_released_quota_is_available_to_others():
    quota = Quota(10, each_max=4)

    assert [quota.take("a", 1) for _ in range(5)] == [True] * 4 + [False]
    quota.give("a", 4)
    assert quota.taken == 0
    assert quota.take("b", 4)


def test_a_queue_serves_tenants_round_robin():
    queue = FairQueue(Quota(99), outstanding_max=3)
    for tenant, item in [("a", 1), ("a", 2), ("a", 3), ("b", 4), ("c", 5)]:
        queue.push(tenant, item)
    queue.discard("c", 5)
    queue.discard("c", 5)

    taken = [queue.pop() for _ in range(5)]

    assert taken == [("a", 1), ("b", 4), ("a", 2), ("a", 3), None]


def test_a_queue_skips_a_tenant_that_has_used_its_quota():
    queue = FairQueue(Quota(9, each_max=1))
    for tenant, item in [("a", 1), ("a", 2), ("b", 3)]:
        queue.push(tenant, item)

    assert [queue.pop() for _ in range(3)] == [("a", 1), ("b", 3), None]
    queue.quota.give("a", 1)
    assert queue.pop() == ("a", 2)


async def test_semaphore_limits_running_and_waiting_requests_per_tenant():
    slots = FairSemaphore(16, each_max=2, outstanding_max=2)
    admitted, release = [], asyncio.Event()

    async def request(tenant):
        async with slots.slot(tenant):
            admitted.append(tenant)
            await release.wait()

    tasks = [asyncio.create_task(request(tenant)) for tenant in "aaaab"]
    await asyncio.sleep(0)

    assert admitted == ["a", "a", "b"]
    assert (slots.waiting_count, slots.running_count) == (2, 3)
    with pytest.raises(LimitExceeded, match="too many outstanding requests"):
        await request("a")
    tasks[2].cancel()
    release.set()
    await asyncio.gather(*tasks, return_exceptions=True)
    assert (slots.waiting_count, slots.running_count, len(admitted)) == (0, 0, 4)


def test_busy_tenant_does_not_block_other_tenants_in_the_thread_pool():
    pool, release = FairThreadPool(8, each_max=2, name="test"), threading.Event()
    busy = [pool.of("a").submit(release.wait) for _ in range(9)]

    assert pool.of("b").submit(lambda: "done").result(60) == "done"
    assert not any(future.done() for future in busy)
    release.set()
    pool.close()


def test_work_on_the_calling_thread_takes_the_place_of_a_pool_thread():
    pool, order, queued = FairThreadPool(8, each_max=1, name="test"), [], []

    def work():
        queued.append(pool.of("a").submit(order.append, "queued"))
        queued.append(pool.of("a", is_urgent=True).submit(order.append, "urgent"))
        assert not pool.run_if_free("a", pytest.fail)
        order.append("here")

    assert pool.run_if_free("a", work)
    assert [future.result(60) for future in queued] == [None, None]
    assert order == ["here", "urgent", "queued"]
    pool.close()


def test_job_that_waits_behind_long_work_gets_a_spare_thread():
    pool = FairThreadPool(2, each_max=1, name="test", spare_count=4)
    may_end = threading.Event()

    def long_work():
        while not may_end.wait(0.01):
            pool.admit_starved("a")

    with Job("a"):
        pool.of().submit(long_work)
        of_same_job = pool.of().submit(int)
    with Job("a"):
        of_other_job = [pool.of().submit(int) for _ in range(2)]

    try:
        assert [each.result(10) for each in of_other_job] == [0, 0]
        assert not of_same_job.done()
    finally:
        may_end.set()
        pool.close()


def test_closed_pool_refuses_work_as_not_ready():
    pool = FairThreadPool(8, each_max=2, name="test")
    pool.close()

    with pytest.raises(NotReady, match="stopping"):
        pool.of("a").submit(int)


def test_worker_started_by_another_worker_has_the_same_niceness():
    before = os.nice(0)
    pool = FairThreadPool(8, each_max=2, name="test", niceness=3)
    own = pool.of("t")

    both = own.submit(lambda: {os.nice(0), own.submit(os.nice, 0).result(60)}).result()
    pool.close()

    assert both == {min(before + 3, 19)}
    assert os.nice(0) == before


class FakeTime:
    """A scheduler whose pauses advance a fake clock.

    At the start, the tenant "busy" has used the most CPU.
    """

    def __init__(self):
        self.now_s = self.cpu_s = self.paused_s = 0.0
        self.scheduler = Scheduler(lambda: self.now_s, lambda: self.cpu_s)
        self.scheduler.changed.wait = self.wait
        self.work("busy", 0.02)

    def wait(self, seconds):
        self.now_s += seconds
        self.paused_s += seconds

    def work(self, tenant, seconds):
        self.cpu_s += seconds
        self.scheduler.charge(tenant)


@pytest.fixture
def fake():
    return FakeTime()


@pytest.mark.parametrize(
    ("young", "working", "paused_s"),
    [
        ("quiet", "busy", PAUSE_S_MAX),
        ("quiet", "quiet", 0),
        ("busy", "quiet", 0),
        ("busy", "busy", 0),
        ("", "busy", 0),
    ],
)
def test_work_pauses_only_for_a_tenant_that_has_used_less_cpu(
    fake, young, working, paused_s
):
    with Job(young, fake.scheduler):
        fake.scheduler.yield_to_lighter(working)

    assert fake.paused_s == paused_s


def test_pause_ends_when_the_prioritized_request_finishes(fake):
    with Job("quiet", fake.scheduler) as job:
        fake.scheduler.changed.wait = lambda _: (
            fake.wait(0.001),
            fake.scheduler.finish(job),
        )
        fake.scheduler.yield_to_lighter("busy")

    assert fake.paused_s == 0.001


def test_a_request_loses_its_priority_with_age(fake):
    with Job("quiet", fake.scheduler):
        for _ in range(20):
            fake.scheduler.yield_to_lighter("busy")

    assert fake.paused_s == pytest.approx(PRIORITY_S)


def test_work_does_not_pause_for_a_tenant_with_equal_usage(fake):
    fake.work("other", 0.02)

    with Job("other", fake.scheduler):
        fake.scheduler.yield_to_lighter("busy")

    assert fake.paused_s == 0


def test_usage_decays_over_time(fake):
    fake.now_s += 10 * USAGE_HALF_LIFE_S

    with Job("quiet", fake.scheduler):
        fake.scheduler.yield_to_lighter("busy")

    assert fake.paused_s == 0


async def test_the_event_loop_never_pauses(fake):
    with Job("quiet", fake.scheduler):
        fake.scheduler.yield_to_lighter("busy")

    assert fake.paused_s == 0


def test_work_is_cancelled_when_its_request_ends(fake):
    checkpoint()
    with Job("quiet", fake.scheduler):
        checkpoint()
        thread_context = copy_context()

    with pytest.raises(ClientGone):
        thread_context.run(checkpoint)
    checkpoint()


@pytest.mark.parametrize(
    ("is_urgent", "paused_s"), [(False, 10 + PRIORITY_S), (True, 0)]
)
def test_background_work_pauses_no_longer_than_it_works(fake, is_urgent, paused_s):
    """Simulates 10 s of work under a constant stream of requests."""
    background = BackgroundJob(lambda: is_urgent, fake.scheduler)

    for _ in range(1_001):
        with Job("busy", fake.scheduler):
            background.run(checkpoint)
        fake.now_s += 0.01

    assert fake.paused_s == pytest.approx(paused_s)


@pytest.mark.parametrize(
    ("is_urgent", "worked_s", "paused_s"),
    [(True, 0.001, 0.003), (True, 1, PAUSE_S_MAX), (False, 1, 0)],
)
def test_request_pauses_for_urgent_work_in_proportion_to_its_own(
    fake, is_urgent, worked_s, paused_s
):
    with Job("busy", fake.scheduler) as job:
        with fake.scheduler.preferring(lambda: is_urgent):
            fake.now_s += worked_s
            job.checkpoint()
            fake.scheduler.yield_to_lighter("busy")  # as before each part of a push
        fake.now_s += worked_s
        job.checkpoint()

    assert fake.paused_s == pytest.approx(paused_s)


def test_old_pool_ends_the_threads_of_a_burst_once_it_is_idle(monkeypatch):
    monkeypatch.setattr("loki_py.base.runtime.threads.THREADS_AGE_S_MAX", -1)
    pool, barrier = FairThreadPool(32, each_max=4, name="burst"), threading.Barrier(4)

    def meet():
        barrier.wait(30)
        return threading.current_thread()

    burst = [each.result() for each in [pool.of("t").submit(meet) for _ in range(4)]]
    for _ in range(3_000):
        assert pool.of("t").submit(abs, -1).result() == 1
        if not (burst := [each for each in burst if each.is_alive()]):
            break
        burst[0].join(0.01)

    assert not burst
    pool.close()
