"""Choose an ingester's folders for a configuration that was written for Loki.

Loki keeps all unflushed entries in its WAL, so its files may name a durable volume only
for that. Here entries move on to block files, which must then be on that volume too.
What an earlier release stored elsewhere stays where it is. Blocking.
"""

import os
from contextlib import suppress
from pathlib import Path

from loki_py.app.container import default_directory
from loki_py.app.targets import TARGETS
from loki_py.backup import command as backups
from loki_py.backup.staging import IN_THE_WAL
from loki_py.config.key_paths import Note
from loki_py.config.schema import Config
from loki_py.datadir import installation
from loki_py.errors import ConfigInvalid
from loki_py.ingester.blocks.store import BLOCKS_SUFFIX

_KEY = "ingester.wal.dir"
_AT_THE_ROOT = ("/blocks", "/chunks")
_SIGNS_OF_USE = ("blocks", "chunks", installation.NAME)


def with_data_folders(config: Config, note: Note) -> Config:
    """Return the settings with the data directory and block folder that are meant.

    Raises: ConfigInvalid if data would be left behind.
    """
    common, wal = config.common, config.ingester.wal.directory
    is_given = "path_prefix" in common.model_fields_set
    # In Loki, an empty prefix is none. Releases up to 0.3.0 took it for `/`.
    if not (common.path_prefix or any(map(_exists, _AT_THE_ROOT))):
        is_given = False
    if not is_given:
        config = _with_prefix(config, default_directory(config))
    targets = (TARGETS.get(name.strip(), ()) for name in config.target.split(","))
    if not (wal and any("ingester" in roles for roles in targets)):
        return config
    data, own = Path(config.common.path_prefix), Path(wal, IN_THE_WAL)
    if not _exists(own):
        is_inside = Path(wal).resolve().is_relative_to(data.resolve())
        if is_inside and not os.path.ismount(wal):
            return config
        if not config.is_lokis:
            return config if is_given else _with_advice(config, note)
    is_used = any(_exists(data / name) for name in _SIGNS_OF_USE)
    is_restored = _exists(data / backups.MARK)
    if is_given or is_restored or (is_used and not _exists(own / installation.NAME)):
        return _with_blocks_in(own / "blocks", config, note, is_restored=is_restored)
    _check_none_is_left(own / "blocks", config)
    note(_KEY, f"common.path_prefix is not set, so the data directory is {own}")
    return _with_prefix(config, str(own))


def _with_blocks_in(
    folder: Path, config: Config, note: Note, *, is_restored: bool
) -> Config:
    """Choose this folder for block files, unless they already have another.

    Args:
        is_restored: the data directory is a backup, whose start asks for them to be
            moved.
    """
    if config.ingester.block_directory:
        return config
    if not is_restored:
        if _exists(config.block_directory) and not _exists(folder):
            return _with_advice(config, note)
        _check_none_is_left(folder, config)
    note(_KEY, f"entries move from the WAL to {folder} before they are flushed")
    ingester = config.ingester.model_copy(update={"block_directory": str(folder)})
    return config.model_copy(update={"ingester": ingester})


def _check_none_is_left(folder: Path, config: Config) -> None:
    usual = Path(config.block_directory)
    if config.ingester.block_directory or folder.resolve() == usual.resolve():
        return
    with suppress(OSError):  # the start reports a folder that cannot be read
        if any(usual.glob(f"*{BLOCKS_SUFFIX}")):
            raise ConfigInvalid(
                f"{usual} has block files, but the store now keeps them in {folder}; "
                f"flush it once with ingester.block_dir={usual}, unless they are "
                "another store's, and then remove that folder"
            )


def _with_advice(config: Config, note: Note) -> Config:
    if not config.ingester.block_directory:
        note(
            _KEY,
            f"entries move from the WAL to {config.block_directory} before they are "
            "flushed; if that is less durable, set ingester.block_dir and move them",
        )
    return config


def _with_prefix(config: Config, path_prefix: str) -> Config:
    common = config.common.model_copy(update={"path_prefix": path_prefix})
    return config.model_copy(update={"common": common})


def _exists(path: Path | str) -> bool:
    return os.path.exists(path)  # noqa: PTH110  # `Path` raises if access is denied
