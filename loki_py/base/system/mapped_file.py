"""Read-only memory-mapped files that keep no descriptor open and report damage.

Touching a mapped page that was truncated away, or that the disk cannot read, kills the
process with SIGBUS. `check` probes the pages first, so only damage that occurs between
the check and the use can still cause SIGBUS.
"""

import ctypes
import mmap
import os
import time
import weakref
from pathlib import Path

import pyarrow as pa

from loki_py.base.system.linux import read_pages, release_pages
from loki_py.errors import CorruptData, TruncatedData

_VISITED_BYTES_MAX = 192 << 10
"""Up to this size, `check` probes every page; asking `mincore` first is slower."""

TRUSTED_S = 60
"""How long verified checksums stay valid, unless the file is modified."""

_FAILED = ctypes.c_void_p(-1).value

_libc = ctypes.CDLL(None, use_errno=True)
_libc.mmap.restype = ctypes.c_void_p
_libc.mmap.argtypes = [
    ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int, ctypes.c_int, ctypes.c_int,
    ctypes.c_long,
]  # fmt: skip
_libc.munmap.argtypes = [ctypes.c_void_p, ctypes.c_size_t]

# mincore never waits for the disk, so it need not release the GIL.
_mincore = ctypes.PyDLL(None).mincore
_mincore.argtypes = [ctypes.c_void_p, ctypes.c_size_t, ctypes.c_char_p]
_BYTE = ctypes.c_char * 1


class MappedFile:
    """A file that stays mapped while this object or one of its buffers is in use.

    `mmap.mmap` would keep a descriptor for each file, and descriptors are limited.

    Attributes:
        size_bytes: length of the file when it was opened.
        modified_ns: the file's modification time.
    """

    def __init__(self, path: Path) -> None:
        """Map the file.

        Raises: OSError; TruncatedData if it is empty.
        """
        self._path = path
        with path.open("rb") as opened:
            found = os.fstat(opened.fileno())
            self.size_bytes, self.modified_ns = found.st_size, found.st_mtime_ns
            if self.size_bytes == 0:
                raise TruncatedData(f"{path.name} is empty")
            access = mmap.PROT_READ, mmap.MAP_SHARED, opened.fileno(), 0
            address = _libc.mmap(None, self.size_bytes, *access)
        if address == _FAILED:
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number), str(path))
        self._address: int = address
        unmap = weakref.finalize(self, _libc.munmap, address, self.size_bytes)
        unmap.atexit = False  # threads may still read

    def buffer(self) -> pa.Buffer:
        """Return the whole file as a buffer; not cached, to avoid a reference cycle."""
        return pa.foreign_buffer(self._address, self.size_bytes, self)

    def check(self, offset: int, length: int) -> None:
        """Check that these bytes are readable, by having the OS load their pages.

        Raises: CorruptData if they cannot be read.
        """
        start = offset & -mmap.PAGESIZE
        end = min(offset + length, self.size_bytes)
        last_page = max(end - 1, start) & -mmap.PAGESIZE
        if length > _VISITED_BYTES_MAX and self._is_cached(start, last_page - start):
            start = last_page
        length = end - start
        is_readable = read_pages(self._address + start, length)
        if is_readable:
            return
        left = self._path.stat().st_size if self._path.exists() else self.size_bytes
        if is_readable is None and end <= left:
            return  # the system cannot probe pages, but the file is long enough
        if left < self.size_bytes:
            raise TruncatedData(
                f"{self._path.name} was truncated from {self.size_bytes} "
                f"to {left} bytes"
            )
        raise CorruptData(
            f"the disk cannot read {self._path.name} between bytes {start} and "
            f"{start + length}"
        )

    def check_again(self, offset: int, length: int) -> None:
        """A faster `check` for bytes checked before; assumes no truncation since."""
        start = offset & -mmap.PAGESIZE
        if not self._is_cached(start, offset + length - start):
            self.check(offset, length)

    def state(self) -> tuple[int, ...]:
        """Return a value that changes when checksums must be verified again."""
        period = int(time.monotonic() / TRUSTED_S)
        try:
            found = self._path.stat()
        except FileNotFoundError:  # deleted, and still mapped
            return (period,)
        return period, found.st_mtime_ns, found.st_size

    def _is_cached(self, start: int, length: int) -> bool:
        """Return whether the system has all these pages in memory.

        This takes a thirtieth of the time of `madvise`, which visits each page. But
        `mincore` can miss a truncation, so `check` always visits the last page.
        """
        cached = bytearray(max(-(-length // mmap.PAGESIZE), 1))
        failed: int = _mincore(self._address + start, length, _BYTE.from_buffer(cached))
        return failed == 0 and 0 not in cached

    def release_pages(self) -> None:
        """Release the mapped pages; a later read only has to fault them in again."""
        release_pages(self._address, self.size_bytes)
