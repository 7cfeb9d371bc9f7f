"""The threads and the admission of queries, shared fairly among tenants.

Each tenant has three kinds of threads. Coordinators wait for the other two kinds and
for the object store, callers wait for other processes, and runners only compute. No
thread waits for its own kind, so a full pool cannot deadlock. Threads start when they
are needed.

Work for other processes uses the same runners, which therefore must never wait for the
query threads of another process. It has coordinators of its own, because those of our
queries may all be waiting for the process that needs one.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial

from loki_py.base.runtime.scheduler import (
    POOL_NICENESS,
    TENANTS_AT_ONCE,
    FairSemaphore,
    FairThreadPool,
    Job,
    LoopExecutor,
)
from loki_py.base.runtime.tasks import Turnstile
from loki_py.base.system.resources import usable_cores
from loki_py.querier.exec.division import Delegates
from loki_py.querier.exec.leaf_run import Threads

CALLS_MIN = 8
"""A tenant may make this many concurrent calls to ingesters, or one per runner if that
is more. The calls use the ingesters' CPU, so additional calls would only queue up."""

LEAVES_MIN = 8
"""A tenant may run this many leaves at once, or twice its limit of concurrent queries
if that is more."""

SPARE_RUNNERS = 16
"""For queries whose tenant's runners are all held by long tasks of other queries."""


class QueryExecutor:
    """Runs the queries of one process.

    Args:
        threads_count: runners of one tenant; 0 means one per core.
        concurrent_max: queries of one tenant that run at once; others are queued.
        outstanding_max: queries of one tenant that may be queued.
        slots: those of the main process, in a worker.
        delegates: see `Threads`.
    """

    def __init__(
        self,
        *,
        threads_count: int,
        concurrent_max: int,
        outstanding_max: int,
        slots: FairSemaphore | None = None,
        delegates: Delegates | None = None,
    ) -> None:
        self._delegates = delegates
        self._runners_count = threads_count or usable_cores()
        self._coordinators = _pool("leaf", max(LEAVES_MIN, 2 * concurrent_max))
        self._serving = _pool("served", LEAVES_MIN)
        self._callers = _pool("call", max(CALLS_MIN, self._runners_count))
        self._runners = _pool("querier", self._runners_count, SPARE_RUNNERS)
        self._turnstile = Turnstile()
        self.slots = slots or FairSemaphore(
            concurrent_max * TENANTS_AT_ONCE,
            each_max=concurrent_max,
            outstanding_max=outstanding_max,
        )

    @asynccontextmanager
    async def admitted(self, tenant: str) -> AsyncIterator[None]:
        """Wait until a query of the tenant may run, and hold its slot.

        Raises: LimitExceeded if too many queries of the tenant are queued.
        """
        async with self.slots.slot(tenant):
            await self._turnstile.enter()
            with Job(tenant):
                yield

    def threads_of(self, tenant: str) -> Threads:
        run_if_free = partial(self._runners.run_if_free, tenant)
        return Threads(
            self._callers.of(tenant),
            self._runners.of(tenant),
            self._runners_count,
            run_if_free,
            self._delegates,
            partial(self._runners.admit_starved, tenant),
        )

    async def coordinate[T](self, tenant: str, function: Callable[[], T]) -> T:
        """Call a function on a coordinator thread; it may wait for other threads."""
        return await asyncio.wrap_future(self._coordinators.of(tenant).submit(function))

    async def coordinate_served[T](self, tenant: str, function: Callable[[], T]) -> T:
        """Like `coordinate`, for another process; it may wait only for delegates."""
        return await asyncio.wrap_future(self._serving.of(tenant).submit(function))

    async def call[T](
        self, function: Callable[[], T], *, tenant: str = "", is_urgent: bool = False
    ) -> T:
        """Call a function on a runner of the tenant.

        The tenant defaults to that of the current job. An urgent call is the next that
        starts.
        """
        runners = self._runners.of(tenant, is_urgent=is_urgent)
        return await asyncio.wrap_future(runners.submit(function))

    def serve_loop(self) -> None:
        """Run a request's `asyncio.to_thread` calls on its tenant's runners."""
        asyncio.get_running_loop().set_default_executor(LoopExecutor(self._runners))

    def close(self) -> None:
        """Wait for running work; queries that need more threads then fail."""
        coordinators = self._coordinators, self._serving
        for pool in (*coordinators, self._callers, self._runners):
            pool.close()


def _pool(name: str, each_max: int, spare_count: int = 0) -> FairThreadPool:
    return FairThreadPool(
        each_max * TENANTS_AT_ONCE,
        each_max=each_max,
        name=name,
        niceness=POOL_NICENESS,
        spare_count=spare_count,
    )
