"""Write large files without holding up the write-ahead log.

Pushes wait for the WAL's next sync, which is delayed while the disk writes other files.
"""

from collections.abc import Callable, Iterable
from typing import BinaryIO

from loki_py.base.encoding.checksum import Buffer
from loki_py.base.system.linux import sync_data, sync_file

UNSYNCED_BYTES_MAX = 2 << 20
"""A file being written is synced after this many bytes."""


def write_paced(
    file: BinaryIO,
    buffers: Iterable[Buffer],
    *,
    sync: Callable[[int], None] = sync_data,
) -> None:
    """Write the buffers; they are durable on return. Blocking. Raises: OSError."""
    unsynced_bytes = 0
    for buffer in buffers:
        rest = memoryview(buffer).cast("B")
        while rest:
            written = file.write(rest[: UNSYNCED_BYTES_MAX - unsynced_bytes])
            rest, unsynced_bytes = rest[written:], unsynced_bytes + written
            if unsynced_bytes == UNSYNCED_BYTES_MAX:
                file.flush()
                sync(file.fileno())
                unsynced_bytes = 0
    file.flush()
    sync_file(file.fileno())
