"""A thread pool for the life of a server, which does not keep a burst's threads."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from functools import partial
from typing import Any

from loki_py.base.system.linux import lower_thread_priority

THREADS_AGE_S_MAX = 300
"""After this time, a pool ends its threads when it is idle, and starts new ones.

Otherwise it would keep those of its busiest moment, each with a stack and with the free
memory that allocators hold for it.
"""


class ThreadPool(Executor):
    """Runs work on up to `count` threads; none is started before it is needed."""

    def __init__(self, count: int, name: str, niceness: int = 0) -> None:
        self._new_threads = partial(
            ThreadPoolExecutor, count, name, lower_thread_priority, (niceness,)
        )
        self._threads = self._new_threads()
        self._renewed_s = time.monotonic()
        self._unfinished: set[Future[Any]] = set()
        self._is_closed = False
        self._lock = threading.Lock()

    def submit[**P, T](
        self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> Future[T]:
        with self._lock:
            is_old = time.monotonic() - self._renewed_s > THREADS_AGE_S_MAX
            if is_old and not self._unfinished and not self._is_closed:
                self._renew()
            future = self._threads.submit(fn, *args, **kwargs)
            self._unfinished.add(future)
        future.add_done_callback(self._unfinished.discard)
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: FBT001, FBT002
        with self._lock:
            self._is_closed = True
        self._threads.shutdown(wait, cancel_futures=cancel_futures)

    def _renew(self) -> None:
        self._threads.shutdown(wait=False)
        self._threads = self._new_threads()
        self._renewed_s = time.monotonic()
