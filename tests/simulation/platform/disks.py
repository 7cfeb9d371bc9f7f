"""A simulated disk that can fill up, fail, and lose unsynced data in a power cut.

The files are real, because the store mmaps them and pyarrow opens them by name. A sync
records only what POSIX guarantees: a file's content, or a folder's entries. Syncing a
file or folder does not persist its entry in the parent folder.
"""

import errno
import os
import shutil
import stat
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from simulation.platform.scheduler import SCHEDULER

TOTAL_BYTES = 100 << 30
SYNC_S_MAX = 0.004

_SOUND = 0.1, 0.0, 1.0


@dataclass(eq=False)
class _Inode:
    """A file or folder, held open so that its inode number is not reused.

    Attributes:
        content, entries: the file's bytes or the folder's entries, as of the last sync.
    """

    descriptor: int
    is_folder: bool
    content: bytes = b""
    entries: dict[str, _Inode] = field(default_factory=dict)

    def read(self) -> bytes:
        return os.pread(self.descriptor, os.fstat(self.descriptor).st_size, 0)


class Disk:
    """The disk of one machine.

    Attributes:
        used_ratio: what `disk_usage` reports; at 1, operations that need space fail.
        error_ratio: the share of writes and syncs that fail with EIO.
        has_failed: whether any write or sync has ever failed with EIO.
        slowness: the factor by which syncs are slowed down.

    Args:
        reached: called with the name of each fault that takes effect.
    """

    def __init__(self, root: Path, reached: Callable[[str], None]) -> None:
        self.root, self._real_root = root, root.resolve()
        self._reached = reached
        self._inodes: dict[int, _Inode] = {}
        self.has_failed = False
        self.repair()
        root.mkdir()
        self.sync_all()

    @property
    def is_sound(self) -> bool:
        return (self.used_ratio, self.error_ratio, self.slowness) == _SOUND

    def repair(self) -> None:
        self.used_ratio, self.error_ratio, self.slowness = _SOUND

    def usage(self) -> shutil._ntuple_diskusage:
        used = int(TOTAL_BYTES * self.used_ratio)
        return shutil._ntuple_diskusage(TOTAL_BYTES, used, TOTAL_BYTES - used)

    def check(self, *, needs_space: bool) -> None:
        """Raise an OSError if a simulated fault makes this write fail."""
        if needs_space and self.used_ratio >= 1:
            self._reached("disk: no space")
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        if self.error_ratio and SCHEDULER.rng.random() < self.error_ratio:
            self._reached("disk: I/O error")
            self.has_failed = True
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    def sync_s(self) -> float:
        return SCHEDULER.rng.random() * SYNC_S_MAX * self.slowness

    def sync(self, descriptor: int, now_ns: int) -> None:
        link = Path(f"/proc/self/fd/{descriptor}")
        # The store also syncs all folders above its own. Some are on other file
        # systems, whose inode numbers would be confused with those of this disk.
        if not link.readlink().is_relative_to(self._real_root):
            return
        inode = self._inode_of(link)
        self._record(inode)
        os.utime(inode.descriptor, ns=(now_ns, now_ns))

    def sync_all(self) -> None:
        """Make all files and folders durable, as if an operator had run `sync`."""
        for inode in self._inodes.values():
            os.close(inode.descriptor)
        self._inodes.clear()
        pending = [self._inode_of(self.root)]
        while pending:
            self._record(inode := pending.pop())
            pending += inode.entries.values()

    def cut_power(self, survival_ratio: float) -> None:
        """Reset the files to what survives a power cut. No process may be running.

        Args:
            survival_ratio: the probability that an unsynced change is on disk anyway,
                since the kernel writes changes back in any order.
        """
        rebooted = self.root.with_suffix(".rebooted")
        self._restore(self._inode_of(self.root), rebooted, survival_ratio)
        shutil.rmtree(self.root)
        rebooted.rename(self.root)
        self.sync_all()

    def erase(self) -> None:
        shutil.rmtree(self.root)
        self.root.mkdir()
        self.repair()
        self.sync_all()

    def _restore(self, inode: _Inode, target: Path, survival_ratio: float) -> None:
        rng = SCHEDULER.rng
        if inode.is_folder:
            target.mkdir()
            old, new = inode.entries, self._entries_of(inode)
            for name in sorted(old.keys() | new.keys()):
                child = (new if rng.random() < survival_ratio else old).get(name)
                if child is not new.get(name):
                    self._reached("power cut: change of a folder lost")
                if child is not None:
                    self._restore(child, target / name, survival_ratio)
            return
        content, now = inode.content, inode.read()
        if content != now:
            self._reached("power cut: unsynced bytes")
        if rng.random() < survival_ratio:
            if now.startswith(content):
                content = now[: rng.randint(len(content), len(now))]
                if len(inode.content) < len(content) < len(now):
                    self._reached("power cut: torn write")
            else:
                content = now
        target.write_bytes(content)
        modified_ns = SCHEDULER.true_ns()
        if content == inode.content == now:
            modified_ns = os.fstat(inode.descriptor).st_mtime_ns
        os.utime(target, ns=(modified_ns, modified_ns))

    def _record(self, inode: _Inode) -> None:
        if inode.is_folder:
            inode.entries = self._entries_of(inode)
        else:
            inode.content = inode.read()

    def _entries_of(self, folder: _Inode) -> dict[str, _Inode]:
        path = f"/proc/self/fd/{folder.descriptor}"
        with os.scandir(path) as entries:
            return {
                each.name: self._inodes.get(each.inode()) or self._inode_of(each.path)
                for each in entries
            }

    def _inode_of(self, path: str | Path) -> _Inode:
        found = os.stat(path)  # noqa: PTH116
        if found.st_ino not in self._inodes:
            inode = _Inode(os.open(path, os.O_RDONLY), stat.S_ISDIR(found.st_mode))
            self._inodes[found.st_ino] = inode
        return self._inodes[found.st_ino]
