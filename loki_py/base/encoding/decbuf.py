"""Bounds-checked reading of numbers, strings and bytes from a buffer.

All readers of our own formats use this; bytes from the disk or the network are never
sliced directly. Integers are little-endian, as Arrow's are.
"""

import struct

from loki_py.base.encoding.checksum import Buffer
from loki_py.errors import CorruptData, TruncatedData

_U16 = struct.Struct("<H")
_U32 = struct.Struct("<I")
_U64 = struct.Struct("<Q")


class Decbuf:
    """A position in a buffer that only moves forward and never past the end.

    Each method raises TruncatedData if fewer bytes remain than it needs.

    Attributes:
        offset: bytes read so far.
    """

    __slots__ = ("_buffer", "_end", "offset")

    def __init__(self, buffer: Buffer, offset: int = 0) -> None:
        self._buffer = memoryview(buffer)
        self._end = len(self._buffer)
        self.offset = offset

    @property
    def remaining(self) -> int:
        return self._end - self.offset

    def u16le(self) -> int:
        return int(_U16.unpack_from(self._buffer, self._advance(2))[0])

    def u32le(self) -> int:
        return int(_U32.unpack_from(self._buffer, self._advance(4))[0])

    def u64le(self) -> int:
        return int(_U64.unpack_from(self._buffer, self._advance(8))[0])

    def u32le_array(self, count: int) -> tuple[int, ...]:
        return struct.unpack_from(f"<{count}I", self._buffer, self._advance(4 * count))

    def view(self, length: int) -> memoryview:
        """Return the next `length` bytes without copying them."""
        return self._buffer[self._advance(length) : self.offset]

    def take(self, length: int) -> bytes:
        return bytes(self.view(length))

    def text(self, length: int) -> str:
        """Return the next `length` bytes as UTF-8.

        Raises: CorruptData if they are not UTF-8.
        """
        raw = self.take(length)
        try:
            return raw.decode()
        except UnicodeDecodeError as e:
            raise CorruptData(
                f"text at byte {self.offset - length} is not UTF-8"
            ) from e

    def align(self, size: int) -> None:
        """Move to the next offset that is a multiple of `size`."""
        self._advance(-self.offset % size)

    def _advance(self, length: int) -> int:
        start = self.offset
        if length > self._end - start:
            raise TruncatedData(
                f"byte {start} needs {length} more bytes, {self._end - start} remain"
            )
        self.offset = start + length
        return start
