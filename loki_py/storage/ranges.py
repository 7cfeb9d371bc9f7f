"""An object that is read by ranges."""

from collections.abc import Callable

from loki_py.errors import TruncatedData

READ_BYTES_MIN = 128 * 1024
"""A read from a remote store fetches this much, so that nearby reads are free."""


class RangeInput:
    """An `ObjectInput` that keeps the bytes that it read ahead last.

    Args:
        fetch: returns the bytes at (offset, length).
        size: bytes of the object.
        held: an offset and the bytes there, which stay in memory: a pack's footer.
        read_bytes_min: a shorter read fetches this much.
    """

    def __init__(
        self,
        fetch: Callable[[int, int], bytes],
        *,
        size: int,
        held: tuple[int, bytes] = (0, b""),
        read_bytes_min: int = READ_BYTES_MIN,
    ) -> None:
        self._fetch = fetch
        self._size = size
        self._read_bytes_min = read_bytes_min
        self._held = self._window = held

    def size(self) -> int:
        return self._size

    def read_at(self, nbytes: int, offset: int) -> bytes:
        length = min(nbytes, self._size - offset)
        if length <= 0:
            return b""
        for start, data in (self._held, self._window):
            if start <= offset and offset + length <= start + len(data):
                return data[offset - start : offset - start + length]
        wanted = min(max(length, self._read_bytes_min), self._size - offset)
        data = self._fetch(offset, wanted)
        if len(data) != wanted:
            raise TruncatedData(f"range has {len(data)} bytes of {wanted}")
        if wanted > length:
            self._window = (offset, data)
        return data[:length]
