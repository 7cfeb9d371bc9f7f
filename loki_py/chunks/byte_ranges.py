"""Reads without I/O: the byte ranges that are needed, and how to decode them. Pure."""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from io import SEEK_CUR, SEEK_END, SEEK_SET
from typing import Generic, Protocol, TypeAlias, TypeVar

import pyarrow as pa

from loki_py.errors import CorruptData

T_co = TypeVar("T_co", covariant=True)

ByteRange: TypeAlias = tuple[int, int]
"""(offset, length) in an object."""

GAP_BYTES_MAX = 256 << 10
"""Ranges this close are one request: skipping the gap would cost more than it saves."""

REQUEST_BYTES_MAX = 8 << 20
"""Ranges are not coalesced beyond this size, so that large reads are concurrent too."""


def coalesce(
    ranges: Iterable[ByteRange], *, gap_bytes_max: int = GAP_BYTES_MAX
) -> list[ByteRange]:
    """Return few ascending ranges; each given range lies within one of them."""
    requests: list[ByteRange] = []
    for offset, length in sorted(ranges):
        if requests:
            start, size = requests[-1]
            gap, joined = offset - start - size, max(size, offset + length - start)
            if gap < 0 or (gap <= gap_bytes_max and joined <= REQUEST_BYTES_MAX):
                requests[-1] = start, joined
                continue
        requests.append((offset, length))
    return requests


class Fetched(Protocol):
    """Bytes of an object: a `SparseFile`, or a buffer with all of it."""

    def slice(self, offset: int, length: int, /) -> pa.Buffer:
        """Return these bytes without copying them."""
        ...


@dataclass(frozen=True, slots=True)
class PackRead(Generic[T_co]):
    """One step of reading a pack.

    Attributes:
        ranges: the bytes that `decode` needs; ascending, disjoint, possibly none.
        decode: verifies their checksums and returns the result. Raises CorruptData.
    """

    ranges: Sequence[ByteRange]
    decode: Callable[[Fetched], T_co]

    @property
    def size_bytes(self) -> int:
        return sum(length for _, length in self.ranges)


def joined_ranges(ranges: Iterable[ByteRange]) -> list[ByteRange]:
    """Return ascending ranges with those that adjoin as one."""
    joined: list[ByteRange] = []
    for offset, length in ranges:
        if joined and offset == sum(joined[-1]):
            joined[-1] = joined[-1][0], joined[-1][1] + length
        else:
            joined.append((offset, length))
    return joined


class SparseFile:
    """The fetched ranges of an object.

    Args:
        ranges: (offset, bytes there), ascending and disjoint.
    """

    def __init__(self, ranges: Sequence[tuple[int, pa.Buffer]]) -> None:
        self._offsets = [offset for offset, _ in ranges]
        self._buffers = [buffer for _, buffer in ranges]

    def slice(self, offset: int, length: int, /) -> pa.Buffer:
        """Return bytes of one range without copying them.

        Raises: CorruptData if no range has them all.
        """
        number = bisect_right(self._offsets, offset) - 1
        if number >= 0:
            buffer = self._buffers[number]
            start = offset - self._offsets[number]
            if start + length <= len(buffer):
                return buffer.slice(start, length)
        raise CorruptData(f"bytes {offset} to {offset + length} were not fetched")


def as_file(fetched: Fetched, *, object_bytes: int) -> "pa.NativeFile":
    """Return a file of the object's size, of which the fetched bytes can be read."""
    if isinstance(fetched, pa.Buffer):
        return pa.BufferReader(fetched)
    return pa.PythonFile(_Cursor(fetched, object_bytes), mode="r")


class _Cursor:
    """The file methods that pyarrow calls."""

    closed = False

    def __init__(self, fetched: Fetched, size: int) -> None:
        self._fetched = fetched
        self._size = size
        self._position = 0

    def seek(self, offset: int, whence: int = SEEK_SET) -> int:
        origin = {SEEK_SET: 0, SEEK_CUR: self._position, SEEK_END: self._size}[whence]
        self._position = origin + offset
        return self._position

    def tell(self) -> int:
        return self._position

    def read(self, length: int) -> bytes:
        return bytes(self.read_buffer(length))

    def read_buffer(self, length: int) -> pa.Buffer:
        start = self._position
        self._position += length
        return self._fetched.slice(start, length)

    def close(self) -> None:
        self.closed = True

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True
