"""Child processes that answer pickled requests over pipes.

Each pair of pipes carries one call at a time, and has its own thread in the child. The
first pair is the child's standard input and output; its arguments name the others.

Arrays and buffers are sent out of band, so neither side copies them under the GIL:

    message := count:u64le  size:u64le[count]  pickle  buffer*

A child exits when its standard input closes, so it never outlives its parent for long.
"""

import os
import pickle
import queue
import signal
import struct
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from typing import IO, Any, NamedTuple

from loki_py.errors import NotReady, Unavailable

_SIZE = struct.Struct("<Q")
_of_thread = threading.local()


class ChildLost(Unavailable):
    """The process ended before it responded. The next call starts a new one."""


class _Callback(NamedTuple):
    """A message from a handler that is still running; it waits for the reply."""

    argument: object


class _Pipes(NamedTuple):
    reading: IO[bytes]
    writing: IO[bytes]

    def close(self) -> None:
        self.reading.close()
        self.writing.close()


class _Child:
    """A running process, and its numbered pairs of pipes that no call uses."""

    def __init__(self, command: Sequence[str], calls_max: int) -> None:
        self.idle = queue.PriorityQueue[tuple[int, _Pipes]]()
        with ExitStack() as theirs, ExitStack() as ours:
            more = [_connected(ours, theirs) for _ in range(calls_max - 1)]
            fds = [end.fileno() for _, far in more for end in far]
            self.process = process = subprocess.Popen(  # noqa: S603  # our own program
                [*command, *map(str, fds)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                bufsize=0,
                pass_fds=fds,
            )
            ours.pop_all()
        assert process.stdin is not None
        assert process.stdout is not None
        first = _Pipes(process.stdout, process.stdin)
        for each in enumerate([first, *(near for near, _ in more)]):
            self.idle.put(each)

    def kill(self) -> None:
        """End the process. Running calls fail, and close their own pipes."""
        self.process.kill()
        self.process.wait()
        for _, pipes in self.idle.queue.copy():
            pipes.close()


def _connected(ours: ExitStack, theirs: ExitStack) -> tuple[_Pipes, _Pipes]:
    """Return both ends of a new pair of pipes; each stack gets one end to close."""
    (our_reading, their_writing), (their_reading, our_writing) = os.pipe(), os.pipe()
    near, far = _opened(our_reading, our_writing), _opened(their_reading, their_writing)
    return ours.enter_context(closing(near)), theirs.enter_context(closing(far))


def _opened(reading: int, writing: int) -> _Pipes:
    return _Pipes(os.fdopen(reading, "rb", 0), os.fdopen(writing, "wb", 0))


class ChildProcess:
    """The parent's handle on a child process, which starts at the first call.

    Args:
        module: the module that the child runs as its main module; it must call `serve`.
        settings: an object that is sent to each new process before its first request.
        calls_max: how many calls the process handles at once; further calls wait.
    """

    def __init__(
        self, module: str, settings: object = None, *, calls_max: int = 1
    ) -> None:
        # With -P, files in the working directory cannot take the place of modules.
        self._command = (sys.executable, "-P", "-m", module)
        self._settings = settings
        self._calls_max = calls_max
        self._child: _Child | None = None
        self._is_closed = False
        self._lock = threading.Lock()

    def call(
        self, request: object, callback: Callable[[Any], object] = lambda _: None
    ) -> object:
        """Send a request and return the response. Blocking; thread-safe.

        Args:
            callback: runs on this thread whenever the handler uses `call_back`.

        Raises: what the handler raised; ChildLost; NotReady after `close`.
        """
        child, first = self._running()
        _, pipes = taken = first or child.idle.get()
        try:
            if first:
                _write(pipes.writing, self._settings)
            _write(pipes.writing, request)
            while isinstance(response := _read(pipes.reading), _Callback):
                _write(pipes.writing, _outcome_of(callback, response.argument))
        except OSError, EOFError, ValueError:  # ValueError: pipes closed by `stop`
            child.kill()
            raise ChildLost(f"the process {self._command[-1]} ended") from None
        finally:
            child.idle.put(taken)
            if child.process.returncode is not None:
                pipes.close()
        if isinstance(response, Exception):
            raise response
        return response

    def stop(self) -> None:
        """Kill the process, from any thread; the next call starts a new one."""
        with self._lock:
            child, self._child = self._child, None
        if child is not None:
            child.kill()

    def close(self) -> None:
        """Kill the process, and let all later calls fail."""
        self._is_closed = True
        self.stop()

    def _running(self) -> tuple[_Child, tuple[int, _Pipes] | None]:
        """Return the process; if it was just started, also take its first pipes."""
        with self._lock:
            if self._is_closed:
                raise NotReady("the server is stopping")
            if self._child is not None:
                if self._child.process.poll() is None:
                    return self._child, None
                self._child.kill()
            self._child = _Child(self._command, self._calls_max)
            return self._child, self._child.idle.get()


def serve(handler_of: Callable[[Any], Callable[[Any], object]]) -> None:
    """The child's side: respond to requests until standard input ends.

    Args:
        handler_of: gets the parent's settings, and returns the request handler.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is meant for the parent
    first = _opened(os.dup(sys.stdin.fileno()), os.dup(sys.stdout.fileno()))
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())  # keep prints out of the pipe
    try:
        handle = handler_of(_read(first.reading))
    except EOFError:  # the parent has ended
        os._exit(0)
    fds = [*map(int, sys.argv[1:])]
    for pipes in map(_opened, fds[::2], fds[1::2], strict=True):
        threading.Thread(target=_respond, args=(pipes, handle), daemon=True).start()
    _respond(first, handle)


def _respond(pipes: _Pipes, handle: Callable[[Any], object]) -> None:
    """Handle the requests of one pair of pipes; end the process if that fails."""
    _of_thread.pipes = pipes
    try:
        while True:
            # Use no variables, so that request and response are freed before waiting.
            _write(pipes.writing, _outcome_of(handle, _read(pipes.reading)))
    except EOFError, BrokenPipeError:  # the parent has ended
        os._exit(0)
    except BaseException:  # noqa: BLE001  # otherwise the call would wait for ever
        traceback.print_exc()
        os._exit(1)


def call_back(argument: object) -> None:
    """Run the `callback` of the current call in the parent; raise what it raises."""
    _write(_of_thread.pipes.writing, _Callback(argument))
    if isinstance(reply := _read(_of_thread.pipes.reading), Exception):
        raise reply


def _outcome_of(handle: Callable[[Any], object], request: object) -> object:
    try:
        return handle(request)
    except Exception as error:  # noqa: BLE001  # `ChildProcess.call` raises it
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
