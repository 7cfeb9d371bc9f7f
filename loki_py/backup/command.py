"""What `loki-py backup` copies, and the mistakes of backups and restores. Blocking."""

import os
import re
from collections.abc import Callable
from pathlib import Path

import msgspec

from loki_py.backup.staging import Copied, finish_swap, remove_leftovers
from loki_py.backup.update import VERSION, Manifest, Updated, update
from loki_py.base.system.durable_files import write_durably
from loki_py.base.system.folders import sync_folder
from loki_py.config.schema import Config
from loki_py.datadir import former_store, installation, volumes
from loki_py.datadir.lock import LOCK_NAME, DataLock
from loki_py.datadir.store_record import OBJECTS, RECORDS
from loki_py.errors import ConfigInvalid, CorruptData, UnknownVersion
from loki_py.holders import disk_id
from loki_py.storage.documents import decode_versioned

MARK = "is-backup"
"""The manifest. It allows backups to replace the contents of its directory."""

UNFINISHED = "is-unfinished-backup"
"""An empty file that stands for the mark until the first backup is complete."""

NAMES = frozenset({installation.NAME, former_store.MARK, RECORDS}).union(
    {"ruler-wal", "patterns", "wal", "blocks", OBJECTS}
)
"""What `sources_of` may return, with any configuration."""


def back_up_store(
    config: Config,
    target: Path,
    on_file: Callable[[Copied], None],
    *,
    accepts_losses: bool = False,
) -> Updated:
    """Make `target` a data directory with all that the store has acknowledged.

    Raises: ConfigInvalid; NotReady if a store or a backup uses `target`; see `update`.
    """
    sources = sources_of(config)
    _check_sources(config)
    _check_target(sources, target, Path(config.common.path_prefix))
    with DataLock(target):
        finish_swap(target)
        _check_same_store(sources, target)
        if (manifest := _manifest_in(target)) is None:
            (target / UNFINISHED).touch()
            sync_folder(target)
        done = update(sources, target, manifest, on_file, accepts_losses=accepts_losses)
        write_durably(target / MARK, [msgspec.json.encode(done.manifest)])
        (target / UNFINISHED).unlink(missing_ok=True)
        remove_leftovers(target, NAMES)
    return done


def adopt_backup(config: Config) -> None:
    """If the locked data directory is a backup, make it this store's own.

    Later backups then refuse to overwrite it.

    Raises: ConfigInvalid if the store would start without some of its files.
    """
    check_complete(data := Path(config.common.path_prefix))
    if is_backup := (data / MARK).exists():
        finish_swap(data)
    # No delete request would reach these files. Release 0.3.0 kept them in a restore.
    remove_leftovers(data, NAMES)
    if not is_backup:
        return
    moves = [
        f"{data / name} to {place}"
        for name, place in sources_of(config).items()
        if any((data / name).glob("*")) and (data / name).resolve() != place.resolve()
    ]
    if moves:
        raise ConfigInvalid(
            f"{data} is a backup, and the configuration has other folders; move the "
            "contents of " + ", ".join(moves)
        )
    (data / UNFINISHED).unlink(missing_ok=True)
    sync_folder(data)
    (data / MARK).unlink()
    sync_folder(data)


def check_complete(data: Path) -> None:
    """Raise ConfigInvalid if a data directory is an interrupted first backup."""
    # Unlike `Path.exists`, this allows a reader of the objects who is denied `data`.
    if os.path.exists(data / UNFINISHED) and not (data / MARK).exists():  # noqa: PTH110
        raise ConfigInvalid(
            f"{data} is an interrupted backup; run `loki-py backup` again to finish it"
        )


def sources_of(config: Config) -> dict[str, Path]:
    """Return what is copied, by its default name, in the order that entries take."""
    data = Path(config.common.path_prefix)
    return {
        installation.NAME: data / installation.NAME,
        former_store.MARK: data / former_store.MARK,
        **({} if config.is_clustered else {RECORDS: data / RECORDS}),
        "ruler-wal": Path(config.ruler_wal_directory),
        "patterns": Path(config.pattern_directory),
        **volumes.folders_of(config),
    }


def _manifest_in(target: Path) -> Manifest | None:
    """Return None if no backup was completed. That of release 0.3.0 is empty."""
    if not (path := target / MARK).exists():
        return None
    data = path.read_bytes() or b"{}"
    try:
        return decode_versioned(data, Manifest, version=VERSION, what="manifest")
    except UnknownVersion as error:
        raise UnknownVersion(error.problem_of(str(path))) from error
    except CorruptData:
        return Manifest(journals=("wal", "blocks", OBJECTS))  # this drops the least


def _check_sources(config: Config) -> None:
    advice = (
        "name the server's directory with --data-dir, and give its --config and --set"
    )
    for record in volumes.Volumes(config).missing():
        if record.moved_from:
            raise ConfigInvalid(
                f"the store has its {record.name} in {record.moved_from}, not in "
                f"{record.folder}; {advice}"
            )
    for folder in volumes.folders_of(config).values():
        if not folder.is_dir():
            raise ConfigInvalid(f"there is no folder {folder}; {advice}")


def _check_target(sources: dict[str, Path], target: Path, data: Path) -> None:
    if re.match(r"\w+:/", str(target)):
        raise ConfigInvalid("the target must be a directory, not a URL")
    place = target.resolve()
    for source in (each.resolve() for each in (*sources.values(), data / MARK)):
        if place.is_relative_to(source) or source.is_relative_to(place):
            raise ConfigInvalid(f"{target} overlaps the store's own directories")
    names = {each.name for each in target.iterdir()} if target.exists() else set()
    if names.isdisjoint({MARK, UNFINISHED}) and names - {"lost+found", LOCK_NAME}:
        raise ConfigInvalid(
            f"{target} is neither empty nor a backup, or a store has run on it"
        )


def _check_same_store(sources: dict[str, Path], target: Path) -> None:
    own = _ids_of(sources[installation.NAME], sources["wal"], sources["blocks"])
    former = _ids_of(target / installation.NAME, target / "wal", target / "blocks")
    if any(old not in {"", new} for old, new in zip(former, own, strict=True)):
        raise ConfigInvalid(
            f"{target} is the backup of another store or member, or of a disk that "
            "this one has lost; restore it, or choose another directory"
        )


def _ids_of(file: Path, *folders: Path) -> list[str]:
    """Return the ids of a single process and of a member's folders; "" if absent."""
    own = file.read_text("ascii", "replace") if file.exists() else ""
    return [own, *(disk_id.read(each / disk_id.NAME)[0] for each in folders)]
