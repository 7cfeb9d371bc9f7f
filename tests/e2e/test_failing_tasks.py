"""A real process recovers from an exception in a task, or exits; no line is lost."""

import contextlib
import time

import pytest
from fakes.waiting import until
from harness import Api, Server

FAIL_ONCE = """
import importlib
kind = getattr(importlib.import_module("loki_py.ingester.{0}"), "{1}")
original = kind.{2}
def fail(*_):
    kind.{2} = original
    raise MemoryError
kind.{2} = fail
"""


@contextlib.contextmanager
def failing_once(method, folder):
    """Yield a server in which the first call of a method runs out of memory."""
    (folder / "sitecustomize.py").write_text(FAIL_ONCE.format(*method.rsplit(".", 2)))
    with Server({"ingester.head_max_age": "1s"}, directory=folder) as server:
        server.prefix = "env", f"PYTHONPATH={folder}"
        server.start()
        server.prefix = ()
        yield server


def test_cut_that_runs_out_of_memory_is_logged_counted_and_repeated(tmp_path):
    with (
        failing_once("blocks.cutter.Cutter._write", tmp_path) as server,
        Api(server.port) as api,
    ):
        assert api.push([({"app": "a"}, [(time.time_ns(), "line")])]).status == 204

        api.flush()

        assert api.metric("loki_py_task_failures_total") == 1
        assert api.get("/ready").status == 200
        assert "task=ingester-cutter exiting=false" in server.log.read_text()


@pytest.mark.parametrize(
    "method", ["blocks.cutter.Cutter._completion", "wal.log.Log._sync_or_close"]
)
def test_failure_that_leaves_the_state_unknown_exits_with_status_1(tmp_path, method):
    entry = time.time_ns(), "line"
    with failing_once(method, tmp_path) as server:
        with Api(server.port) as api:
            assert api.push([({"app": "a"}, [entry])]).status == 204

        assert until(server.process.poll) == 1
        assert "exiting=true" in server.log.read_text()
        server.kill()
        server.start()
        with Api(server.port) as api:
            found = api.lines('{app="a"}', start_ns=entry[0], end_ns=entry[0] + 1)
        assert found == [entry]
