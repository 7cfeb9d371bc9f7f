"""Worker processes: a child that answers pickled requests over pipes, one at a time.

Arrays and buffers are sent out of band, so neither side copies them under the GIL:

    message := count:u64le  size:u64le[count]  pickle  buffer*

A worker exits when its standard input closes, so it never outlives its parent for long.
"""

import os
import pickle
import signal
import struct
import subprocess
import sys
import threading
from collections.abc import Callable
from functools import cache
from typing import IO, Any, NamedTuple

from loki_py.errors import NotReady, Unavailable

_SIZE = struct.Struct("<Q")


class WorkerLost(Unavailable):
    """The process ended before it responded. The next call starts a new one."""


class _Callback(NamedTuple):
    """A message from a handler that is still running; it waits for the reply."""

    argument: object


class Worker:
    """The parent's handle on a worker process, which starts at the first call.

    Args:
        module: the module that the child runs as its main module; it must call `serve`.
        settings: an object that is sent to each new process before its first request.
    """

    def __init__(self, module: str, settings: object = None) -> None:
        # With -P, files in the working directory cannot take the place of modules.
        self._command = (sys.executable, "-P", "-m", module)
        self._settings = settings
        self._process: subprocess.Popen[bytes] | None = None
        self._is_closed = False
        self._lock = threading.Lock()

    def call(
        self, request: object, callback: Callable[[Any], object] = lambda _: None
    ) -> object:
        """Send a request and return the response. Blocking; one thread at a time.

        Args:
            callback: runs on this thread whenever the handler uses `call_back`.

        Raises: what the handler raised; WorkerLost; NotReady after `close`.
        """
        process, is_new = self._running()
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            if is_new:
                _write(process.stdin, self._settings)
            _write(process.stdin, request)
            while isinstance(response := _read(process.stdout), _Callback):
                _write(process.stdin, _outcome_of(callback, response.argument))
        except (OSError, EOFError, ValueError):  # ValueError: pipes closed by `stop`
            self.stop()
            raise WorkerLost(f"the process {self._command[-1]} ended") from None
        if isinstance(response, Exception):
            raise response
        return response

    def stop(self) -> None:
        """Kill the process, from any thread; the next call starts a new one."""
        with self._lock:
            process, self._process = self._process, None
        if process is not None:
            process.kill()
            process.communicate()

    def close(self) -> None:
        """Kill the process, and let all later calls fail."""
        self._is_closed = True
        self.stop()

    def _running(self) -> "tuple[subprocess.Popen[bytes], bool]":
        """Return the process, and whether it was just started."""
        if (process := self._process) is not None and process.poll() is not None:
            self.stop()
        with self._lock:
            if self._is_closed:
                raise NotReady("the server is stopping")
            if self._process is not None:
                return self._process, False
            pipe = subprocess.PIPE
            self._process = subprocess.Popen(  # noqa: S603  # our own program
                self._command, stdin=pipe, stdout=pipe, bufsize=0
            )
            return self._process, True


def serve(handler_of: Callable[[Any], Callable[[Any], object]]) -> None:
    """The child's side: respond to requests until standard input ends.

    Args:
        handler_of: gets the parent's settings, and returns the request handler.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is meant for the parent
    requests, responses = _pipes()
    try:
        handle = handler_of(_read(requests))
        while True:
            # Use no variables, so that request and response are freed before waiting.
            _write(responses, _outcome_of(handle, _read(requests)))
    except (EOFError, BrokenPipeError):  # the parent has ended
        os._exit(0)


def call_back(argument: object) -> None:
    """Run the `callback` of the current call in the parent; raise what it raises."""
    requests, responses = _pipes()
    _write(responses, _Callback(argument))
    if isinstance(reply := _read(requests), Exception):
        raise reply


@cache
def _pipes() -> tuple[IO[bytes], IO[bytes]]:
    """Return the child's pipes from and to its parent."""
    requests = os.fdopen(os.dup(sys.stdin.fileno()), "rb", buffering=0)
    responses = os.fdopen(os.dup(sys.stdout.fileno()), "wb", buffering=0)
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())  # keep prints out of the pipe
    return requests, responses


def _outcome_of(handle: Callable[[Any], object], request: object) -> object:
    try:
        return handle(request)
    except Exception as error:  # noqa: BLE001  # `Worker.call` raises it
        # A reference cycle through the traceback would keep the handler's buffers.
        return error.with_traceback(None)


def _write(pipe: IO[bytes], value: object) -> None:
    buffers: list[pickle.PickleBuffer] = []
    data = pickle.dumps(value, protocol=5, buffer_callback=buffers.append)
    parts = [memoryview(data), *(buffer.raw() for buffer in buffers)]
    head = b"".join(map(_SIZE.pack, (len(parts), *map(len, parts))))
    for part in (memoryview(head), *parts):
        left = part
        while left:
            left = left[pipe.write(left) :]


def _read(pipe: IO[bytes]) -> object:
    """Return the next message. Raises: EOFError."""
    [count] = _SIZE.unpack(_read_exactly(pipe, _SIZE.size))
    sizes = struct.unpack(f"<{count}Q", _read_exactly(pipe, _SIZE.size * count))
    data, *buffers = [_read_exactly(pipe, size) for size in sizes]
    return pickle.loads(data, buffers=buffers)  # noqa: S301  # from our own process


def _read_exactly(pipe: IO[bytes], size: int) -> memoryview:
    import numpy as np  # noqa: PLC0415  # a child first configures its allocators

    # Use `np.empty`: a bytearray would be zeroed first, while holding the GIL.
    buffer = np.empty(size, np.uint8).data
    left = buffer
    while left:
        count = pipe.readinto(left)  # type: ignore[attr-defined]
        if not count:
            raise EOFError
        left = left[count:]
    return buffer
