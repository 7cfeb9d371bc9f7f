"""Replacements for `threading` and `concurrent.futures`, built on fibers."""

import _thread
from collections import deque
from concurrent.futures import Executor, Future

from simulation.platform.scheduler import SCHEDULER, Signal

PREEMPTION_SHARE = 0.05


def get_ident() -> int:
    fiber = SCHEDULER.current
    return _thread.get_ident() if fiber is None else fiber.ident


class _Block:
    """`with` support for locks; entering the block may preempt the thread.

    A thread that already holds a lock is never preempted here. If it were killed at
    that point, it would never release a lock that all simulated processes may share.
    """

    def __enter__(self) -> bool:
        if (fiber := SCHEDULER.current) is not None:
            is_free = fiber.process.disk and not (fiber.loop or fiber.locks_count)
            if is_free and SCHEDULER.rng.random() < PREEMPTION_SHARE:
                SCHEDULER.sleep(SCHEDULER.jitter_s)
            fiber.locks_count += 1
        return self.acquire()

    def __exit__(self, *_: object) -> None:
        self.release()
        if SCHEDULER.current is not None:
            SCHEDULER.current.locks_count -= 1


class Lock(_Block):
    def __init__(self) -> None:
        self._is_held = False
        self._released: Signal | None = None

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:  # noqa: FBT001, FBT002
        if self._is_held:
            self._released = self._released or Signal()
            timeout_s = (None if timeout < 0 else timeout) if blocking else 0
            if not self._released.wait_for(lambda: not self._is_held, timeout_s):
                return False
        self._is_held = True
        return True

    def release(self) -> None:
        self._is_held = False
        if self._released is not None:
            self._released.notify()

    def locked(self) -> bool:
        return self._is_held


class RLock(_Block):
    """A reentrant lock, with the private methods that `threading.Condition` needs."""

    def __init__(self) -> None:
        self._lock, self._owner, self._count = Lock(), 0, 0

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:  # noqa: FBT001, FBT002
        if not self._is_owned():
            if not self._lock.acquire(blocking, timeout):
                return False
            self._owner = get_ident()
        self._count += 1
        return True

    def release(self) -> None:
        self._count -= 1
        if self._count <= 0:
            self._release_save()

    def locked(self) -> bool:
        return self._lock.locked()

    def _at_fork_reinit(self) -> None:
        self.__init__()

    def _is_owned(self) -> bool:
        return self._owner == get_ident()

    def _release_save(self) -> int:
        count, self._owner, self._count = self._count, 0, 0
        self._lock.release()
        return count

    def _acquire_restore(self, count: int) -> None:
        self.acquire()
        self._count = count


class Local:
    """A `threading.local` with separate values for each fiber."""

    def _values(self) -> dict:
        fiber = SCHEDULER.current
        return vars(self) if fiber is None else fiber.locals.setdefault(self, {})

    def __getattr__(self, name: str) -> object:
        try:
            return self._values()[name]
        except KeyError:
            raise AttributeError(name) from None

    def __setattr__(self, name: str, value: object) -> None:
        self._values()[name] = value

    def __delattr__(self, name: str) -> None:
        del self._values()[name]


class Thread:
    def __init__(self, *, target=None, name="", args=(), daemon=None) -> None:
        self.name, self.daemon = name, daemon
        self._target, self._args, self._fiber = target, args, None

    def run(self) -> None:
        self._target(*self._args)

    def start(self) -> None:
        self._fiber = SCHEDULER.spawn(SCHEDULER.current.process, self.run)

    def is_alive(self) -> bool:
        return self._fiber is not None and not self._fiber.is_done

    def join(self, timeout: float | None = None) -> None:
        self._fiber.ended.wait_for(lambda: not self.is_alive(), timeout)


class ThreadPoolExecutor(Executor):
    """A thread pool on fibers, whose workers exit when they are idle.

    Initializers, which the store uses to set thread priorities, are not run.
    """

    def __init__(self, max_workers=None, thread_name_prefix="", *_initializer) -> None:
        self._workers_max = max_workers or 8
        self._workers_count = 0
        self._queue = deque()
        self._is_shut_down = False
        self._idle = Signal()

    def submit(self, fn, /, *args, **kwargs) -> Future:
        if self._is_shut_down:
            raise RuntimeError("cannot schedule new futures after shutdown")
        future = Future()
        self._queue.append((future, fn, args, kwargs))
        if self._workers_count < self._workers_max:
            self._workers_count += 1
            SCHEDULER.spawn(SCHEDULER.current.process, self._work)
        return future

    def shutdown(self, wait=True, *, cancel_futures=False) -> None:  # noqa: FBT002
        self._is_shut_down = True
        while cancel_futures and self._queue:
            self._queue.popleft()[0].cancel()
        if wait:
            self._idle.wait_for(lambda: not self._workers_count)

    def _work(self) -> None:
        while self._queue:
            _call(*self._queue.popleft())
        self._workers_count -= 1
        self._idle.notify()


def _call(future: Future, function, args, kwargs) -> None:
    if not future.set_running_or_notify_cancel():
        return
    try:
        result = function(*args, **kwargs)
    except BaseException as error:  # noqa: BLE001  # raised where it is awaited
        future.set_exception(error)
    else:
        future.set_result(result)
