"""Read a stored object by byte ranges."""

from collections.abc import Callable

from loki_py.errors import TruncatedData

TAIL_BYTES = 128 << 10
"""Minimum tail fetched when an object is opened; it covers a small pack's rollups."""


class RangeInput:
    """An `ObjectInput` that fetches exactly what is read.

    Args:
        fetch: returns the bytes at (offset, length).
        size: the object's size in bytes.
        held: (offset, bytes) of a range kept in memory, such as a pack's footer. It
            is freed after a read of all of it, if it is longer than TAIL_BYTES.
    """

    def __init__(
        self,
        fetch: Callable[[int, int], bytes],
        *,
        size: int,
        held: tuple[int, bytes] = (0, b""),
    ) -> None:
        self._fetch = fetch
        self._size = size
        self._held = held

    def size(self) -> int:
        return self._size

    def read_at(self, nbytes: int, offset: int) -> bytes:
        length = min(nbytes, self._size - offset)
        if length <= 0:
            return b""
        start, data = self._held
        if start <= offset and offset + length <= start + len(data):
            if length == len(data) > TAIL_BYTES:
                self._held = 0, b""
            return data[offset - start : offset - start + length]
        data = self._fetch(offset, length)
        if len(data) != length:
            raise TruncatedData(f"range has {len(data)} bytes of {length}")
        return data
