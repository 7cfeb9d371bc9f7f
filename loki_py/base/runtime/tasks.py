"""Background tasks: starting, restarting and ending them; backoff; long calls.

A task that nobody awaits is started by `supervise` or `Tasks`. Its failures go to the
event loop's exception handler, which in a server is the `supervisor.Supervisor`.
"""

import asyncio
import random
import re
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from typing import Any, ClassVar, NamedTuple

from loki_py.base.runtime.tracebacks import drop_tracebacks

BACKOFF_S_MIN = 0.1
BACKOFF_S_MAX = 2.0

FAILURES_MAX = 5
"""How many consecutive failures of an essential task end the process."""

STABLE_S = 300.0
"""Two failures of a task are consecutive unless it ran for this long between them."""

RESTART_S_MIN = 0.25
RESTART_S_MAX = 30.0

STEP_ITEMS_MAX = 64
"""Work for many items, such as tenants, lets the event loop run after this many."""

STEP_S_MIN, STEP_S_MAX = 0.002, 0.008
"""Such work also pauses after it has run for as long as its last pause, within these
bounds. So it gets up to half of a busy event loop."""

PUSH_ITERATIONS = 10
"""A push needs about this many iterations of the event loop."""

TURNSTILE_S_MAX = 0.1
"""A job waits at most this long for its start, or a busy loop would start too few."""

FAILURE_KEY = "task_failure"
"""The key of a `TaskFailure` in the context that an exception handler gets."""


class TaskFailure(NamedTuple):
    """An unexpected exception in a background task.

    Attributes:
        task: the kind of task; a metric label, so it names no tenant.
        is_fatal: whether the process must exit.
        fields: further fields for the log.
    """

    task: str
    error: BaseException
    is_fatal: bool
    fields: Mapping[str, object]


class _Unrecoverable(Exception):
    """Wraps an exception after which the task must not restart."""


def report_failure(
    task: str, error: BaseException, /, *, is_fatal: bool = False, **fields: object
) -> None:
    """Have an unexpected exception logged and counted. Call it on the event loop."""
    asyncio.get_running_loop().call_exception_handler(
        {
            "message": f"background task {task} failed",
            "exception": error,
            FAILURE_KEY: TaskFailure(task, error, is_fatal, fields),
        }
    )


@contextmanager
def isolated(task: str, **fields: object) -> Iterator[None]:
    """Report an exception in the block and continue, such as with the next tenant."""
    try:
        yield
    except Exception as error:  # noqa: BLE001  # reported
        report_failure(task, error, is_fatal=False, **fields)


@contextmanager
def unrecoverable() -> Iterator[None]:
    """Make an exception in this block of a supervised task end the process."""
    try:
        yield
    except Exception as error:
        raise _Unrecoverable from error


def supervise(
    run: Callable[[], Awaitable[object]], name: str, *, is_essential: bool
) -> asyncio.Task[None]:
    """Start a task that awaits `run()`, and does so again after each exception.

    Args:
        run: must be safe to call again, except after an `unrecoverable` block failed.
        is_essential: whether FAILURES_MAX consecutive failures end the process. Work
            for a single tenant is never essential, or its input could stop all others.
    """
    return asyncio.create_task(
        _restarting(run, name, is_essential=is_essential), name=name
    )


async def _restarting(
    run: Callable[[], Awaitable[object]], name: str, *, is_essential: bool
) -> None:
    task, clock, failures = asyncio.current_task(), asyncio.get_running_loop().time, 0
    assert task is not None
    while True:
        began_s = clock()
        try:
            await run()
        except GeneratorExit, KeyboardInterrupt, SystemExit:
            raise
        except _Unrecoverable as error:
            report_failure(name, error.__cause__ or error, is_fatal=True)
            return
        # A panic in a Rust library is no `Exception`, and neither is the CancelledError
        # that a cancelled future raises in a task that nobody has cancelled.
        except BaseException as error:
            if task.cancelling():
                raise
            failures = failures + 1 if clock() - began_s < STABLE_S else 1
            is_fatal = is_essential and failures >= FAILURES_MAX
            report_failure(name, error, is_fatal=is_fatal, failures=failures)
            if is_fatal:
                return
        else:
            return
        await asyncio.sleep(
            backoff_s(failures, min_s=RESTART_S_MIN, max_s=RESTART_S_MAX)
        )


def backoff_s(
    failures: int, *, min_s: float = BACKOFF_S_MIN, max_s: float = BACKOFF_S_MAX
) -> float:
    """Return how long to wait after this many consecutive failures.

    The pause doubles each time. Up to half of it is left out at random, so that
    processes do not all retry at once.
    """
    longest = min(min_s * 2.0 ** min(failures, 32), max_s)
    return random.uniform(longest / 2, longest)  # noqa: S311  # no secret


async def end_task(task: asyncio.Task[Any] | None) -> None:
    """Cancel a task, and wait until it has ended; do nothing for None.

    Raises: the task's exception, if it failed.
    """
    if task is None:
        return
    task.cancel()
    await asyncio.wait({task})
    if not task.cancelled():
        task.result()


def abandon_task(task: asyncio.Task[Any]) -> None:
    """Cancel a task that nobody will await, and free its frames when it has ended."""
    task.cancel()
    task.add_done_callback(_drop_cancellation)


def _drop_cancellation(task: asyncio.Task[Any]) -> None:
    if task.cancelled():
        try:
            task.result()
        except asyncio.CancelledError as error:
            drop_tracebacks(error)


def settle[T](future: asyncio.Future[T], outcome: T | BaseException) -> None:
    """Give a future its result or its exception, unless it was cancelled."""
    if future.cancelled():
        return
    if isinstance(outcome, BaseException):
        future.set_exception(outcome)
    else:
        future.set_result(outcome)


class Tasks(set[asyncio.Task[None]]):
    """Fire-and-forget tasks, whose failures are reported under their function's name.

    The set keeps them alive; the event loop holds only weak references.
    """

    def start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self.add(task)
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Task[None]) -> None:
        self.discard(task)
        if not task.cancelled() and (error := task.exception()):
            report_failure(getattr(task.get_coro(), "__qualname__", "task"), error)


class TaskService(ABC):
    """A service that runs `_run` in a supervised task from `start` to `stop`."""

    is_essential: ClassVar[bool] = True
    _task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        name = re.sub(r"\B(?=[A-Z])", "-", type(self).__name__).lower()
        self._task = supervise(self._run, name, is_essential=self.is_essential)

    async def stop(self) -> None:
        task, self._task = self._task, None
        await end_task(task)

    @abstractmethod
    async def _run(self) -> None: ...


async def in_own_thread[T](function: Callable[[], T], *, name: str) -> T:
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


async def all_of[T](calls: Sequence[Coroutine[Any, Any, T]]) -> list[T]:
    """Await all calls; the first that fails cancels the others."""
    if len(calls) == 1:
        return [await calls[0]]
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [*map(group.create_task, calls)]
    except BaseExceptionGroup as failures:
        raise failures.exceptions[0] from None
    return [task.result() for task in tasks]


async def stepwise[T](
    items: Iterable[T], step_items: int = STEP_ITEMS_MAX
) -> AsyncIterator[T]:
    """Yield the items, and let other tasks run after each `step_items` of them.

    A step that has used up its time is followed by a real pause. A push would otherwise
    wait for a step in each of its PUSH_ITERATIONS.
    """
    left_s, resumed_s = STEP_S_MIN, time.monotonic()
    for count, item in enumerate(items):
        paused_s = time.monotonic()
        left_s -= paused_s - resumed_s
        if count and left_s <= 0:
            await asyncio.sleep(STEP_S_MIN)
            left_s = min(max(time.monotonic() - paused_s, STEP_S_MIN), STEP_S_MAX)
        elif count and not count % step_items:
            await asyncio.sleep(0)
        resumed_s = time.monotonic()
        yield item


class Turnstile:
    """Lets jobs that arrive together start one after the other, in order.

    For example, the six panels of a dashboard each need 5 ms of the event loop. Without
    a turnstile, they take one iteration of 30 ms. With it, pushes are served between
    them. It waits for iterations and not for time, so an idle loop loses almost none.
    """

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def enter(self) -> None:
        """Return when the caller may start."""
        follows_another = self._lock.locked()
        with suppress(TimeoutError):
            async with asyncio.timeout(TURNSTILE_S_MAX), self._lock:
                for _ in range(PUSH_ITERATIONS if follows_another else 1):
                    await asyncio.sleep(0)


async def for_each[T](
    work: Callable[[T], Coroutine[Any, Any, None]], items: Iterable[T]
) -> None:
    """Like `all_of`, but start the calls stepwise, so that thousands hold up nobody."""
    try:
        async with asyncio.TaskGroup() as group:
            async for item in stepwise(items):
                group.create_task(work(item))
    except BaseExceptionGroup as failures:
        raise failures.exceptions[0] from None
