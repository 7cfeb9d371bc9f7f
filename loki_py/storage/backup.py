"""Copy the folders of a running store, as a crash would leave them. Blocking.

Entries move from the WAL to block files to objects, and each file is deleted only once
the next has its entries. So folders are copied in that order, and a file that vanishes
is left out. Objects also replace each other, within a tenant's folder. Such a folder is
therefore listed again until the copy has just what one listing shows.

The new copy is built beside the former one, with links to its unchanged files, and then
replaces it. An interrupted backup thus leaves the former one as it was.
"""

import os
import shutil
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from loki_py.base.system.folders import sync_folder
from loki_py.base.system.paced_writes import write_paced
from loki_py.errors import Unavailable
from loki_py.storage.filesystem import UNFINISHED_FOLDER

OBJECTS = "chunks"
"""The name of the object store's folder in a backup."""

LISTINGS_MAX = 50
"""How often the folder of one tenant is listed before the backup fails."""

READ_BYTES = 1 << 20

_BUILT, _WHOLE, _FORMER = ".building", ".whole", ".former"
_IGNORED = frozenset({UNFINISHED_FOLDER, "lost+found"})


@dataclass(slots=True)
class Copied:
    """The files of a backup, and how many of their bytes it had to copy."""

    files_count: int = 0
    size_bytes: int = 0
    new_bytes: int = 0


def back_up(
    sources: Mapping[str, Path], target: Path, on_file: Callable[[Copied], None]
) -> Copied:
    """Replace the copies in `target`, which nobody else may use meanwhile.

    Args:
        sources: the files and folders by their names in the backup, in the order in
            which entries move. One that is missing leaves its former copy.
        on_file: called before each file, with the progress.

    Raises: OSError; Unavailable if the objects change faster than they are copied.
    """
    _replace_former(target)
    (target / _BUILT).mkdir(exist_ok=True)
    copier = _Copier(target, on_file)
    for name, source in sources.items():
        if source.is_file():
            copier.copy(source, Path(name))
        elif name == OBJECTS and source.is_dir():
            copier.copy_objects(source)
        elif source.is_dir():
            copier.copy_folder(source, Path(name), _files_in(source))
    copier.finish()
    (target / _BUILT).rename(target / _WHOLE)
    sync_folder(target)
    _replace_former(target)
    return copier.copied


def is_half_replaced(target: Path) -> bool:
    """Return whether a backup was interrupted between its last renames."""
    return (target / _WHOLE).exists()


def _replace_former(target: Path) -> None:
    """Move a whole new copy into its place, also after an interruption."""
    whole, former = target / _WHOLE, target / _FORMER
    if whole.exists():
        former.mkdir(exist_ok=True)
        for new in sorted(whole.iterdir()):
            with suppress(FileNotFoundError):
                (target / new.name).rename(former / new.name)
            new.rename(target / new.name)
        whole.rmdir()
        sync_folder(target)
    if former.exists():
        shutil.rmtree(former)


@dataclass(slots=True)
class _Copier:
    """Fills the folder of the new copy; paths are relative to that."""

    target: Path
    on_file: Callable[[Copied], None]
    copied: Copied = field(default_factory=Copied)
    _sizes: dict[Path, int] = field(default_factory=dict)

    def copy_objects(self, root: Path) -> None:
        (self.target / _BUILT / OBJECTS).mkdir(exist_ok=True)
        for folder in _entries_of(root):
            place = Path(OBJECTS, folder.name)
            if folder.is_dir():
                self._copy_until_unchanged(Path(folder), place)
            else:
                self.copy(Path(folder), place)

    def _copy_until_unchanged(self, folder: Path, place: Path) -> None:
        listed = _files_in(folder)
        for _ in range(LISTINGS_MAX):
            self.copy_folder(folder, place, listed)
            before, listed = listed, _files_in(folder)
            if listed == before and all(place / each in self._sizes for each in listed):
                return
            for gone in set(before).difference(listed):
                self._note(place / gone, None)
        raise Unavailable(f"{folder} changes faster than it can be copied; try again")

    def copy_folder(self, folder: Path, place: Path, files: list[Path]) -> None:
        (self.target / _BUILT / place).mkdir(parents=True, exist_ok=True)
        for each in files:
            if place / each not in self._sizes:
                self.copy(folder / each, place / each)

    def copy(self, source: Path, place: Path) -> None:
        """Copy a file as far as it is written; nothing if it is gone."""
        self.on_file(self.copied)
        try:
            file = source.open("rb")
        except FileNotFoundError:
            return
        with file:
            found, new = os.fstat(file.fileno()), self.target / _BUILT / place
            new.parent.mkdir(parents=True, exist_ok=True)
            if not (_is_copy(new, found) or _linked(self.target / place, new, found)):
                new.unlink(missing_ok=True)  # it may be a link to the former copy
                with new.open("xb") as copy:
                    starts = range(0, found.st_size, READ_BYTES)
                    sizes = (min(READ_BYTES, found.st_size - at) for at in starts)
                    write_paced(copy, map(file.read, sizes))
                os.utime(new, ns=(found.st_atime_ns, found.st_mtime_ns))
                self.copied.new_bytes += found.st_size
        self._note(place, found.st_size)

    def finish(self) -> None:
        """Remove what an interrupted backup or a former listing left, and sync."""
        built = self.target / _BUILT
        for place in _files_in(built):
            if place not in self._sizes:
                (built / place).unlink()
        for folder, _, _ in os.walk(built):
            sync_folder(Path(folder))

    def _note(self, place: Path, size_bytes: int | None) -> None:
        self.copied.size_bytes += (size_bytes or 0) - self._sizes.pop(place, 0)
        if size_bytes is not None:
            self._sizes[place] = size_bytes
        self.copied.files_count = len(self._sizes)


def _is_copy(path: Path, original: os.stat_result) -> bool:
    """Return whether a file is a finished copy; that gets its time last."""
    try:
        own = path.stat()
    except FileNotFoundError:
        return False
    return (own.st_size, own.st_mtime_ns) == (original.st_size, original.st_mtime_ns)


def _linked(former: Path, new: Path, original: os.stat_result) -> bool:
    if not _is_copy(former, original):
        return False
    try:
        new.unlink(missing_ok=True)
        new.hardlink_to(former)
    except OSError:  # the file system has no links
        return False
    return True


def _files_in(folder: Path) -> list[Path]:
    return [*_walked(folder, Path())]


def _walked(folder: Path, above: Path) -> Iterator[Path]:
    for entry in _entries_of(folder):
        if entry.is_dir():
            yield from _walked(Path(entry), above / entry.name)
        elif entry.is_file():
            yield above / entry.name


def _entries_of(folder: Path) -> list[os.DirEntry[str]]:
    try:
        with os.scandir(folder) as entries:
            found = [each for each in entries if each.name not in _IGNORED]
    except FileNotFoundError:
        return []
    return sorted(found, key=lambda each: each.name)
