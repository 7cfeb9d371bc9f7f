"""Lanes: run the small jobs of many tenants at once, and large jobs one at a time.

A small job mostly waits for the object store. A large job needs a core and much memory,
and must not keep the small ones waiting. Both kinds start in order of arrival.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from functools import partial

from loki_py.base.runtime.scheduler import POOL_NICENESS
from loki_py.base.runtime.tasks import Turnstile
from loki_py.base.system.linux import lower_thread_priority

SMALL_JOBS_MAX = 16
"""How many small jobs run at once."""

SMALL_LINE_BYTES_MAX = 4 << 20
"""A job is small if it reads at most this many bytes of lines."""

JOBS_MAX = SMALL_JOBS_MAX + 1


class Lanes:
    """Admits jobs, and has a thread for each. Used on one event loop.

    Attributes:
        running: the tenants whose jobs are admitted.
    """

    def __init__(self, name: str) -> None:
        self.running: list[str] = []
        self._name = name
        self._small, self._large = asyncio.Semaphore(SMALL_JOBS_MAX), asyncio.Lock()
        # Starting a thread blocks the event loop, so jobs take turns for that.
        self._turnstile = Turnstile()
        self._threads: ThreadPoolExecutor | None = None

    @asynccontextmanager
    async def admitted(self, tenant: str, line_bytes: int = 0) -> AsyncIterator[None]:
        """Wait until a job of this size may run, and hold its place."""
        async with self._small if is_small(line_bytes) else self._large:
            self.running.append(tenant)
            try:
                await self._turnstile.enter()
                yield
            finally:
                self.running.remove(tenant)
                # Let the next job take over the threads, or else end them.
                asyncio.get_running_loop().call_soon(self._end_idle_threads)

    async def call[**P, T](
        self, work: Callable[P, T], *args: P.args, **options: P.kwargs
    ) -> T:
        """Do a blocking step of an admitted job."""
        if self._threads is None:
            self._threads = ThreadPoolExecutor(
                JOBS_MAX, self._name, lower_thread_priority, (POOL_NICENESS,)
            )
        step = partial(work, *args, **options)
        return await asyncio.get_running_loop().run_in_executor(self._threads, step)

    def _end_idle_threads(self) -> None:
        if self._threads is not None and not self.running:
            self._threads.shutdown(wait=False)
            self._threads = None


def is_small(line_bytes: int) -> bool:
    return line_bytes <= SMALL_LINE_BYTES_MAX
