"""Keep a service's folders usable for it while root works in them. Blocking."""

import os
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

CLOCK_SLACK_S = 60
"""How far the clock of a network file system may be behind ours."""


@contextmanager
def keeping_owners(*folders: Path) -> Iterator[None]:
    """As root, give what the block creates in each folder to that folder's owner.

    Root cannot become that user instead: the folders above may be closed to it, as
    with systemd's `DynamicUser`.
    """
    since_s = time.time() - CLOCK_SLACK_S
    try:
        yield
    finally:
        for folder in folders if os.geteuid() == 0 else ():
            if folder.is_dir() and (owner := folder.stat()).st_uid != 0:
                _hand_over(folder.resolve(), owner, since_s)


def _hand_over(top: Path, owner: os.stat_result, since_s: float) -> None:
    for _, folders, files, parent in os.fwalk(top):
        folders[:] = [name for name in folders if name != "lost+found"]
        for name in (*folders, *files):
            with suppress(FileNotFoundError):
                found = os.stat(name, dir_fd=parent, follow_symlinks=False)
                # A hard link may lead to a file outside of the folder.
                is_own = stat.S_ISDIR(found.st_mode) or found.st_nlink == 1
                if found.st_uid == 0 and found.st_ctime >= since_s and is_own:
                    os.chown(
                        name,
                        owner.st_uid,
                        owner.st_gid,
                        dir_fd=parent,
                        follow_symlinks=False,
                    )
