"""Write files durably, without holding up the write-ahead log.

Pushes wait for the WAL's next sync, which is delayed while the disk writes other files.
"""

import contextlib
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import BinaryIO

from loki_py.base.encoding.checksum import Buffer
from loki_py.base.system.folders import sync_folder
from loki_py.base.system.linux import sync_data, sync_file

TEMPORARY_SUFFIX = ".tmp"

UNSYNCED_BYTES_MAX = 2 << 20
"""A file being written is synced after this many bytes."""


def write_durably(
    path: Path,
    buffers: Iterable[Buffer],
    *,
    sync: Callable[[int], None] = sync_data,
    sync_names: Callable[[Path], None] = sync_folder,
) -> None:
    """Write a file atomically and durably. Blocking.

    If syncing the folder fails, a new file is removed. That removal is not durable
    either, so after a crash the complete file may exist. A file that has replaced
    another one is not removed.

    Args:
        sync: makes the bytes written so far durable.
        sync_names: makes the names in a folder durable.

    Raises: OSError.
    """
    unwanted = temporary = path.with_name(path.name + TEMPORARY_SUFFIX)
    is_new = not path.exists()
    try:
        with temporary.open("wb") as opened:
            write_paced(opened, buffers, sync=sync)
        temporary.rename(path)
        unwanted = path if is_new else temporary
        sync_names(path.parent)
    except BaseException:
        with contextlib.suppress(OSError):
            unwanted.unlink(missing_ok=True)
        raise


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
