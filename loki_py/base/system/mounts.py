"""Find the mount that a folder is on. Only Linux lists its mounts."""

import os
import re
from pathlib import Path
from typing import NamedTuple

from loki_py.base.system.resources import mount_table

_ESCAPE = re.compile(r"\\([0-7]{3})")


class Mount(NamedTuple):
    """A folder of a file system, and where it appears.

    Attributes:
        source: the folder's path within its file system.
        filesystem: the type, such as `ext4`; "" if unknown.
    """

    point: Path
    source: str
    filesystem: str
    is_read_only: bool


def mount_of(folder: Path, root: Path = Path("/")) -> Mount:
    """Return the mount that has the folder, or would have it if it existed."""
    target = Path(os.path.realpath(folder))
    found = Mount(Path("/"), "/", "", is_read_only=False)
    for line in mount_table(root):
        places, _, device = line.partition(" - ")
        source, name, options = map(_unescaped, places.split()[3:6])
        point = Path(name)
        if target.is_relative_to(point) and point.is_relative_to(found.point):
            found = Mount(point, source, device.split()[0], "ro" in options.split(","))
    return found


def _unescaped(text: str) -> str:
    return _ESCAPE.sub(lambda found: chr(int(found[1], 8)), text)
