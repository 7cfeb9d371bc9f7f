"""Keep other users of the machine from reading the data."""

import os
import stat
from pathlib import Path

from loki_py.base.runtime.logs import logger_of
from loki_py.config.schema import Config

_log = logger_of("server")


def create_privately(config: Config) -> None:
    """Deny other users of this machine access to what this process creates."""
    denied = 0o027 if config.security.group_may_read else 0o077
    os.umask(os.umask(denied) | denied)


def keep_private(config: Config) -> None:
    """Deny other users of this machine access to our existing and future files.

    Existing files keep their modes, because restricting their folders is enough. The
    data directory itself keeps its mode too, because it may hold other people's files.
    """
    for_group = config.security.group_may_read
    create_privately(config)
    for name in (config.wal_directory, config.block_directory, config.chunks_directory):
        _close(Path(name), 0o007 if for_group else 0o077)


def _close(folder: Path, denied: int) -> None:
    try:
        mode = stat.S_IMODE(folder.stat().st_mode)
    except OSError:
        return  # it is created later, or opening it gives the error
    try:
        if mode & denied:
            folder.chmod(mode & ~denied)
    except OSError as error:
        _log.info(
            "a folder is readable by other users",
            folder=str(folder),
            error=error.strerror,
        )
