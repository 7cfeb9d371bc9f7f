"""An object store in a directory: one file per object, written and then renamed.

The guarantees of `ObjectStore` hold on any file system whose rename is atomic
and whose fsync is reliable. Several processes may share the directory.
"""

import contextlib
import fcntl
import os
import secrets
import stat
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from loki_py.base.runtime.lru import Lru
from loki_py.base.system.durable_files import write_paced
from loki_py.base.system.file_errors import explained
from loki_py.base.system.folders import make_folder, sync_folder
from loki_py.base.system.linux import is_cached
from loki_py.errors import ObjectNotFound, Unavailable
from loki_py.storage import journal
from loki_py.storage.abc import check_key, check_prefix, is_key
from loki_py.storage.ranges import RangeInput

UNFINISHED_FOLDER = ".unfinished"
"""Objects are written here before they are renamed; no key starts with a dot."""

TAIL_BYTES = 32 << 10
"""Minimum tail read when an object is opened; it covers the footer of most packs."""

CACHED_READS_MIN = 64
"""After this many consecutive page cache hits, further reads are expected to hit."""

DURABLE_FOLDERS_MAX = 20_000
"""A store remembers for this many folders that it has synced their parents."""


class FilesystemStore:
    """An `ObjectStore` below one directory.

    Args:
        has_journal: whether to record changes for backups; see `journal`.
    """

    def __init__(self, root: Path, *, has_journal: bool = False) -> None:
        self._root = root
        self._has_journal = has_journal
        self._unfinished = root / UNFINISHED_FOLDER
        self._cached_reads = CACHED_READS_MIN
        self._durable = Lru[bool](DURABLE_FOLDERS_MAX)

    @property
    def has_slow_reads(self) -> bool:
        """Whether one of the last reads was not served by the page cache."""
        return self._cached_reads < CACHED_READS_MIN

    def start(self) -> None:
        """Make the directory; remove the temporary files of interrupted puts.

        Raises: Unavailable if the directory cannot be written.
        """
        with _translating_os_errors(self._root):
            make_folder(self._unfinished)
            if self._has_journal:
                journal.begin(self._root)
                with contextlib.suppress(Unavailable):  # for `ledger`; the disk is full
                    FilesystemStore(self._root / journal.FOLDER).start()
            for leftover in self._unfinished.iterdir():
                _remove_unless_in_use(leftover)

    def put(self, key: str, source: bytes | Path) -> None:
        """Write a temporary file, sync it, rename it, and sync its folder."""
        target = self._path_of(key)
        with _translating_os_errors(key):
            unfinished = self._unfinished / secrets.token_hex(8)
            try:
                with unfinished.open("xb") as file:
                    # The lock keeps another process's `start` from deleting the file.
                    fcntl.flock(file, fcntl.LOCK_EX)
                    if isinstance(source, Path):
                        with source.open("rb") as data:
                            write_paced(file, iter(partial(data.read, 1 << 20), b""))
                    else:
                        write_paced(file, [source])
                    self._make_folder(target.parent)
                    unfinished.rename(target)
            except BaseException:
                unfinished.unlink(missing_ok=True)
                raise
            sync_folder(target.parent)
        if self._is_recorded(key):
            journal.note_added(self._root, key)

    def get(self, key: str) -> bytes:
        path = self._path_of(key)
        with _translating_not_found(key):
            return path.read_bytes()

    def open_input(self, key: str, tail_bytes: int = 0) -> RangeInput:
        """Return the file for reading by ranges; no descriptor stays open.

        The file is not memory-mapped: other programs may write to the directory, and
        reading a mapped file that was truncated would crash the process.
        """
        size = self.size(key)
        fetch = partial(self._read_range, self._root / key, key)
        start = max(size - max(tail_bytes, TAIL_BYTES), 0)
        tail = start, fetch(start, size - start)
        return RangeInput(fetch, size=size, held=tail)

    def list(self, prefix: str) -> Iterator[str]:
        """Yield keys folder by folder; memory use is bounded by the largest folder."""
        check_prefix(prefix)
        above = prefix[: prefix.rfind("/") + 1]
        with _translating_os_errors(f"{prefix}*"):
            yield from _keys_below(self._root, above, prefix)

    def folders(self, prefix: str) -> Iterator[str]:
        """Yield the names of folders, including empty ones."""
        check_prefix(prefix)
        with _translating_os_errors(f"{prefix}*"):
            entries = _entries_of(self._root, prefix)
            yield from sorted(entry.name for entry in entries if entry.is_dir())

    def delete(self, key: str) -> None:
        """Remove the file, durably; its folder stays."""
        path = self._path_of(key)
        with (
            journal.removing(self._root, [key] if self._is_recorded(key) else []),
            contextlib.suppress(ObjectNotFound),
            _translating_not_found(key),
        ):
            path.unlink()
            sync_folder(path.parent)

    def size(self, key: str) -> int:
        with _translating_not_found(key):
            found = self._path_of(key).stat()
        if not stat.S_ISREG(found.st_mode):
            raise ObjectNotFound(f"no object {key}")
        return found.st_size

    def _is_recorded(self, key: str) -> bool:
        return self._has_journal and journal.lasting_of(key) is not None

    def _path_of(self, key: str) -> Path:
        check_key(key)
        return self._root / key

    def _read_range(self, path: Path, key: str, offset: int, length: int) -> bytes:
        """Return `length` bytes from `offset`, or fewer if the file ends first."""
        with _translating_not_found(key):
            # Searches read many short ranges; a file object costs more than the read.
            descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            try:
                # Threads may overwrite each other's counts; the count is only a hint.
                is_hit = is_cached(descriptor, offset + length // 2)
                self._cached_reads = self._cached_reads + 1 if is_hit else 0
                return _read_at(descriptor, offset, length)
            finally:
                os.close(descriptor)

    def _make_folder(self, folder: Path) -> None:
        """Create a folder below the root, and make the path to it durable."""
        if folder == self._root or (folder.is_dir() and self._durable.get(folder)):
            return
        self._durable.drop(folder)
        self._make_folder(folder.parent)
        # An existing folder is synced too: another process may have just created it.
        folder.mkdir(exist_ok=True)
        sync_folder(folder.parent)
        self._durable.put(folder, True)


@contextlib.contextmanager
def _translating_os_errors(what: object) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise Unavailable(f"object store: {what}: {explained(error)}") from error


@contextlib.contextmanager
def _translating_not_found(key: str) -> Iterator[None]:
    with _translating_os_errors(key):
        try:
            yield
        except (FileNotFoundError, NotADirectoryError, IsADirectoryError) as error:
            raise ObjectNotFound(f"no object {key}") from error


def _read_at(descriptor: int, offset: int, length: int) -> bytes:
    found = os.pread(descriptor, length, offset)
    while len(found) < length:
        # A short read: more than 2 GB were requested, or a signal interrupted it.
        more = os.pread(descriptor, length - len(found), offset + len(found))
        if not more:
            break
        found += more
    return found


def _keys_below(root: Path, folder: str, prefix: str) -> Iterator[str]:
    """Yield the keys below a folder ("" or ending in a slash), sorted as strings."""
    entries = _entries_of(root, folder)
    keys = (folder + entry.name + ("/" if entry.is_dir() else "") for entry in entries)
    for key in sorted(key for key in keys if key.startswith(prefix)):
        if key.endswith("/"):
            yield from _keys_below(root, key, prefix)
        else:
            yield key


def _entries_of(root: Path, folder: str) -> list[os.DirEntry[str]]:
    """Return the entries of a folder whose names make valid keys.

    The `lost+found` of a mounted volume, which only root may read, is left out.
    """
    try:
        with os.scandir(root / folder) as entries:
            named = [(folder + entry.name, entry) for entry in entries]
    except FileNotFoundError, NotADirectoryError:
        return []
    return [entry for key, entry in named if is_key(key) and key != "lost+found"]


def _remove_unless_in_use(leftover: Path) -> None:
    gone_or_in_use = contextlib.suppress(FileNotFoundError, BlockingIOError)
    # On NFS, the lock needs a file that is open for writing.
    with gone_or_in_use, leftover.open("r+b") as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        leftover.unlink()
