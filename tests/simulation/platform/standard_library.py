"""Give simulated processes their own threads, clocks, randomness and file writes.

`install` permanently replaces functions of the standard library, so the simulator needs
its own interpreter. Call `install` before the first import of `loki_py`, whose default
arguments capture those functions. Outside of fibers the functions behave as before.
"""

import builtins
import concurrent.futures
import contextlib
import fcntl
import importlib
import io
import logging
import os
import queue
import secrets
import shutil
import sys
import threading
import time
from collections.abc import Callable
from functools import partial, wraps

from simulation.platform import threads
from simulation.platform.scheduler import SCHEDULER, Process

NATIVE_LIBRARIES = ("grpc", "numpy", "polars", "prometheus_client", "pyarrow.parquet")
"""Libraries that are imported before patching, so that they keep real locks.

That is safe because they do no simulated I/O.
"""

_real_writev = os.writev


def install() -> None:
    assert "loki_py.base" not in sys.modules
    for name in NATIVE_LIBRARIES:
        importlib.import_module(name)
    _replace_threads()
    _replace_clocks()
    _replace(os, "urandom", lambda _real, _, count: SCHEDULER.rng.randbytes(count))
    _replace(secrets, "token_hex", lambda _real, _, count: os.urandom(count).hex())
    _replace_files()


def _replace(module: object, name: str, simulated: Callable, *, on_disk=False) -> None:
    """Patch `module.name`, so that fibers call `simulated(real, process, *args)`."""
    real = getattr(module, name)

    @wraps(real)
    def either(*args: object, **options: object) -> object:
        fiber = SCHEDULER.current
        if fiber is None or (on_disk and fiber.process.disk is None):
            return real(*args, **options)
        return simulated(real, fiber.process, *args, **options)

    setattr(module, name, either)


def _replace_threads() -> None:
    logging.logThreads = False
    threading.Lock = threading._allocate_lock = threads.Lock
    threading.RLock, threading.Thread = threads.RLock, threads.Thread
    threading.local, threading.get_ident = threads.Local, threads.get_ident
    queue.SimpleQueue = queue._PySimpleQueue
    concurrent.futures.ThreadPoolExecutor = threads.ThreadPoolExecutor


def _replace_clocks() -> None:
    def time_ns(_real: Callable, process: Process) -> int:
        return SCHEDULER.true_ns() + process.offset_ns()

    _replace(time, "time_ns", time_ns)
    _replace(time, "time", lambda *args: time_ns(*args) / 1e9)
    _replace(time, "monotonic", lambda *_: SCHEDULER.now_s)
    _replace(time, "monotonic_ns", lambda *_: int(SCHEDULER.now_s * 1e9))
    _replace(time, "thread_time", lambda *_: 0.0)
    _replace(time, "thread_time_ns", lambda *_: 0)
    _replace(time, "sleep", lambda _real, _, seconds: SCHEDULER.sleep(seconds))
    threading._time = time.monotonic


def _replace_files() -> None:
    replace = partial(_replace, on_disk=True)
    for name in (
        "rename",
        "replace",
        "link",
        "unlink",
        "rmdir",
        "ftruncate",
        "truncate",
    ):
        replace(os, name, _change)
    replace(os, "mkdir", _mkdir)
    replace(os, "open", _open_descriptor)
    replace(os, "writev", _writev)
    replace(os, "fsync", _sync)
    replace(os, "fdatasync", _sync)
    replace(io, "open", _open_file)
    replace(builtins, "open", _open_file)
    replace(fcntl, "flock", _flock)
    replace(shutil, "disk_usage", lambda _real, process, _: process.disk.usage())


def _before_write(process: Process, what: str, *, needs_space: bool = False) -> None:
    """Before a write, let other threads run, and inject any crash or disk fault."""
    # Event loops skip the delay: blocking them would only slow them down.
    if SCHEDULER.current.loop is None:
        SCHEDULER.sleep(process.disk.sync_s() / (1 if what == "sync" else 20))
    process.on_io(what)
    process.disk.check(needs_space=needs_space)


def _change(real: Callable, process: Process, *args, **options) -> object:
    _before_write(process, real.__name__)
    return real(*args, **options)


def _mkdir(real: Callable, process: Process, path, *args, **options) -> None:
    if not os.path.exists(path):  # noqa: PTH110
        _before_write(process, "mkdir", needs_space=True)
    real(path, *args, **options)


def _open_descriptor(real: Callable, process: Process, path, flags, *args, **options):
    if flags & os.O_CREAT and not os.path.exists(path):  # noqa: PTH110
        _before_write(process, "create", needs_space=True)
    return real(path, flags, *args, **options)


def _open_file(real: Callable, process: Process, path, mode="r", *args, **options):
    if mode[0] not in "wxa":
        return real(path, mode, *args, **options)
    _before_write(process, "create", needs_space=True)
    file = io.BufferedWriter(_File(path, mode[0]))
    return file if "b" in mode else io.TextIOWrapper(file, "utf-8")


class _File(io.FileIO):
    def write(self, data) -> int:
        return _writev(_real_writev, SCHEDULER.current.process, self.fileno(), [data])


def _writev(real: Callable, process: Process, descriptor: int, buffers) -> int:
    """Write the buffers, sometimes only partly, so that faults can tear a write."""
    _before_write(process, "write", needs_space=True)
    if SCHEDULER.rng.random() < 0.8:
        return real(descriptor, buffers)
    data = b"".join(map(memoryview, buffers))
    return real(descriptor, [data[: SCHEDULER.rng.randint(1, len(data) or 1)]])


def _sync(_real: Callable, process: Process, descriptor: int) -> None:
    _before_write(process, "sync")
    process.disk.sync(descriptor, time.time_ns())


def _flock(real: Callable, process: Process, file, operation: int) -> None:
    """Take a lock that is released when the file is closed or the process dies."""
    real(file, operation)
    descriptor = file if isinstance(file, int) else file.fileno()
    locked = os.fstat(descriptor)

    def unlock() -> None:
        with contextlib.suppress(OSError):  # the file was already closed
            if os.path.samestat(os.fstat(descriptor), locked):
                real(descriptor, fcntl.LOCK_UN)

    process.on_death.append(unlock)
