"""Choose the local folders for a configuration that was written for Loki.

Entries that an earlier release stored elsewhere stay where they are. Blocking.
"""

import os
from pathlib import Path

from loki_py.config.key_paths import Note
from loki_py.config.schema import CommonConfig, Config
from loki_py.storage.backup import NESTED_BLOCKS

_KEY = "ingester.wal.dir"
_AT_THE_ROOT = ("/blocks", "/chunks")
_MOVE = "entries move from the WAL to {} before they are flushed"


def with_data_folders(config: Config, note: Note) -> Config:
    """Return the settings with the data directory and block folder that are meant."""
    # In Loki, an empty prefix is none. Releases up to 0.3.0 took it for `/`.
    if not (config.common.path_prefix or any(map(os.path.isdir, _AT_THE_ROOT))):
        common = config.common.model_copy(
            update={"path_prefix": CommonConfig().path_prefix}
        )
        config = config.model_copy(update={"common": common})
    return _with_block_folder(config, note)


def _with_block_folder(config: Config, note: Note) -> Config:
    """Put the block files into the WAL's folder, if that may be the only durable one.

    Loki keeps all unflushed entries in its WAL; here they move on to block files.
    """
    ingester = config.ingester
    if ingester.block_directory or not ingester.wal.directory:
        return config
    wal, usual = Path(ingester.wal.directory), config.block_directory
    nested = wal / NESTED_BLOCKS
    if not os.path.isdir(nested):  # noqa: PTH112  # this is false if access is denied
        is_inside = wal.resolve().is_relative_to(Path(usual).parent.resolve())
        if is_inside and not os.path.ismount(wal):
            return config
        if "path_prefix" in config.common.model_fields_set and not config.is_lokis:
            return config
        if os.path.isdir(usual) or not config.is_lokis:  # noqa: PTH112
            advice = "if it is less durable, set ingester.block_dir and move its files"
            note(_KEY, f"{_MOVE.format(usual)}; {advice}")
            return config
    note(_KEY, _MOVE.format(nested))
    ingester = ingester.model_copy(update={"block_directory": str(nested)})
    return config.model_copy(update={"ingester": ingester})
