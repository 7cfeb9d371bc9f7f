"""Read the numbers and strings of Loki's files, checking bounds and checksums. Pure.

Integers of a fixed size are big-endian. All methods raise Unreadable.
"""

from dataclasses import dataclass

from loki_py.base.encoding.checksum import crc32c
from loki_py.importing.options import Unreadable

CRC_BYTES = 4

_VARINT_BITS_MAX = 70


@dataclass(slots=True)
class BigEndianReader:
    """A cursor over a byte string."""

    data: bytes
    at: int = 0

    def take(self, size: int) -> bytes:
        if self.at < 0 or self.at + size > len(self.data):
            raise Unreadable("it is cut off, or not in a known format")
        self.at += size
        return self.data[self.at - size : self.at]

    def checked(self, size: int) -> bytes:
        """Return `size` bytes, after verifying the CRC-32C that follows them."""
        data = self.take(size)
        if crc32c(data) != self.fixed(CRC_BYTES):
            raise Unreadable("a part of it has a wrong checksum")
        return data

    def fixed(self, size: int) -> int:
        return int.from_bytes(self.take(size), "big")

    def unsigned(self) -> int:
        """Return a varint."""
        number = 0
        for shift in range(0, _VARINT_BITS_MAX, 7):
            if self.at >= len(self.data):
                break
            byte = self.data[self.at]
            self.at += 1
            number |= (byte & 0x7F) << shift
            if byte < 0x80:
                return number
        raise Unreadable("it has an invalid number")

    def signed(self) -> int:
        """Return a zigzag varint."""
        number = self.unsigned()
        return number >> 1 ^ -(number & 1)

    def text(self) -> bytes:
        return self.take(self.unsigned())
