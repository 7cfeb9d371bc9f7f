"""The checksum of a whole object, which a bucket stores as the object's metadata."""

import io
from pathlib import Path
from typing import BinaryIO

from loki_py.base.encoding.checksum import crc32c, crc32c_of_all
from loki_py.errors import TruncatedData

CHECKSUM_NAME = "crc32c"
"""The name of the metadata that holds the CRC-32C, in hex."""

READ_BYTES = 8 << 20


def opened(source: bytes | Path) -> BinaryIO:
    return io.BytesIO(source) if isinstance(source, bytes) else source.open("rb")


def checksum_of(file: BinaryIO) -> str:
    """Read a file to its end, and return the value of its `CHECKSUM_NAME`."""
    crc = crc32c_of_all(iter(lambda: file.read(READ_BYTES), b""))
    return f"{crc:08x}"


def check_checksum(data: bytes, checksum: str | None) -> None:
    """Raise TruncatedData, which is retried: the next response may be intact."""
    if checksum is not None and checksum != f"{crc32c(data):08x}":
        raise TruncatedData(f"object has CRC-32C {crc32c(data):08x}, not {checksum}")
