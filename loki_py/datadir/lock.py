"""The lock that lets one process at a time use a data directory."""

import fcntl
import os
from dataclasses import dataclass
from pathlib import Path

from loki_py.base.system.file_errors import remedy_for
from loki_py.base.system.folders import make_folder
from loki_py.errors import NotReady

LOCK_NAME = "lock"


@dataclass(slots=True)
class DataLock:
    """Locks a directory from `start` to `stop`, or in a `with` block.

    The lock is released at once if its process is killed, so a new process can start.
    """

    directory: Path
    _descriptor: int = -1

    async def start(self) -> None:
        self.__enter__()

    async def stop(self) -> None:
        self.__exit__()

    def __enter__(self) -> None:
        """Make the directory and take its lock.

        Raises: NotReady if another process has the lock or the directory cannot be
        made; OSError.
        """
        try:
            make_folder(self.directory)
        except OSError as error:
            raise NotReady(
                f"cannot create the directory {self.directory}: {error.strerror}"
                f"{remedy_for(error)}"
            ) from None
        path = self.directory / LOCK_NAME
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            raise NotReady(f"{self.directory} is in use by another process") from None
        self._descriptor = descriptor

    def __exit__(self, *_: object) -> None:
        os.close(self._descriptor)
        self._descriptor = -1
