"""An old `ThreadPool` replaces its threads, but only while it is idle and open."""

import threading

import pytest

from loki_py.base.runtime import threads
from loki_py.base.runtime.threads import ThreadPool


@pytest.fixture
def old_pool(monkeypatch):
    monkeypatch.setattr(threads, "THREADS_AGE_S_MAX", -1)
    with ThreadPool(1, "old") as pool:
        yield pool


def thread_of(pool):
    """Return the thread that does some work, once the pool is idle again."""
    may_end, has_ended = threading.Event(), threading.Event()
    future = pool.submit(lambda: may_end.wait(30) and threading.current_thread())
    future.add_done_callback(lambda _: has_ended.set())
    may_end.set()
    has_ended.wait(30)
    return future.result()


def test_young_pool_keeps_its_thread():
    with ThreadPool(1, "young") as pool:
        assert thread_of(pool) is thread_of(pool)


def test_old_pool_replaces_its_thread(old_pool):
    first, second = thread_of(old_pool), thread_of(old_pool)

    first.join(30)
    assert (first.is_alive(), second.is_alive()) == (False, True)


def test_busy_old_pool_keeps_its_limit_of_threads(old_pool):
    may_end = threading.Event()
    first = old_pool.submit(lambda: may_end.wait(30) and threading.current_thread())

    second = old_pool.submit(threading.current_thread)
    may_end.set()

    assert first.result() is second.result()


def test_closed_old_pool_refuses_work(old_pool):
    old_pool.shutdown()

    with pytest.raises(RuntimeError, match="shutdown"):
        old_pool.submit(bool)
