"""An asyncio event loop that runs on a fiber and waits in the simulator's scheduler."""

import asyncio
import itertools
import math
import sys
from collections.abc import Callable, Coroutine

from simulation.platform.scheduler import SCHEDULER, Process

from loki_py.base.runtime.tasks import _restarting

ITERATION_S = 2e-5
"""The virtual time that one loop iteration takes, so that a busy loop has to yield."""

RETRIEVAL_S = 2.0
"""How long a service may take to retrieve the exception of a failed named task.

Named tasks belong to services; an exception that nobody retrieves fails the run.
"""

SHORT_TASKS = ("compaction",)
"""Name prefixes of tasks that may fail unobserved, after their caller has gone."""


class Injected(MemoryError):
    """An unexpected exception that a step has caused."""


class _Breakable(Coroutine):
    """A task's coroutine; whatever it awaits can be made to raise `Injected`."""

    def __init__(self, work: Coroutine) -> None:
        self.work, self.failures = work, 0

    def send(self, value: object) -> object:
        if self.failures and self._may_fail():
            self.failures -= 1
            return self.work.throw(Injected())
        return self.work.send(value)

    def throw(self, *error: object) -> object:
        return self.work.throw(*error)

    def __await__(self):
        return self.work.__await__()

    def _may_fail(self) -> bool:
        """Whether the task waits in its work, not in the supervisor or for a lock."""
        names, inner = [], self.work
        while hasattr(inner := inner.cr_await, "cr_code"):
            names.append(inner.cr_code.co_name)
        return names not in ([], ["sleep"]) and "acquire" not in names


class Task(asyncio.Task):
    """A task hashed by its sequence number, so that task sets iterate repeatably."""

    def __init__(self, work: Coroutine, *, loop: Loop, **options: object) -> None:
        self._number = next(loop.task_numbers)
        super().__init__(work, loop=loop, **options)

    def __hash__(self) -> int:
        return self._number


class Loop(asyncio.BaseEventLoop):
    """An event loop that runs on its own fiber for as long as the process lives.

    Args:
        on_error: called with each exception that ends a task or a callback.
    """

    def __init__(self, process: Process, on_error: Callable[[BaseException], None]):
        super().__init__()
        self.process = process
        self.task_numbers = itertools.count()
        self.supervised: dict[Task, _Breakable] = {}
        self._on_error = on_error
        self._selector = self
        self._clock_resolution = 1e-6
        self._is_idle = False
        self._fiber = SCHEDULER.spawn(process, self._run)
        self.set_task_factory(self._new_task)
        self.set_exception_handler(self._report)

    def time(self) -> float:
        return SCHEDULER.now_s

    def activate(self) -> None:
        """Restore asyncio's thread-local state, since all fibers share one thread."""
        asyncio._set_running_loop(self)
        sys.set_asyncgen_hooks(
            self._asyncgen_firstiter_hook, self._asyncgen_finalizer_hook
        )

    def select(self, timeout_s: float | None) -> list:
        if timeout_s == 0:
            SCHEDULER.sleep(ITERATION_S)
        else:
            self._is_idle = True
            SCHEDULER.block(math.inf if timeout_s is None else self.time() + timeout_s)
            self._is_idle = False
        return []

    def _run(self) -> None:
        self._fiber.loop = self
        self.run_forever()

    def _write_to_self(self) -> None:
        if self._is_idle:
            self._is_idle = False
            SCHEDULER.wake(self._fiber)

    def _process_events(self, _events: list) -> None:
        pass

    def _new_task(self, _loop: Loop, work: Coroutine, **options: object) -> Task:
        if getattr(work, "cr_code", None) is _restarting.__code__:
            task = Task(breakable := _Breakable(work), loop=self, **options)
            self.supervised[task] = breakable
            task.add_done_callback(self.supervised.pop)
        else:
            task = Task(work, loop=self, **options)
        task.add_done_callback(self._check)
        return task

    def _check(self, task: Task) -> None:
        if task.cancelled() or task._exception is None:
            return
        self._on_error(task._exception)
        if not task.get_name().startswith(("Task-", *SHORT_TASKS)):
            self.call_later(RETRIEVAL_S, self._check_retrieved, task)

    def _check_retrieved(self, task: Task) -> None:
        if task._log_traceback:
            error = RuntimeError(f"the task {task.get_name()} has died")
            error.__cause__ = task._exception
            self._on_error(error)

    def _report(self, _loop: Loop, context: dict) -> None:
        if "exception" in context:
            self._on_error(context["exception"])
