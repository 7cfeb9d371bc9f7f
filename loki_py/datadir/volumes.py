"""Notice that a folder of a single process is not the one that it used before.

Each folder has a *mark*, an empty file with an id in its name. The data directory has a
*record* of each mark whose folder may hold entries that are nowhere else
(docs/formats/store-marks.md). Members of a cluster have etcd for that. Blocking.
"""

import re
from dataclasses import dataclass
from pathlib import Path

from loki_py.base.encoding.ulid import ULID_PATTERN
from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.durable_files import write_durably
from loki_py.base.system.folders import make_folder, sync_folder
from loki_py.config.schema import Config
from loki_py.errors import ConfigInvalid
from loki_py.ingester.wal.segment_file import segment_numbers

OBJECTS = "chunks"
"""The name of the object store's folder in records and backups."""

RECORDS = "volumes"
"""The folder of the records, in the data directory."""

_RECORD = re.compile(rf"(wal|blocks|{OBJECTS})-({ULID_PATTERN})")
_MARK = re.compile(rf"volume-({ULID_PATTERN})")

log = logger_of("ingester")


def mark_of(record_name: str) -> tuple[str, str] | None:
    """Return the default name of a record's folder, and the name of its mark."""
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
    """A record's file, the default name of its folder, and where its mark should be."""

    path: Path
    name: str
    mark: Path

    @property
    def moved_from(self) -> str:
        """The folder that had the mark, if the configuration now has another."""
        former = self.path.parent.parent / self.path.read_text("utf-8", "replace")
        return "" if former.resolve() == self.mark.parent.resolve() else str(former)

    @property
    def problem(self) -> str:
        former = self.moved_from
        return (
            f"{self.mark.parent} is empty, or is not the folder that the store used: "
            f"it lacks {self.mark.name}{f', which was in {former}' if former else ''}"
        )

    @property
    def remedy(self) -> str:
        return (
            "mount its volume, correct the configuration or restore a backup; or, to "
            f"go on without its entries, delete {self.path} and start again"
        )


class Volumes:
    """The marks and records of one configuration. All methods may raise OSError."""

    def __init__(self, config: Config) -> None:
        self._data = Path(config.common.path_prefix)
        self._folders = {} if config.is_clustered else folders_of(config)

    def missing(self) -> list[Record]:
        return [each for each in self._records() if not each.mark.exists()]

    def open(self, new_id: str) -> tuple[str, ...]:
        """Record the folders in use; return a warning for each that is missing.

        Raises: ConfigInvalid if the folder of the objects is missing.
        """
        warnings = []
        for record in self.missing():
            if record.name == OBJECTS:
                raise ConfigInvalid(f"{record.problem}; {record.remedy}")
            log.error("a volume is missing", reason=record.problem)
            warnings += [f"entries may be missing: {record.problem}; {record.remedy}"]
        for name, folder in self._folders.items():
            try:
                self._record(name, folder, new_id)
            except OSError as error:  # a full disk must not stop what frees it
                log.warning("volume not recorded", path=str(folder), reason=str(error))
        return tuple(warnings)

    def store_mark(self) -> Path | None:
        return next((r.mark for r in self._records() if r.name == OBJECTS), None)

    def close(self, *, is_flushed: bool) -> None:
        """Forget the folders that the stopped ingester has left no entries in."""
        is_cut = not segment_numbers(self._folders["wal"])
        is_empty = {"wal": is_cut, "blocks": is_cut and is_flushed}
        try:
            for record in self._records():
                if is_empty.get(record.name) and record.mark.exists():
                    record.path.unlink()
                    sync_folder(record.path.parent)
        except OSError as error:
            log.warning("volume still recorded", reason=str(error))

    def _records(self) -> list[Record]:
        paths = sorted((self._data / RECORDS).glob("*"))
        marks = ((path, mark_of(path.name)) for path in paths)
        return [
            Record(path, mark[0], self._folders[mark[0]] / mark[1])
            for path, mark in marks
            if mark and mark[0] in self._folders
        ]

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
