"""Background tasks: owning and ending them, backoff after failures, long calls."""

import asyncio
import random
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, TypeVar

T = TypeVar("T")

BACKOFF_S_MIN = 0.1
BACKOFF_S_MAX = 2.0


def backoff_s(
    failures: int, *, min_s: float = BACKOFF_S_MIN, max_s: float = BACKOFF_S_MAX
) -> float:
    """Return how long to wait after this many consecutive failures.

    The pause doubles each time. Up to half of it is left out at random, so that
    processes do not all retry at once.
    """
    longest = min(min_s * 2.0 ** min(failures, 32), max_s)
    return random.uniform(longest / 2, longest)  # noqa: S311  # no secret


async def end_task(task: "asyncio.Task[Any] | None") -> None:
    """Cancel a task, and wait until it has ended; do nothing for None.

    Raises: the task's exception, if it failed.
    """
    if task is None:
        return
    task.cancel()
    await asyncio.wait({task})
    if not task.cancelled():
        task.result()


def settle(future: "asyncio.Future[T]", outcome: T | BaseException) -> None:
    """Give a future its result or its exception, unless it was cancelled."""
    if future.cancelled():
        return
    if isinstance(outcome, BaseException):
        future.set_exception(outcome)
    else:
        future.set_result(outcome)


class Tasks(set[asyncio.Task[None]]):
    """Keeps fire-and-forget tasks alive; the event loop holds only weak references."""

    def start(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self.add(task)
        task.add_done_callback(self.discard)


class TaskService(ABC):
    """A service that runs `_run` in a task from `start` to `stop`."""

    _task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        self._task = asyncio.create_task(self._run(), name=type(self).__name__)

    async def stop(self) -> None:
        task, self._task = self._task, None
        await end_task(task)

    @abstractmethod
    async def _run(self) -> None: ...


async def in_own_thread(function: Callable[[], T], *, name: str) -> T:
    """Call a function that may block for long, on a daemon thread.

    If the caller is cancelled, the thread keeps running but does not delay the exit.
    """
    done: Future[T] = Future()
    done.set_running_or_notify_cancel()

    def run() -> None:
        try:
            done.set_result(function())
        except BaseException as error:  # noqa: BLE001  # raised where it is awaited
            done.set_exception(error)

    threading.Thread(target=run, name=name, daemon=True).start()
    return await asyncio.wrap_future(done)
