"""Describe a read without doing I/O: its byte ranges and how to decode them. Pure."""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol

import pyarrow as pa

from loki_py.errors import Undecodable

type ByteRange = tuple[int, int]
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
class PackRead[T]:
    """One step of reading a pack.

    Attributes:
        ranges: the bytes that `decode` needs; ascending, disjoint, possibly none.
        decode: verifies their checksums and returns the result. Raises CorruptData.
    """

    ranges: Sequence[ByteRange]
    decode: Callable[[Fetched], T]

    @property
    def size_bytes(self) -> int:
        return sum(length for _, length in self.ranges)

    def then[U](self, function: Callable[[T], U]) -> PackRead[U]:
        """Return the same read, with a function applied to its result."""
        return PackRead(self.ranges, lambda fetched: function(self.decode(fetched)))


class SparseFile:
    """The fetched ranges of an object.

    Args:
        ranges: (offset, bytes there), ascending; none lies within another.
    """

    def __init__(self, ranges: Sequence[tuple[int, pa.Buffer]]) -> None:
        self.parts = ranges
        self._offsets = [offset for offset, _ in ranges]

    @property
    def ranges(self) -> list[ByteRange]:
        return [(offset, len(data)) for offset, data in self.parts]

    @property
    def size_bytes(self) -> int:
        return sum(len(data) for _, data in self.parts)

    def has(self, part: ByteRange) -> bool:
        """Return whether a single fetched range contains all of these bytes."""
        at = bisect_right(self._offsets, part[0]) - 1
        return at >= 0 and sum(part) <= self._offsets[at] + len(self.parts[at][1])

    def joined(self, other: SparseFile) -> SparseFile:
        """Return the ranges of both, except those that lie within another."""
        parts = [*self.parts, *other.parts]
        parts.sort(key=lambda part: (part[0], -len(part[1])))  # of a start, the longest
        kept: list[tuple[int, pa.Buffer]] = []
        kept_end = -1
        for offset, data in parts:
            if offset + len(data) > kept_end:
                kept.append((offset, data))
                kept_end = offset + len(data)
        return SparseFile(kept)

    def slice(self, offset: int, length: int, /) -> pa.Buffer:
        """Return bytes of one range without copying them.

        Raises: Undecodable if no single fetched range contains all these bytes.
        """
        if not self.has((offset, length)):
            raise Undecodable(f"bytes {offset} to {offset + length} were not fetched")
        at = bisect_right(self._offsets, offset) - 1
        return self.parts[at][1].slice(offset - self._offsets[at], length)
