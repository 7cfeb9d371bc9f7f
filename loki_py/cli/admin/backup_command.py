"""`loki-py backup`: copy the directories of a store, also while it runs."""

import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from loki_py.cli.admin.index_commands import (
    PROGRESS_S,
    Assignments,
    ConfigFile,
    DataDir,
    ExpandEnv,
    settings_of,
)
from loki_py.cli.options import argument
from loki_py.cli.terminal import say

if TYPE_CHECKING:
    from loki_py.storage.backup import Copied


def backup(
    target: Annotated[Path, argument("A new directory, or an earlier backup.", "DIR")],
    *,
    config: ConfigFile = None,
    data_dir: DataDir = "",
    assignments: Assignments = None,
    expand_env: ExpandEnv = False,
) -> None:
    """Copy a running store to a directory, on which a store can start."""
    from loki_py.app.backups import back_up_store  # noqa: PLC0415  # quick start
    from loki_py.app.machine import create_privately  # noqa: PLC0415

    next_s = time.monotonic() + PROGRESS_S

    def show_progress(copied: "Copied") -> None:
        nonlocal next_s
        if time.monotonic() >= next_s:
            next_s = time.monotonic() + PROGRESS_S
            say(_described(copied))

    settings = settings_of(config, data_dir, assignments, expand_env=expand_env)
    create_privately(settings)
    print(_described(back_up_store(settings, target, show_progress)))
    if remote := settings.common.storage.remote:
        say(f"flushed lines are in {remote.address}, which was not copied")


def _described(copied: "Copied") -> str:
    return (
        f"files: {copied.files_count}, size: {copied.size_bytes / 1e6:,.1f} MB, "
        f"copied: {copied.new_bytes / 1e6:,.1f} MB"
    )
