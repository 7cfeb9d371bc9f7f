"""Create folders, and make their directory entries durable. Blocking."""

import os
from pathlib import Path

from loki_py.base.system.linux import sync_file


def make_folder(folder: Path) -> None:
    """Create the folder and its parents, and fsync all of them.

    Existing folders are synced too: a killed process may have just created them.
    """
    chain = [folder.absolute(), *folder.absolute().parents]
    changed = {path.parent for path in chain if not path.exists()}
    folder.mkdir(parents=True, exist_ok=True)
    for path in chain:
        try:
            sync_folder(path)
        except OSError:  # we may not be allowed to open a folder far above ours
            if path in changed:
                raise


def sync_folder(folder: Path) -> None:
    """Make the folder's directory entries durable."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        sync_file(descriptor)
    finally:
        os.close(descriptor)
