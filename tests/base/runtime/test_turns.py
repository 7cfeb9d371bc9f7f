"""Jobs that share a turn compute one at a time, and wait together."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from fakes.memory_store import MemoryStore

from loki_py.base.runtime.turns import taking, waiting
from loki_py.storage.deferred import WaitedStore

JOBS = 4


def test_jobs_wait_together_and_compute_alone():
    turn, all_waiting = threading.Lock(), threading.Barrier(JOBS)

    def job(_):
        with taking(turn):
            with waiting():
                all_waiting.wait(timeout=30)
            return turn.locked()

    with ThreadPoolExecutor(JOBS) as threads:
        assert [*threads.map(job, range(JOBS))] == [True] * JOBS
    assert not turn.locked()


def test_error_while_waiting_frees_the_turn():
    turn = threading.Lock()

    with pytest.raises(OSError, match="away"), taking(turn), waiting(), waiting():
        raise OSError("away")

    assert not turn.locked()


def test_another_thread_cannot_give_up_the_turn():
    turn = threading.Lock()

    def wait():
        with waiting():
            return turn.locked()

    with taking(turn), ThreadPoolExecutor(1) as threads:
        assert threads.submit(wait).result()


def test_no_request_of_a_waited_store_holds_the_turn():
    turn, inner, was_held = threading.Lock(), MemoryStore(), {}

    class Watching:
        def __getattr__(self, name):
            was_held[name] = turn.locked()
            return getattr(inner, name)

    store = WaitedStore(Watching())
    with taking(turn):
        store.put("a/key", b"x")
        assert (store.get("a/key"), store.size("a/key")) == (b"x", 1)
        assert store.open_input("a/key").size() == 1
        assert [*store.list("a/")] == ["a/key"]
        store.delete("a/key")

    names = "put", "get", "size", "open_input", "list", "delete"
    assert was_held == dict.fromkeys(names, False)
