"""Child processes that answer pickled requests.

A *link* is a pair of sockets. It carries one call at a time, and has its own thread in
the child, whose arguments are the links' descriptors. Arrays and buffers are sent out
of band, so neither side copies them under the GIL.

A child exits when a link closes, so it never outlives its parent for long.
"""

import os
import pickle
import queue
import signal
import socket
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from io import BufferedRWPair
from typing import Any, NamedTuple

from loki_py.errors import NotReady, Unavailable

type _Link = BufferedRWPair

_STDERR = 2
_LINK_ENDED = ConnectionError, EOFError
_of_thread = threading.local()


class ChildLost(Unavailable):
    """The process ended before it responded. The next call starts a new one."""


class _Callback(NamedTuple):
    """A message from a handler that is still running; it waits for the reply."""

    argument: object


class _Child:
    """A running process, and its numbered links that no call uses."""

    def __init__(self, command: Sequence[str], calls_max: int) -> None:
        self.idle = queue.PriorityQueue[tuple[int, _Link]]()
        with ExitStack() as sockets:  # each of ours stays open until its link closes
            descriptors = []
            for number in range(calls_max):
                ours, theirs = map(sockets.enter_context, socket.socketpair())
                self.idle.put((number, ours.makefile("rwb")))
                descriptors.append(theirs.fileno())
            self.process = subprocess.Popen(  # noqa: S603  # our own program
                [*command, *map(str, descriptors)],
                stdin=subprocess.DEVNULL,
                stdout=_STDERR,
                pass_fds=descriptors,
            )

    def kill(self) -> None:
        """End the process. Running calls fail, and close their own links."""
        self.process.kill()
        self.process.wait()
        for _, link in self.idle.queue.copy():
            _close(link)


def _close(link: _Link) -> None:
    with suppress(OSError):  # it may have bytes that nobody will read
        link.close()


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
        _, link = taken = first or child.idle.get()
        try:
            if first:
                _write(link, self._settings)
            _write(link, request)
            while isinstance(response := _read(link), _Callback):
                _write(link, _outcome_of(callback, response.argument))
        except OSError, EOFError, ValueError:  # ValueError: closed by `stop`
            child.kill()
            raise ChildLost(f"the process {self._command[-1]} ended") from None
        finally:
            child.idle.put(taken)
            if child.process.returncode is not None:
                _close(link)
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

    def _running(self) -> tuple[_Child, tuple[int, _Link] | None]:
        """Return the process; if it was just started, also take its first link."""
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
    """The child's side: respond to requests until a link closes.

    Args:
        handler_of: gets the parent's settings, and returns the request handler.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is meant for the parent
    first, *others = (
        socket.socket(fileno=int(descriptor)).makefile("rwb")
        for descriptor in sys.argv[1:]
    )
    try:
        settings = _read(first)
    except _LINK_ENDED:
        os._exit(0)
    handle = handler_of(settings)
    for link in others:
        threading.Thread(target=_respond, args=(link, handle), daemon=True).start()
    _respond(first, handle)


def _respond(link: _Link, handle: Callable[[Any], object]) -> None:
    """Handle the requests of one link; end the process if that fails."""
    _of_thread.link = link
    try:
        while True:
            # Use no variables, so that request and response are freed before waiting.
            _write(link, _outcome_of(handle, _read(link)))
    except _LINK_ENDED:
        os._exit(0)
    except BaseException:  # noqa: BLE001  # otherwise the call would wait for ever
        traceback.print_exc()
        os._exit(1)


def call_back(argument: object) -> None:
    """Run the `callback` of the current call in the parent; raise what it raises."""
    _write(_of_thread.link, _Callback(argument))
    if isinstance(reply := _read(_of_thread.link), Exception):
        raise reply


def _outcome_of(handle: Callable[[Any], object], request: object) -> object:
    try:
        return handle(request)
    except Exception as error:  # noqa: BLE001  # `ChildProcess.call` raises it
        # A reference cycle through the traceback would keep the handler's buffers.
        return error.with_traceback(None)


def _write(link: _Link, value: object) -> None:
    """Send the sizes of a value's parts, and then the parts: its pickle and buffers."""
    buffers: list[pickle.PickleBuffer] = []
    data = pickle.dumps(value, protocol=5, buffer_callback=buffers.append)
    parts = [memoryview(data), *(buffer.raw() for buffer in buffers)]
    pickle.dump([len(part) for part in parts], link)
    link.writelines(parts)
    link.flush()


def _read(link: _Link) -> object:
    """Return the next value. Raises: one of _LINK_ENDED."""
    import numpy as np  # noqa: PLC0415  # a child first configures its allocators

    try:
        sizes = pickle.load(link)  # noqa: S301  # from our own process
    except pickle.UnpicklingError:  # the list is cut off
        raise EOFError from None
    # Use `np.empty`: a bytearray would be zeroed first, while holding the GIL.
    parts = [np.empty(size, np.uint8).data for size in sizes]
    if sum(map(link.readinto, parts)) < sum(sizes):
        raise EOFError
    return pickle.loads(parts[0], buffers=parts[1:])  # noqa: S301
