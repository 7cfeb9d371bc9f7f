"""CRC-32C (Castagnoli) of any buffer."""

from collections.abc import Iterable
from typing import Any

import pyarrow as pa
from crc32c import crc32c as _extended

type Buffer = Any
"""bytes, a pyarrow Buffer, or any other object with the buffer protocol."""


def crc32c(buffer: Buffer, *, seed: int = 0) -> int:
    """Return the CRC-32C of a buffer, continuing from the CRC `seed`."""
    if not isinstance(buffer, bytes | pa.Buffer):
        # The C function takes only read-only buffers; wrapping a writable buffer in a
        # pyarrow Buffer avoids a copy.
        buffer = pa.py_buffer(buffer)
    crc: int = _extended(buffer, seed)
    return crc


def crc32c_of_all(buffers: Iterable[Buffer], *, seed: int = 0) -> int:
    """Return the CRC-32C of the buffers as if they were joined."""
    for buffer in buffers:
        seed = crc32c(buffer, seed=seed)
    return seed
