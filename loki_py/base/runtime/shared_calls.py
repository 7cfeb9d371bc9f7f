"""Let concurrent callers share a call that begins after they have asked for it."""

import asyncio
from collections.abc import Awaitable, Callable

from loki_py.base.runtime.tasks import report_failure


class SharedCall[T]:
    """At most one call runs, and at most one waits for it. Used on one event loop.

    Args:
        name: the kind of task, under which an exception of `call` is reported.
    """

    def __init__(self, call: Callable[[], Awaitable[T]], name: str) -> None:
        self._call = call
        self._name = name
        self._running: asyncio.Task[T] | None = None
        self._waiting: asyncio.Task[T] | None = None

    def next(self) -> asyncio.Task[T]:
        """Return the next call. Others share it, so do not cancel it, or shield it."""
        if self._waiting is None:
            self._waiting = asyncio.create_task(self._run(), name=self._name)
            self._waiting.add_done_callback(self._report)
        return self._waiting

    async def close(self) -> None:
        """Cancel the calls, and wait until they have ended."""
        tasks = [task for task in (self._running, self._waiting) if task is not None]
        self._running = self._waiting = None
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _run(self) -> T:
        if self._running is not None and not self._running.done():
            await asyncio.wait([self._running])
        self._running, self._waiting = self._waiting, None
        return await self._call()

    def _report(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled() and (error := task.exception()):
            report_failure(self._name, error)
