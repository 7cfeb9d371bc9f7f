"""Notice that a folder of a single process is not the one that it used before.

The folders of the WAL and the block files each have a *mark*, an empty file with an id
in its name. The data directory has a *record* of each mark whose folder may hold
entries that are nowhere else (docs/formats/store-marks.md). Members of a cluster have
etcd for that, and the object store has a `store_record`. Blocking.
"""

import re
from dataclasses import dataclass
from pathlib import Path

from loki_py.base.encoding.ulid import ULID_PATTERN
from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.durable_files import write_durably
from loki_py.base.system.folders import make_folder, sync_folder
from loki_py.config.schema import Config
from loki_py.datadir import store_record
from loki_py.datadir.store_record import OBJECTS, RECORDS
from loki_py.ingester.wal.segment_file import segment_numbers
from loki_py.storage.identity import FOLDER

WAY_BACK = "mount its volume, correct the configuration or restore a backup"

_RECORD = re.compile(rf"(wal|blocks|{OBJECTS})-({ULID_PATTERN})")
_MARK = re.compile(rf"volume-({ULID_PATTERN})")

log = logger_of("ingester")


def mark_of(record_name: str) -> tuple[str, str] | None:
    """Return the default name of a record's folder, and the name of its mark."""
    if match := store_record.NAME.fullmatch(record_name):
        return OBJECTS, f"{FOLDER}/{match[1]}"  # a folder with the store's marks
    match = _RECORD.fullmatch(record_name)
    return (match[1], f"volume-{match[2]}") if match else None


def folders_of(config: Config) -> dict[str, Path]:
    """Return the folders by their default names, in the order that entries take."""
    folders = {"wal": config.wal_directory, "blocks": config.block_directory}
    if not (storage := config.common.storage).remote:
        default = Path(config.common.path_prefix, OBJECTS)
        folders[OBJECTS] = storage.filesystem.chunks_directory or str(default)
    return {name: Path(folder) for name, folder in folders.items()}


@dataclass(frozen=True, slots=True)
class Record:
    """A record's file, the default name of its folder, and what that should contain."""

    path: Path
    name: str
    folder: Path
    mark_name: str

    @property
    def is_missing(self) -> bool:
        return not (self.folder / self.mark_name).exists()

    @property
    def moved_from(self) -> str:
        """The folder that had the mark, if the configuration now has another."""
        place = self.path.read_text("utf-8", "replace").rpartition("\n")[2]
        former = self.path.parent.parent / place
        is_same = not place or former.resolve() == self.folder.resolve()
        return "" if is_same else str(former)

    @property
    def problem(self) -> str:
        former = self.moved_from
        return (
            f"{self.folder} is empty, or is not the folder that the store used: "
            f"it lacks {self.mark_name}{f', which was in {former}' if former else ''}"
        )

    @property
    def remedy(self) -> str:
        return (
            f"{WAY_BACK}; or, to go on without its entries, delete {self.path} and "
            "start again"
        )

    def forget(self) -> None:
        self.path.unlink(missing_ok=True)
        sync_folder(self.path.parent)


class Volumes:
    """The marks and records of one configuration. All methods may raise OSError."""

    def __init__(self, config: Config) -> None:
        self._data = Path(config.common.path_prefix)
        self._folders = {} if config.is_clustered else folders_of(config)
        self._objects = Path(config.chunks_directory)

    def missing(self) -> list[Record]:
        return [each for each in self._records() if each.is_missing]

    def open(self, new_id: str) -> list[Record]:
        """Record the local folders in use; return the records of missing ones."""
        missing = [each for each in self.missing() if each.name != OBJECTS]
        for name in ("wal", "blocks"):
            folder = self._folders[name]
            try:
                self._record(name, folder, new_id)
            except OSError as error:  # a full disk must not stop what frees it
                log.warning("volume not recorded", path=str(folder), reason=str(error))
        return missing

    def close(self, *, is_flushed: bool) -> None:
        """Forget the folders that the stopped ingester has left no entries in."""
        is_cut = not segment_numbers(self._folders["wal"])
        is_empty = {"wal": is_cut, "blocks": is_cut and is_flushed}
        try:
            for record in self._records():
                if is_empty.get(record.name) and not record.is_missing:
                    record.forget()
        except OSError as error:
            log.warning("volume still recorded", reason=str(error))

    def _records(self) -> list[Record]:
        records = []
        for path in sorted((self._data / RECORDS).glob("*")):
            if (mark := mark_of(path.name)) and mark[0] in self._folders:
                name, mark_name = mark
                is_store = mark_name.startswith(FOLDER)  # it is below the prefix
                folder = self._objects if is_store else self._folders[name]
                records.append(Record(path, name, folder, mark_name))
        return records

    def _record(self, name: str, folder: Path, new_id: str) -> None:
        make_folder(folder)
        marks = filter(None, (_MARK.fullmatch(p.name) for p in folder.glob("volume-*")))
        mark_id = min((each[1] for each in marks), default=new_id)
        if mark_id == new_id:
            (folder / f"volume-{mark_id}").touch()
            sync_folder(folder)
        is_inside = folder.is_relative_to(self._data)
        place = folder.relative_to(self._data) if is_inside else folder.absolute()
        path, content = self._data / RECORDS / f"{name}-{mark_id}", bytes(place)
        if not (path.exists() and path.read_bytes() == content):
            make_folder(path.parent)
            write_durably(path, [content])
