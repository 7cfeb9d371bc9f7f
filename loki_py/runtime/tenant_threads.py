"""Threads that tenants share: each has its own few, and nobody waits for another's.

The system divides the cores among threads at work, and work that is done in pieces
rests for others (`runtime/turns.py`).
"""

import os
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from dataclasses import dataclass
from typing import Any, ParamSpec, TypeVar

from loki_py.model.pieces import asks
from loki_py.model.tenant_shares import FairQueue, Shares
from loki_py.runtime.turns import TURNS

P = ParamSpec("P")
T = TypeVar("T")

TENANTS_AT_ONCE = 8
"""Tenants that have all that each may have at once; more share what is left."""

WORKER_NICENESS = 5
"""If all cores are busy, the event loop and the WAL come before queries and flushes."""


def _lower_priority(niceness: int) -> None:
    """Make this thread nicer than the process; Linux has a value for each thread."""
    with suppress(OSError):  # it was started by a thread that is nicer still
        own = os.getpriority(os.PRIO_PROCESS, os.getpid()) + niceness
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), own)


class TenantThreads:
    """A pool of which each tenant uses a part; work of one tenant is done in order.

    Args:
        count: threads of the pool; none is started before it is needed.
        each_max: what one tenant uses of them at most.
    """

    def __init__(
        self, count: int, *, each_max: int, name: str, niceness: int = 0
    ) -> None:
        self._pool = ThreadPoolExecutor(count, name, _lower_priority, (niceness,))
        self._lock = threading.Lock()
        shares = Shares(count, each_max=each_max)
        self._queue: FairQueue[Callable[[], None]] = FairQueue(shares)

    def of(self, tenant: str) -> Executor:
        return _ThreadsOfOne(self, tenant)

    def start(self, tenant: str, work: Callable[[], None]) -> None:
        """Have the work done, after what of the tenant waits already."""
        with self._lock:
            self._queue.push(tenant, work)
            taken = self._queue.pop()
        if taken is not None:
            self._pool.submit(self._run, *taken)

    def close(self) -> None:
        """Wait for the work that has begun."""
        self._pool.shutdown(wait=True)

    def _run(self, tenant: str, work: Callable[[], None]) -> None:
        taken: tuple[str, Callable[[], None]] | None = (tenant, work)
        while taken is not None:
            tenant, work = taken
            TURNS.rest(tenant)
            work()
            TURNS.count(tenant)
            with self._lock:
                self._queue.done(tenant)
                taken = self._queue.pop()


@dataclass(frozen=True, slots=True)
class _ThreadsOfOne(Executor):
    threads: TenantThreads
    tenant: str

    def submit(
        self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> "Future[T]":
        """Have the function called; see `Executor`."""
        future: Future[Any] = Future()
        context = copy_context()

        def work() -> None:
            if not future.set_running_or_notify_cancel():
                return
            try:
                result = context.run(fn, *args, **kwargs)
            except BaseException as error:  # noqa: BLE001  the waiter gets it
                future.set_exception(error)
            else:
                future.set_result(result)

        self.threads.start(self.tenant, work)
        return future


class AskersThreads(ThreadPoolExecutor):
    """The event loop's own threads; what is for a request runs on its tenant's."""

    def __init__(self, threads: TenantThreads) -> None:
        super().__init__(None, "loop", _lower_priority, (WORKER_NICENESS,))
        self._tenants = threads

    def submit(
        self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> "Future[T]":
        """Have the function called; see `Executor`."""
        asker = asks.get()
        if asker is None or not asker.tenant:
            return super().submit(fn, *args, **kwargs)
        return self._tenants.of(asker.tenant).submit(fn, *args, **kwargs)
