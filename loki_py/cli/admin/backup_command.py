"""`loki-py backup`: copy the directories of a store, also while it runs."""

import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from loki_py.base.system.image import image_folders
from loki_py.cli.admin.index_commands import (
    PROGRESS_S,
    Assignments,
    ConfigFile,
    DataDir,
    ExpandEnv,
    settings_of,
)
from loki_py.cli.options import argument, option
from loki_py.cli.terminal import say, shown

if TYPE_CHECKING:
    from loki_py.backup.staging import Copied

LOSSES_SHOWN_MAX = 1_000


def backup(
    target: Annotated[Path, argument("A new directory, or an earlier backup.", "DIR")],
    *,
    config: ConfigFile = None,
    data_dir: DataDir = "",
    assignments: Assignments = None,
    expand_env: ExpandEnv = False,
    accept_losses: Annotated[
        bool, option("Drop from the backup what the store has lost.", "--accept-losses")
    ] = False,
) -> None:
    """Copy a store, also while it runs, to a directory that a store can start on."""
    from loki_py.backup.command import back_up_store  # noqa: PLC0415  # quick start
    from loki_py.datadir.containers import risk_of  # noqa: PLC0415
    from loki_py.datadir.permissions import create_privately  # noqa: PLC0415

    next_s = time.monotonic() + PROGRESS_S

    def show_progress(copied: Copied) -> None:
        nonlocal next_s
        if time.monotonic() >= next_s:
            next_s = time.monotonic() + PROGRESS_S
            say(_described(copied))

    settings = settings_of(config, data_dir, assignments, expand_env=expand_env)
    create_privately(settings)
    done = back_up_store(settings, target, show_progress, accepts_losses=accept_losses)
    print(_described(done.copied))
    if image_folders() and (risk := risk_of(target)):
        say(f"{target} may be lost with this container: {risk}")
    if remote := settings.common.storage.remote:
        say(f"flushed lines are in {remote.address}, which was not copied")
    for loss in done.losses[:LOSSES_SHOWN_MAX]:
        say(shown(loss))
    if (rest := len(done.losses) - LOSSES_SHOWN_MAX) > 0:
        say(f"and {rest} more")
    if done.losses and accept_losses:
        say(
            "accepted; of these, the backup keeps only files that the store still needs"
        )
    elif done.losses:
        say(
            "the store has lost files, so nothing was dropped from the backup. Mount "
            "their volume or copy them back; or, if they are no longer needed, run "
            "this once with --accept-losses"
        )
        raise typer.Exit(1)


def _described(copied: Copied) -> str:
    return (
        f"files: {copied.files_count}, size: {copied.size_bytes / 1e6:,.1f} MB, "
        f"copied: {copied.new_bytes / 1e6:,.1f} MB"
    )
