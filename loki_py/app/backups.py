"""What `loki-py backup` copies, and the mistakes of backups and restores. Blocking."""

import asyncio
import re
from collections.abc import Callable
from pathlib import Path

from loki_py.app import former_store, installation
from loki_py.app.machine import LOCK_NAME, DataLock
from loki_py.base.system.folders import sync_folder
from loki_py.config.schema import Config
from loki_py.errors import ConfigInvalid
from loki_py.storage.backup import OBJECTS, Copied, back_up, is_half_replaced

MARK = "is-backup"
"""An empty file that allows backups to replace the contents of its directory."""

UNFINISHED = "is-unfinished-backup"
"""The name of the mark until the first backup is complete."""


def back_up_store(
    config: Config, target: Path, on_file: Callable[[Copied], None]
) -> Copied:
    """Make `target` a data directory with all that the store has acknowledged.

    Raises: ConfigInvalid; NotReady if a store or a backup uses `target`; see `back_up`.
    """
    sources = sources_of(config)
    _check_sources(sources)
    _check_target(sources, target, Path(config.common.path_prefix))
    _check_same_store(sources, target)
    lock = DataLock(target)
    asyncio.run(lock.start())
    try:
        if not (target / MARK).exists():
            (target / UNFINISHED).touch()
        copied = back_up(sources, target, on_file)
        if (target / UNFINISHED).exists():
            (target / UNFINISHED).rename(target / MARK)
            sync_folder(target)
        return copied
    finally:
        asyncio.run(lock.stop())


def adopt_backup(config: Config) -> None:
    """If the locked data directory is a backup, make it this store's own.

    Later backups then refuse to overwrite it.

    Raises: ConfigInvalid if the store would start without some of its files.
    """
    data = Path(config.common.path_prefix)
    if (data / UNFINISHED).exists() or is_half_replaced(data):
        raise ConfigInvalid(
            f"{data} is an interrupted backup; run `loki-py backup` again to finish it"
        )
    if not (data / MARK).exists():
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
    (data / MARK).unlink()
    sync_folder(data)


def sources_of(config: Config) -> dict[str, Path]:
    """Return what is copied, by its default name, in the order that entries take."""
    storage, data = config.common.storage, Path(config.common.path_prefix)
    sources = {
        installation.NAME: data / installation.NAME,
        former_store.MARK: data / former_store.MARK,
        "ruler-wal": Path(config.ruler_wal_directory),
        "patterns": Path(config.pattern_directory),
        "wal": Path(config.wal_directory),
        "blocks": Path(config.block_directory),
    }
    if not storage.remote:
        sources[OBJECTS] = Path(storage.filesystem.chunks_directory or data / OBJECTS)
    return sources


def _check_sources(sources: dict[str, Path]) -> None:
    for name in ("blocks", OBJECTS):
        if name in sources and not sources[name].is_dir():
            raise ConfigInvalid(
                f"there is no folder {sources[name]}; name the server's directory with "
                "--data-dir, or its configuration with --config"
            )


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
    ids = sources[installation.NAME], target / installation.NAME
    if all(map(Path.exists, ids)) and ids[0].read_bytes() != ids[1].read_bytes():
        raise ConfigInvalid(
            f"{target} is the backup of another store, or of a disk that this one has "
            "lost; choose another directory"
        )
    folders = (target / OBJECTS).glob("[!@.]*") if OBJECTS in sources else ()
    tenants = [each.name for each in folders]
    if tenants and not any((sources[OBJECTS] / name).exists() for name in tenants):
        raise ConfigInvalid(
            f"{sources[OBJECTS]} has none of the tenants of {target}; check that its "
            "volume is mounted, or choose another directory"
        )
