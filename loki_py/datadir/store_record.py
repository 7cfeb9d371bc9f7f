"""The record of a single process's object store, and the move to another place.

    volumes/store-<store id>     see docs/formats/store-marks.md

It takes the place of a cluster's key in etcd. Blocking.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from loki_py.base.encoding.ulid import ULID_PATTERN
from loki_py.base.system.durable_files import write_durably
from loki_py.base.system.folders import make_folder, sync_folder
from loki_py.config.schema import Config
from loki_py.errors import ConfigInvalid
from loki_py.storage.abc import ObjectStore
from loki_py.storage.filesystem import FilesystemStore
from loki_py.storage.identity import Mark
from loki_py.storage.inventory import has_lines, has_objects, tenants_in

RECORDS = "volumes"
"""The folder of the records, in the data directory."""

OBJECTS = "chunks"
"""The default name of the object store's folder."""

NAME = re.compile(rf"store-({ULID_PATTERN})")
_EARLIER_NAME = re.compile(rf"{OBJECTS}-({ULID_PATTERN})")
"""Up to 0.5.0, the directory of the objects had the mark of a volume."""

_CONTENT = re.compile(rf"({ULID_PATTERN})\n(.*)", re.DOTALL)


class StoreRecord(NamedTuple):
    """The store's newest mark, and its directory; None for a bucket."""

    mark: Mark
    directory: Path | None


def read_record(config: Config) -> StoreRecord | None:
    """Raises: ConfigInvalid if it is damaged; OSError."""
    for path, store_id in _records(config, NAME):
        if not (found := _CONTENT.fullmatch(path.read_text("utf-8", "replace"))):
            raise ConfigInvalid(f"{path} is damaged; if the store is right, delete it")
        directory = Path(config.common.path_prefix, found[2]) if found[2] else None
        return StoreRecord(Mark(store_id, found[1]), directory)
    return None


def write_record(config: Config, mark: Mark) -> None:
    """Record the configured store, in place of any other. Raises: OSError."""
    data, place = Path(config.common.path_prefix), b""
    if not config.common.storage.remote:
        folder = Path(config.chunks_directory)
        is_inside = folder.is_relative_to(data)
        place = bytes(folder.relative_to(data) if is_inside else folder.absolute())
    make_folder(data / RECORDS)
    path = data / RECORDS / f"store-{mark.store_id}"
    write_durably(path, [f"{mark.ulid}\n".encode(), place])
    _forget(config, but=path)


def remedy_of(config: Config) -> str:
    """Return what to do if the configured store is not the recorded one."""
    records = Path(config.common.path_prefix, RECORDS)
    return (
        "Correct common.storage, mount its volume, or copy all objects there "
        "(docs/operate/moving.md). To go on without the lines that it lacks, delete "
        f"{records}/store-* and {records}/{OBJECTS}-*, and start again"
    )


def mark_to_expect(config: Config, store: ObjectStore) -> Mark | None:
    """Return the mark that the configured store must have, if any.

    A mark does not prove that a copy is complete. So after a move from a directory to
    a bucket, this also compares their objects, once.

    Raises: ConfigInvalid if lines would be left behind; OSError, Unavailable.
    """
    if (record := read_record(config)) is None:
        _check_unrecorded(config, store)
        return None
    if record.directory is None or _is_configured(record.directory, config):
        return record.mark
    former = FilesystemStore(record.directory)
    if not (record.directory / record.mark.key).exists():
        return record.mark
    if not any(has_objects(former, tenant) for tenant in tenants_in(former)):
        _forget(config)
        return None
    if config.common.storage.remote:
        if missing := {*former.list("")}.difference(store.list("")):
            count = f"{len(missing)} of its objects, such as {max(missing)}"
            raise _left_behind(config, record.directory, f"lacks {count}")
        write_record(config, record.mark)
    return record.mark


def _check_unrecorded(config: Config, store: ObjectStore) -> None:
    """Check the store of a data directory that 0.5.0 or 0.4.0 used last."""
    data, storage = Path(config.common.path_prefix), config.common.storage
    for path, mark_id in _records(config, _EARLIER_NAME):
        former = data / path.read_text("utf-8", "replace")
        root = Path(storage.filesystem.chunks_directory or data / OBJECTS)
        if not (storage.remote or (root / f"volume-{mark_id}").exists()):
            raise _left_behind(config, former, f"lacks volume-{mark_id}")
        is_moved = not _is_configured(former, config)
        if is_moved and _has_any_lines(FilesystemStore(former)):
            if not _has_any_lines(store):
                raise _left_behind(config, former, "has no lines")
            _forget(config)


def _left_behind(config: Config, former: Path, problem: str) -> ConfigInvalid:
    place = config.place_of(config.common.storage)
    return ConfigInvalid(
        f"this data directory was used with the store in {former}, and {place} "
        f"{problem}. {remedy_of(config)}"
    )


def _is_configured(directory: Path, config: Config) -> bool:
    is_same = directory.resolve() == Path(config.chunks_directory).resolve()
    return is_same and not config.common.storage.remote


def _has_any_lines(store: ObjectStore) -> bool:
    return any(has_lines(store, tenant) for tenant in tenants_in(store))


def _forget(config: Config, *, but: Path | None = None) -> None:
    for path, _ in (*_records(config, NAME), *_records(config, _EARLIER_NAME)):
        if path != but:
            path.unlink()
            sync_folder(path.parent)


def _records(config: Config, name: re.Pattern[str]) -> Iterator[tuple[Path, str]]:
    """Yield the records of one kind with their ids, the newest first."""
    paths = Path(config.common.path_prefix, RECORDS).glob("*")
    for path in sorted(paths, reverse=True):
        if found := name.fullmatch(path.name):
            yield path, found[1]
