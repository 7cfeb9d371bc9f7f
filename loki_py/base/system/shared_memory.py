"""Memory that the processes of one store share; Linux only.

It is a file without a name, which others open through `/proc`. So only processes of the
same user can reach it, and nothing is left after a crash.
"""

import ctypes
import errno
import os
import secrets
import weakref
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from loki_py.base.encoding.checksum import Buffer

_MFD_CLOEXEC = 1
_libc = ctypes.CDLL(None, use_errno=True)


class Address(NamedTuple):
    """Where other processes find the memory; descriptors are reused, but no `name`."""

    pid: int
    descriptor: int
    name: str

    @property
    def path(self) -> Path:
        return Path(f"/proc/{self.pid}/fd/{self.descriptor}")

    def exists(self) -> bool:
        try:
            return self.name in str(self.path.readlink())
        except OSError:
            return False

    @contextmanager
    def opened(self) -> Iterator[Path]:
        """Yield a path of the memory. Raises: OSError if its owner has dropped it."""
        # O_PATH opens nothing, in case the descriptor stands for a pipe by now.
        own = Address(os.getpid(), os.open(self.path, os.O_PATH), self.name)
        try:
            if not own.exists():
                raise OSError(errno.ENOENT, "the shared memory is gone", self.name)
            yield own.path
        finally:
            os.close(own.descriptor)


class SharedMemory:
    """Can be opened while this object exists, and stays while any process maps it.

    Raises: OSError.
    """

    def __init__(self, content: Iterable[Buffer]) -> None:
        name = f"loki-py-{secrets.token_hex(8)}"
        # Pythons that are built for old C libraries lack `os.memfd_create`.
        if (descriptor := _libc.memfd_create(name.encode(), _MFD_CLOEXEC)) < 0:
            raise OSError(number := ctypes.get_errno(), os.strerror(number), name)
        weakref.finalize(self, os.close, descriptor).atexit = False
        os.fchmod(descriptor, 0o600)
        self.address = Address(os.getpid(), descriptor, name)
        for part in content:
            left = memoryview(part)
            while left:
                left = left[os.write(descriptor, left) :]
