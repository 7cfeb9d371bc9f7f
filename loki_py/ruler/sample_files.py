"""Buffer samples on disk until a remote write receiver has accepted them.

Format (docs/formats/samples.md):

    <folder>/<number>.open                      samples are still added
    <folder>/<number>-<count>-<time>.samples    complete

`<count>` is the number of samples, and `<time>` their newest timestamp in ms.

    file    := frame*                  frames as in `base.encoding.framing`, seed 0
    payload := time:u64le count:u32le request:u8[*]

`request` is a compressed request, as encoded by `wire.remote_write`. A file is always
split into the same requests, so a retry never mixes new samples with duplicates that
the receiver could reject. Files are written without fsync: a killed process loses
nothing, but a power failure may lose the last seconds.

Blocking, for one thread at a time; disk errors raise OSError.
"""

import re
import struct
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from errno import ENOSPC
from pathlib import Path
from typing import BinaryIO

from loki_py.base.encoding.framing import (
    ValidFrame,
    encode_frame,
    iter_frames_or_damage,
)
from loki_py.base.runtime.logs import logger_of
from loki_py.errors import UnknownVersion

FILE_BYTES_MAX = 16 * 1024 * 1024
"""A file of this size is closed, however few samples it has."""

QUEUE_BYTES_MAX = 1024 * 1024 * 1024
"""Maximum total size of one receiver's files; beyond it, the oldest are dropped."""

_KIND = 1
_HEAD = struct.Struct("<QI")
_CLOSED = re.compile(r"([0-9]+)-([0-9]+)-([0-9]+)\.samples")
_OPEN = re.compile(r"[0-9]+\.open")
_log = logger_of("ruler")


@dataclass(frozen=True, slots=True)
class SampleBatch:
    """Samples of one evaluation, as a compressed request."""

    at_ms: int
    count: int
    request: bytes


@dataclass(frozen=True, slots=True)
class Closed:
    """A file that is complete, with the time of its newest samples."""

    path: Path
    count: int
    newest_ms: int
    size: int


class SampleFiles:
    """The on-disk queue of unsent samples for one receiver.

    Args:
        samples_max: a file is closed when it has this many samples.
    """

    def __init__(self, folder: Path, *, samples_max: int) -> None:
        self._folder = folder
        self._samples_max = samples_max
        self._open: BinaryIO | None = None
        self._count = 0
        self._newest_ms = 0
        self._number = 0
        self._closed_bytes = 0
        self.closed: deque[Closed] = deque()

    @property
    def count(self) -> int:
        """The number of unsent samples."""
        return self._count + sum(each.count for each in tuple(self.closed))

    def start(self) -> None:
        """Recover the files that an earlier process left."""
        self._folder.mkdir(parents=True, exist_ok=True)
        opened = [path for path in self._folder.iterdir() if _OPEN.fullmatch(path.name)]
        for left in opened:
            try:
                parts = read_parts(left)
            except UnknownVersion as error:
                _log.error("samples are not sent", error=str(error))
                continue
            count = sum(part.count for part in parts)
            newest_ms = max((part.at_ms for part in parts), default=0)
            if count:
                left.rename(self._closed_path(int(left.stem), count, newest_ms))
            else:
                left.unlink()
        names = [_CLOSED.fullmatch(path.name) for path in self._folder.iterdir()]
        found = sorted(tuple(map(int, name.groups())) for name in names if name)
        paths = ((self._closed_path(*each), each) for each in found)
        self.closed = deque(
            Closed(p, n, ms, p.stat().st_size) for p, (_, n, ms) in paths
        )
        self._closed_bytes = sum(each.size for each in self.closed)
        numbers = [*(each[0] for each in found), *(int(path.stem) for path in opened)]
        self._number = max(numbers, default=0)

    def add(self, part: SampleBatch) -> int:
        """Append samples; return how many old ones were dropped to make room."""
        if self._open is None:
            self._number += 1
            self._open = self._open_path().open("wb", buffering=0)
        payload = [_HEAD.pack(part.at_ms, part.count), part.request]
        frame = b"".join(encode_frame(_KIND, payload, seed=0))
        written = self._open.write(frame)
        if written != len(frame):
            raise OSError(ENOSPC, f"{written} of {len(frame)} bytes were written")
        self._count += part.count
        self._newest_ms = max(self._newest_ms, part.at_ms)
        if self._count >= self._samples_max or self._open.tell() >= FILE_BYTES_MAX:
            self.cut()
        dropped = 0
        while self._closed_bytes > QUEUE_BYTES_MAX:
            dropped += self.closed[0].count
            self.done(self.closed[0])
        return dropped

    def cut(self) -> None:
        """Close the open file, so that it can be sent."""
        if self._open is None:
            return
        size = self._open.tell()
        self._open.close()
        self._open = None
        path = self._closed_path(self._number, self._count, self._newest_ms)
        self._open_path().rename(path)
        self.closed.append(Closed(path, self._count, self._newest_ms, size))
        self._closed_bytes += size
        self._count = self._newest_ms = 0

    def done(self, closed: Closed) -> None:
        """Delete a file, because it is sent or too old."""
        self.skip(closed)
        closed.path.unlink(missing_ok=True)

    def skip(self, closed: Closed) -> None:
        """Take a file off the queue but keep it on disk, for the next start."""
        if closed in self.closed:
            self.closed.remove(closed)
            self._closed_bytes -= closed.size

    def remove_folder(self) -> None:
        """Remove the folder if it is empty, so a restart creates no queue for it."""
        with suppress(OSError):
            self._folder.rmdir()

    def _open_path(self) -> Path:
        return self._folder / f"{self._number}.open"

    def _closed_path(self, number: int, count: int, newest_ms: int) -> Path:
        return self._folder / f"{number}-{count}-{newest_ms}.samples"


def read_parts(path: Path) -> Sequence[SampleBatch]:
    """Return the samples of a file; damaged frames are logged and skipped.

    A torn end is not logged: the process was killed before that write returned.

    Raises: UnknownVersion if a newer release wrote the file.
    """
    parts = []
    for item in iter_frames_or_damage(path.read_bytes(), seed=0):
        if isinstance(item, ValidFrame):
            if item.kind != _KIND:
                raise UnknownVersion(f"{path} has frames of kind {item.kind}")
            payload = item.payload.to_pybytes()
            at_ms, count = _HEAD.unpack_from(payload)
            parts.append(SampleBatch(at_ms, count, payload[_HEAD.size :]))
        elif not item.torn:
            _log.warning("samples are damaged", file=str(path), at_byte=item.offset)
    return parts
