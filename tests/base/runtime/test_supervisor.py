"""No background task fails unnoticed: it starts again, or the process exits."""

import asyncio

import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from loki_py.base.runtime import tasks
from loki_py.base.runtime.lifecycle import Lifecycle
from loki_py.base.runtime.supervisor import Supervisor
from loki_py.base.runtime.tasks import (
    FAILURES_MAX,
    Tasks,
    end_task,
    isolated,
    supervise,
    unrecoverable,
)


class Panic(BaseException):
    pass


class Process:
    def __init__(self):
        self.registry, self.signals = CollectorRegistry(), []
        self.lifecycle = Lifecycle({}, terminate=lambda: self.signals.append("TERM"))
        self.supervisor = Supervisor(self.registry, self.lifecycle.fail)

    def failures(self):
        [family] = self.registry.collect()
        counts = (each for each in family.samples if each.name.endswith("_total"))
        return {each.labels["task"]: each.value for each in counts}


@pytest.fixture
async def process(monkeypatch):
    monkeypatch.setattr(tasks, "RESTART_S_MAX", 0)
    process = Process()
    await process.supervisor.start()
    return process


def raising(errors):
    """Return a task function that raises the next error, until none is left."""

    async def run():
        if errors:
            raise errors.pop()

    return run


@pytest.mark.parametrize("kind", [MemoryError, Panic, asyncio.CancelledError])
async def test_failed_task_is_logged_counted_and_started_again(process, kind):
    with capture_logs() as events:
        await supervise(raising([kind(), kind()]), "cuts", is_essential=True)

    assert [(e["task"], type(e["exc_info"])) for e in events] == [("cuts", kind)] * 2
    assert process.failures() == {"cuts": 2}
    assert (process.signals, process.lifecycle.reason_not_ready()) == ([], None)


async def test_essential_task_that_keeps_failing_ends_the_process(process):
    await supervise(raising([KeyError("secret")] * 99), "cuts", is_essential=True)

    assert (process.failures(), process.signals) == ({"cuts": FAILURES_MAX}, ["TERM"])
    assert process.lifecycle.reason_not_ready() == (
        "Application is stopping: background task cuts failed with KeyError"
    )


async def test_rare_failures_of_an_essential_task_do_not_add_up(process, monkeypatch):
    monkeypatch.setattr(tasks, "STABLE_S", 0)

    await supervise(raising([KeyError()] * 9), "cuts", is_essential=True)

    assert (process.failures(), process.signals) == ({"cuts": 9}, [])


async def test_task_of_one_tenant_never_ends_the_process(process):
    await supervise(raising([KeyError()] * 9), "rules", is_essential=False)

    assert (process.failures(), process.signals) == ({"rules": 9}, [])


async def test_unrecoverable_failures_end_the_process_with_one_signal(process):
    async def run():
        with unrecoverable():
            raise MemoryError

    for name in ("cuts", "wal"):
        await supervise(run, name, is_essential=False)

    assert (process.failures(), process.signals) == ({"cuts": 1, "wal": 1}, ["TERM"])
    assert "cuts failed with MemoryError" in process.lifecycle.failure


async def test_cancelled_task_is_no_failure(process):
    task = supervise(asyncio.Event().wait, "cuts", is_essential=True)
    await asyncio.sleep(0)

    await end_task(task)

    assert (task.cancelled(), process.failures()) == (True, {})


async def test_failures_of_short_tasks_callbacks_and_single_items_are_counted(process):
    short = Tasks()
    short.start(raising([KeyError()])())
    asyncio.get_running_loop().call_soon({}.pop, "key")
    with isolated("flushes", tenant="a"):
        raise KeyError

    await asyncio.wait(short)

    assert process.failures() == {"raising.<locals>.run": 1, "other": 1, "flushes": 1}
