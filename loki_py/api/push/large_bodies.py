"""Decode large bodies in a separate process, so that other requests do not wait.

Some formats hold the GIL while they are decoded, up to a second for 100 MB, so a thread
would not help. `app/body_process.py` starts on demand and ends when it is idle. It
decodes one body at a time, scheduled fairly among tenants.
"""

import asyncio
import pickle
import struct
import subprocess
import sys
from typing import IO, Any

import numpy as np

from loki_py.base.runtime.scheduler import FairThreadPool
from loki_py.errors import Overloaded
from loki_py.wire.bodies import DecodedPush, Decoder

IDLE_S = 60.0
"""How long the process waits for the next large body."""

COMMAND = (sys.executable, "-P", "-m", "loki_py.app.body_process")
_SIZE = struct.Struct("<Q")


class LargeBodies:
    """Has bodies decoded in the other process."""

    def __init__(self) -> None:
        self._threads = FairThreadPool(1, each_max=1, name="large-bodies")
        self._process: subprocess.Popen[bytes] | None = None
        self._ending: asyncio.TimerHandle | None = None

    async def decode(
        self,
        decoder: Decoder,
        tenant: str,
        body: bytes,
        **how: Any,
    ) -> DecodedPush:
        """Return what the decoder makes of a body.

        Raises: what the decoder raises; Overloaded if the process was lost.
        """
        loop = asyncio.get_running_loop()
        request = pickle.dumps((type(decoder), how))
        if self._ending is not None:
            self._ending.cancel()
        try:
            found = await loop.run_in_executor(
                self._threads.of(tenant), self._call, request, body
            )
        finally:
            self._ending = loop.call_later(IDLE_S, self._threads.start, "", self._end)
        if isinstance(found, Exception):
            raise found
        assert isinstance(found, DecodedPush)
        return found

    def _call(self, request: bytes, body: bytes) -> object:
        """Return the response of the process; called on the one thread."""
        process = self._process
        if process is None or process.poll() is not None:
            pipe = subprocess.PIPE
            process = subprocess.Popen(  # noqa: S603  of our own
                COMMAND, stdin=pipe, stdout=pipe, bufsize=0
            )
            self._process = process
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            write(process.stdin, request, body)
            return read(process.stdout)
        except (OSError, EOFError):
            self._end()
            raise Overloaded("the process that decodes large pushes exited") from None

    def _end(self) -> None:
        """End the process; called on the one thread."""
        process, self._process = self._process, None
        if process is not None:
            process.kill()
            process.communicate()


def write(pipe: IO[bytes], *parts: bytes | memoryview) -> None:
    """Write some parts, after their number and their sizes."""
    sizes = [memoryview(part).nbytes for part in parts]
    _write_all(pipe, b"".join(map(_SIZE.pack, (len(parts), *sizes))))
    for part in parts:
        _write_all(pipe, part)


def read_parts(pipe: IO[bytes]) -> list[memoryview]:
    """Return the parts that were written.

    Raises: EOFError.
    """
    [count] = _SIZE.unpack(_read_all(pipe, _SIZE.size))
    sizes = struct.unpack(f"<{count}Q", _read_all(pipe, _SIZE.size * count))
    return [_read_all(pipe, size) for size in sizes]


def write_object(pipe: IO[bytes], value: object) -> None:
    """Write an object without copying its columns."""
    columns: list[pickle.PickleBuffer] = []
    data = pickle.dumps(value, protocol=5, buffer_callback=columns.append)
    write(pipe, data, *(column.raw() for column in columns))


def read(pipe: IO[bytes]) -> object:
    """Return the object that was written, without copying its columns.

    Raises: EOFError.
    """
    data, *columns = read_parts(pipe)
    return pickle.loads(data, buffers=columns)  # noqa: S301  our own process's


def _write_all(pipe: IO[bytes], part: bytes | memoryview) -> None:
    left = memoryview(part).cast("B")
    while left:
        left = left[pipe.write(left) :]


def _read_all(pipe: IO[bytes], size: int) -> memoryview:
    # Not zeroed, because that would hold the GIL.
    found = np.empty(size, np.uint8).data
    left = found
    while left:
        count = pipe.readinto(left)  # type: ignore[attr-defined]
        if not count:
            raise EOFError
        left = left[count:]
    return found
