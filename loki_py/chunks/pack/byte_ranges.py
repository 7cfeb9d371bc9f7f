"""Describe a read without doing I/O: its byte ranges and how to decode them. Pure."""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Generic, Protocol, TypeAlias, TypeVar

import pyarrow as pa

from loki_py.errors import Undecodable

T_co = TypeVar("T_co", covariant=True)

ByteRange: TypeAlias = tuple[int, int]
"""(offset, length) in an object."""

GAP_BYTES_MAX = 256 << 10
"""Ranges at most this far apart are fetched in one request, which is cheaper."""

REQUEST_BYTES_MAX = 8 << 20
"""Ranges are not coalesced beyond this size, so that large reads are concurrent too."""


def coalesce(
    ranges: Iterable[ByteRange], *, gap_bytes_max: int = GAP_BYTES_MAX
) -> list[ByteRange]:
    """Merge overlapping and nearby ranges; return the result in ascending order."""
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

        Raises: Undecodable if no single fetched range contains all these bytes.
        """
        number = bisect_right(self._offsets, offset) - 1
        if number >= 0:
            buffer = self._buffers[number]
            start = offset - self._offsets[number]
            if start + length <= len(buffer):
                return buffer.slice(start, length)
        raise Undecodable(f"bytes {offset} to {offset + length} were not fetched")
