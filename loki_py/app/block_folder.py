"""Choose the folder of block files for a configuration that was written for Loki.

Loki keeps all unflushed entries in its WAL, so its files may name a durable volume only
for that. Here they move on to block files, which must be on that volume too. Blocking.
"""

import os
from pathlib import Path

from loki_py.config.key_paths import Note
from loki_py.config.schema import Config
from loki_py.storage.backup import NESTED_BLOCKS

_KEY = "ingester.wal.dir"
_MOVE = "entries move from the WAL to {} before they are flushed"


def with_block_folder(config: Config, note: Note) -> Config:
    """Return the settings with `ingester.block_dir` in the WAL's folder, if need be.

    Block files that exist stay where they are.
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
