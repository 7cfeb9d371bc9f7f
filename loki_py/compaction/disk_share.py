"""Measure the usage of the disk that holds a single-process store's packs. Blocking."""

import os
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from shutil import disk_usage


@dataclass(frozen=True, slots=True)
class DiskShare:
    """The share of the object store's disk that this process may use.

    Folders may be relative paths, symlinks, nested, or on other disks.

    Attributes:
        share_max: the allowed fraction of the disk; above 0 and up to 1.
        objects: the folder of the object store.
        blocks: the folder of the hot tier.
        others: the other folders that only this process writes to.
    """

    share_max: float
    objects: Path
    blocks: Path
    others: Collection[Path]

    def bytes_max(self) -> int:
        return int(disk_usage(self.objects).total * self.share_max)

    def has_hot_tier(self) -> bool:
        """Return whether the hot tier is on the same disk as the object store."""
        return _device_of(self.blocks) == _device_of(self.objects)

    def object_bytes(self) -> int:
        return self._bytes_below(self.objects.resolve())

    def local_bytes(self) -> int:
        """Return the bytes that our other folders use on the object store's disk."""
        return sum(map(self._bytes_below, self._roots() - {self.objects.resolve()}))

    def _roots(self) -> set[Path]:
        return {each.resolve() for each in (self.objects, self.blocks, *self.others)}

    def _bytes_below(self, root: Path) -> int:
        """Return the size of the files below `root` on the object store's disk.

        Nested roots are skipped, so that no file counts twice.
        """
        roots, device, total = self._roots(), _device_of(self.objects), 0
        for parent, folders, names in os.walk(root):
            folders[:] = [name for name in folders if Path(parent, name) not in roots]
            # Check the folder's device, not each file's: on an overlay file system, a
            # file reports a different device than its folder.
            for name in names if _device_of(Path(parent)) == device else ():
                with suppress(FileNotFoundError):  # deleted since it was listed
                    total += Path(parent, name).lstat().st_size
        return total


def _device_of(folder: Path) -> int | None:
    try:
        return folder.stat().st_dev
    except FileNotFoundError:
        return None
