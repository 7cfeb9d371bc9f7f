"""Tasks beside others: how long they pause after failures, how they end; long calls."""

import asyncio
import random
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, TypeVar

BACKOFF_S_MIN = 0.1
BACKOFF_S_MAX = 2.0


def backoff_s(
    failures: int, *, min_s: float = BACKOFF_S_MIN, max_s: float = BACKOFF_S_MAX
) -> float:
    """Return how long to wait after so many failures in a row.

    Twice as long each time, and between half and all of it, so that processes do not
    come back together.
    """
    longest = min(min_s * 2.0 ** min(failures, 32), max_s)
    return random.uniform(longest / 2, longest)  # noqa: S311  # no secret


async def end_task(task: "asyncio.Task[Any] | None") -> None:
    """Cancel a task, and wait until it has ended; None has ended already.

    Raises: what the task itself failed with.
    """
    if task is None:
        return
    task.cancel()
    await asyncio.wait({task})
    if not task.cancelled():
        task.result()


class Tasks(set[asyncio.Task[None]]):
    """Running tasks that nobody awaits; the loop itself refers to them only weakly."""

    def start(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self.add(task)
        task.add_done_callback(self.discard)


T = TypeVar("T")


async def in_own_thread(function: Callable[[], T], *, name: str) -> T:
    """Return what the function returns; it may block, for long.

    Who awaits it may be cancelled at any time. The thread then ends alone, and the
    process does not wait for it.
    """
    loop = asyncio.get_running_loop()
    done: asyncio.Future[T] = loop.create_future()

    def finish(result: T | None, failure: BaseException | None) -> None:
        if done.cancelled():
            return
        if failure is not None:
            done.set_exception(failure)
        else:
            done.set_result(result)  # type: ignore[arg-type]  # of a call that returned

    def run() -> None:
        result, failure = None, None
        try:
            result = function()
        except BaseException as error:  # noqa: BLE001  # raised where it is awaited
            failure = error
        with suppress(RuntimeError):  # the loop is closed: nobody waits any more
            loop.call_soon_threadsafe(finish, result, failure)

    threading.Thread(target=run, name=name, daemon=True).start()
    return await done
