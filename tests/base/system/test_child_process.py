"""A child process handles several calls at once, and all fail if it ends."""

import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from loki_py.base.system.child_process import ChildLost, ChildProcess

CHILD = """
from loki_py.base.system.child_process import call_back, serve
serve(lambda base: lambda number: call_back(number) or base + number)
"""


def open_files():
    return len([*Path("/proc/self/fd").iterdir()])


@pytest.fixture
def child_process(tmp_path, monkeypatch):
    (tmp_path / "adding_child.py").write_text(CHILD)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    child_process = ChildProcess("adding_child", 100, calls_max=3)
    yield child_process
    child_process.close()


def test_calls_run_at_once_and_each_gets_its_own_response(child_process):
    all_running = threading.Barrier(3)

    def call(number):
        return child_process.call(number, lambda _: all_running.wait(30))

    with ThreadPoolExecutor(6) as threads:
        assert [*threads.map(call, range(6))] == [*range(100, 106)]


def test_ended_process_fails_all_calls_and_leaves_no_link_open(child_process):
    files_before = open_files()
    all_running = threading.Barrier(2, action=child_process.stop)

    def call(number):
        with pytest.raises(ChildLost):
            child_process.call(number, lambda _: all_running.wait(30))

    with ThreadPoolExecutor(2) as threads:
        [*threads.map(call, range(2))]

    assert open_files() <= files_before
    assert child_process.call(1) == 101
