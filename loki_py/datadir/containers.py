"""Choose the data directory in a container, and find folders that end with it.

Images up to 0.4.0 used one of three folders, depending on their arguments. A store
stays in the folder that it has. Blocking.
"""

import os
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from loki_py.base.system.mounts import mount_of
from loki_py.config.schema import Config
from loki_py.datadir import installation
from loki_py.datadir.lock import LOCK_NAME
from loki_py.datadir.store_record import OBJECTS
from loki_py.datadir.volumes import folders_of
from loki_py.errors import ConfigInvalid

_SIGNS_OF_USE = (LOCK_NAME, installation.NAME)
"""Files that no setting moves out of the data directory, and that Loki lacks."""

_BOOKKEEPING = re.compile(r"@.*|\.journal|\.unfinished|volume-\w{26}|lost\+found")
"""What a folder may contain before anything is stored in it."""

_ANONYMOUS_VOLUME = re.compile(r"/volumes/[0-9a-f]{64}(/_data)?$")


def directory_among(folders: Sequence[Path], config: Config) -> Path:
    """Return the folder that has a store, or else the one for a new store.

    Args:
        folders: the usual folder, and then those of earlier images.

    Raises: ConfigInvalid if several have data.
    """
    stores = stores_in(folders)
    if len(stores) > 1:
        raise ConfigInvalid(
            f"{' and '.join(map(str, stores))} each have a store's data; choose one "
            "with --data-dir, as docs/operate/containers.md describes"
        )
    # A closed folder may have the store. The start then fails, and gives the remedy.
    if found := stores or closed_among(folders):
        return found[0]
    usual, *others = folders
    for folder in others:
        if _has_mounted_part(folder, config) or _is_meant(folder, usual, config):
            return folder
    return usual


def _is_meant(folder: Path, usual: Path, config: Config) -> bool:
    """Return whether the folder's volume is there to hold a new store."""
    objects = Path(config.common.storage.filesystem.chunks_directory)
    is_shared = config.is_clustered and objects.is_relative_to(folder)
    if is_shared or mount_of(folder) == mount_of(usual) or not _can_keep_data(folder):
        return False
    # Without Loki's settings, a volume with foreign files may be for an import.
    is_free = _is_empty(folder) or _is_used(folder)
    return config.is_lokis or (is_free and bool(risk_of(usual)))


def _has_mounted_part(folder: Path, config: Config) -> bool:
    """Return whether a volume, as at `/loki/chunks`, needs this data directory."""
    for name, configured in folders_of(config).items():
        part = folder / name
        is_default = configured == Path(config.common.path_prefix, name)
        if is_default and mount_of(part).point == part and _can_keep_data(part):
            is_ours = _is_empty(part) or any(
                (*part.glob("volume-*"), *part.glob("@store"))
            )
            if config.is_lokis or is_ours:
                return True
    return False


def _can_keep_data(folder: Path) -> bool:
    return not (mount_of(folder).is_read_only or risk_of(folder))


def stores_in(folders: Sequence[Path]) -> list[Path]:
    """Return the folders that have a store, unless that is known to be empty.

    A volume that is mounted at two of them is returned once.
    """
    stores: list[Path] = []
    for folder in filter(_is_used, folders):
        is_empty = all(_is_empty(folder / name) for name in ("wal", "blocks", OBJECTS))
        if not (is_empty or any(map(folder.samefile, stores))):
            stores.append(folder)
    return stores


def closed_among(folders: Sequence[Path]) -> list[Path]:
    """Return the folders on lasting volumes that this user may not look into."""
    closed = (f for f in folders if os.path.lexists(f) and not os.access(f, os.X_OK))
    return [folder for folder in closed if not risk_of(folder)]


def folders_at_risk(config: Config) -> Iterator[tuple[Path, str]]:
    """Yield each folder with entries that the next container would lack, and why."""
    data = Path(config.common.path_prefix).absolute()
    risks = {}
    for folder in map(Path.absolute, folders_of(config).values()):
        is_part = folder.is_relative_to(data) and mount_of(folder) == mount_of(data)
        risks[data if is_part else folder] = risk_of(folder)
    yield from ((folder, risk) for folder, risk in risks.items() if risk)


def risk_of(folder: Path) -> str:
    """Return why the next container would lack this folder; "" if it would not."""
    mount = mount_of(folder)
    if mount.point == Path("/"):
        return "it is outside of any volume"
    if mount.filesystem in {"tmpfs", "ramfs"}:
        return "it is in memory"
    return "its volume has no name" if _ANONYMOUS_VOLUME.search(mount.source) else ""


def _is_used(folder: Path) -> bool:
    # `Path.exists` raises if access is denied.
    return any(os.path.lexists(folder / name) for name in _SIGNS_OF_USE)


def _is_empty(folder: Path) -> bool:
    """A missing folder is not empty: the settings may have put it somewhere else."""
    try:
        return all(_BOOKKEEPING.fullmatch(each.name) for each in folder.iterdir())
    except OSError:
        return False
