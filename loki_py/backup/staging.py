"""Copy the folders of a running store, as a crash would leave them. Blocking.

Entries move from the WAL to block files to objects, and each file is deleted only once
the next has its entries. So folders are copied in that order, and a file that vanishes
is left out. Objects also replace each other, within a tenant's folder. Such a folder is
therefore listed again until the copy has just what one listing shows.

New and changed files are *staged* in a folder of their own, so that they can be checked
before they change the backup. A *place* is the path of a file relative to the backup.
"""

import os
import shutil
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import get_args

from loki_py.base.system.durable_files import write_paced
from loki_py.base.system.folders import sync_folder
from loki_py.errors import Unavailable
from loki_py.model.object_keys import ObjectKind
from loki_py.storage import journal
from loki_py.storage.filesystem import UNFINISHED_FOLDER

IN_THE_WAL = "loki-py"
"""The data directory, or the parent of the block files, inside the WAL's folder."""

LISTINGS_MAX = 50
"""How often the folder of one tenant is listed before the backup fails."""

READ_BYTES = 1 << 20

STAGED = ".building"

_WHOLE, _FORMER = ".whole", ".former"
"""Release 0.3.0 built a whole copy, and then swapped its folders with the former."""

_IGNORED = frozenset({UNFINISHED_FOLDER, journal.FOLDER, "lost+found"})


@dataclass(slots=True)
class Copied:
    """The files of the store, and how many of their bytes had to be copied."""

    files_count: int = 0
    size_bytes: int = 0
    new_bytes: int = 0


@dataclass(slots=True)
class Staging:
    """One update of a backup, which nobody else may use meanwhile.

    All methods may raise OSError.

    Attributes:
        on_file: called before each file, with the progress.
        sizes: the files of the store, by place.
        staged: the places of those that the backup lacks, or has with other content.
    """

    target: Path
    on_file: Callable[[Copied], None]
    copied: Copied = field(default_factory=Copied)
    sizes: dict[str, int] = field(default_factory=dict)
    staged: set[str] = field(default_factory=set)

    def begin(self) -> None:
        """Make the backup durable as it is, if the last update was interrupted.

        That one may have renamed or deleted files without a sync, and this one relies
        on what it finds. Only a complete update removes the folder of staged files.
        """
        if (self.target / STAGED).exists():
            for folder in sorted(path for path, _, _ in os.walk(self.target)):
                sync_folder(Path(folder))
        (self.target / STAGED).mkdir(exist_ok=True)

    def path_of(self, place: str) -> Path:
        """Return where the store's version of a file is now."""
        return self.target / (STAGED if place in self.staged else "") / place

    def stage(self, source: Path, place: str) -> None:
        """Stage a file, or a folder whose files do not replace each other."""
        self._copy_all(source, place, files_in(source, place))

    def stage_objects(self, folder: Path, place: str) -> None:
        """Stage a tenant's folder. Raises: Unavailable if it never stops changing."""
        listed = files_in(folder, place)
        for _ in range(LISTINGS_MAX):
            self._copy_all(folder, place, listed)
            before, listed = listed, files_in(folder, place)
            if listed == before and all(each in self.sizes for each in listed):
                return
            for gone in set(before).difference(listed) & self.sizes.keys():
                self._forget(gone)
        raise Unavailable(f"{folder} changes faster than it can be copied; try again")

    def install(self, places: Collection[str]) -> None:
        """Move staged files into the backup, durably."""
        for place in sorted(places):
            (self.target / place).parent.mkdir(parents=True, exist_ok=True)
            (self.target / STAGED / place).rename(self.target / place)
            self.staged.remove(place)
        self._sync_folders_of(places)

    def remove(self, places: Collection[str]) -> None:
        """Delete files of the backup, durably, and the subfolders that become empty."""
        for place in sorted(places):
            (self.target / place).unlink()
        for folder in self._sync_folders_of(places):
            if len(folder.parts) > 1:
                with suppress(OSError):
                    (self.target / folder).rmdir()

    def _sync_folders_of(self, places: Iterable[str]) -> list[Path]:
        """Sync the folders above the places; return them, the deepest first."""
        above = {folder for place in places for folder in Path(place).parents}
        for folder in (folders := sorted(above, reverse=True)):
            sync_folder(self.target / folder)
        return folders

    def _copy_all(self, source: Path, place: str, places: Iterable[str]) -> None:
        for each in places:
            if each not in self.sizes:
                self._copy(source / Path(each).relative_to(place), each)

    def _copy(self, source: Path, place: str) -> None:
        """Copy a file as far as it is written; nothing if it is gone."""
        self.on_file(self.copied)
        try:
            file = source.open("rb")
        except FileNotFoundError:
            return
        with file:
            found, new = os.fstat(file.fileno()), self.target / STAGED / place
            if not _is_copy(self.target / place, found):
                self.staged.add(place)
            if place in self.staged and not _is_copy(new, found):
                new.parent.mkdir(parents=True, exist_ok=True)
                new.unlink(missing_ok=True)  # release 0.3.0 left links to the backup
                with new.open("xb") as copy:
                    starts = range(0, found.st_size, READ_BYTES)
                    sizes = (min(READ_BYTES, found.st_size - at) for at in starts)
                    write_paced(copy, map(file.read, sizes))
                os.utime(new, ns=(found.st_atime_ns, found.st_mtime_ns))
                self.copied.new_bytes += found.st_size
        self.sizes[place] = found.st_size
        self.copied.files_count += 1
        self.copied.size_bytes += found.st_size

    def _forget(self, place: str) -> None:
        self.staged.discard(place)
        self.copied.files_count -= 1
        self.copied.size_bytes -= self.sizes.pop(place)


def finish_swap(target: Path) -> None:
    """Finish the last renames of an interrupted backup by release 0.3.0."""
    whole, former = target / _WHOLE, target / _FORMER
    if whole.exists():
        former.mkdir(exist_ok=True)
        for new in sorted(whole.iterdir()):
            with suppress(FileNotFoundError):
                (target / new.name).rename(former / new.name)
            new.rename(target / new.name)
        whole.rmdir()
        sync_folder(target)


def remove_leftovers(target: Path, names: Collection[str]) -> None:
    """Delete the working folders of backups, unless they have other names in them."""
    for folder in (target / STAGED, target / _FORMER):
        if folder.is_dir() and all(each.name in names for each in folder.iterdir()):
            shutil.rmtree(folder)


def parts_of_store(folder: Path, place: str) -> Iterator[tuple[Path, str]]:
    """Yield the tenants' folders, the journals and all else, each with its place.

    With a prefix, the store is in a subfolder.
    """
    for entry in _entries_of(folder):
        path, own = Path(entry), f"{place}/{entry.name}"
        names = {each.name for each in _entries_of(path)}
        is_tenant = entry.name.startswith("@") or names & {*get_args(ObjectKind)}
        if names and (UNFINISHED_FOLDER in names or not is_tenant):
            yield from parts_of_store(path, own)
        else:
            yield path, own


def files_in(path: Path, place: str) -> list[str]:
    """Return the places of the files in a folder, or the place of one file."""
    return [place] if path.is_file() else [*_walked(path, place)]


def _walked(folder: Path, place: str) -> Iterator[str]:
    for entry in _entries_of(folder):
        if (place, entry.name) == ("wal", IN_THE_WAL):
            continue  # its folders have places of their own
        if entry.is_dir():
            yield from _walked(Path(entry), f"{place}/{entry.name}")
        elif entry.is_file():
            yield f"{place}/{entry.name}"


def _entries_of(folder: Path) -> list[os.DirEntry[str]]:
    if folder.name in _IGNORED:
        return []
    try:
        with os.scandir(folder) as entries:
            return sorted(entries, key=lambda each: each.name)
    except FileNotFoundError, NotADirectoryError:
        return []


def _is_copy(path: Path, original: os.stat_result) -> bool:
    """Return whether a file is a finished copy; that gets its time last."""
    try:
        own = path.stat()
    except FileNotFoundError:
        return False
    return (own.st_size, own.st_mtime_ns) == (original.st_size, original.st_mtime_ns)
