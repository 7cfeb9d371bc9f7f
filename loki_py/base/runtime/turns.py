"""Turns: let concurrent small jobs wait together, but compute one at a time.

Most calls of numpy and Arrow release the GIL. If 16 threads want it, passing it on adds
half to the CPU time of a small job, and the event loop has to queue for it.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

_of_thread: dict[int, threading.Lock] = {}


@contextmanager
def taking(turn: threading.Lock) -> Iterator[None]:
    """Hold the turn during the block, except while this thread is `waiting`."""
    thread = threading.get_ident()
    with waiting(), turn:
        _of_thread[thread] = turn
        try:
            yield
        finally:
            del _of_thread[thread]


@contextmanager
def waiting() -> Iterator[None]:
    """Let other jobs compute while the block waits, such as for the object store.

    Does nothing on a thread that has no turn.
    """
    thread = threading.get_ident()
    if turn := _of_thread.pop(thread, None):
        turn.release()
    try:
        yield
    finally:
        if turn:
            turn.acquire()
            _of_thread[thread] = turn
