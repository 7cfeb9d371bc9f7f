"""The process that merges packs, run by `compaction/process.py`; pipes to it.

It ends when its standard input does, so it never outlives its parent for long.
"""

import os
import pickle
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from loki_py.app.memory import keep_freed_memory

if TYPE_CHECKING:
    from loki_py.app.environment import Environment
    from loki_py.compaction.workspace import Workspace
    from loki_py.config.schema import Config

NICENESS = 10
"""Leaves others nearly all that they want: pushes take no longer during a merge. At 19,
a busy machine would let it stand still."""

ENVIRONMENT = {
    # Each library would start a thread for every core.
    "POLARS_MAX_THREADS": "1",
    "OMP_NUM_THREADS": "1",
    # What a row group took, the next one takes: Arrow returns none of it meanwhile.
    "ARROW_DEFAULT_MEMORY_POOL": "mimalloc",
    "MIMALLOC_PURGE_DELAY": "-1",
}


def main() -> None:
    """Run jobs until there are no more."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # meant for who started it
    os.environ.update(ENVIRONMENT)
    keep_freed_memory()
    jobs = os.fdopen(os.dup(sys.stdin.fileno()), "rb")
    results = os.fdopen(os.dup(sys.stdout.fileno()), "wb")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())  # what else is printed
    config, instance_id = pickle.load(jobs)  # noqa: S301  our own process's
    from loki_py.app.environment import SYSTEM  # noqa: PLC0415  after ENVIRONMENT
    from loki_py.base.runtime.logs import configure_logs  # noqa: PLC0415

    configure_logs(config.server.log_level, log_format=config.server.log_format)
    workspace = workspace_of(config, instance_id, SYSTEM)
    os.nice(NICENESS)
    while True:
        try:
            job, args, options = pickle.load(jobs)  # noqa: S301  our own process's
        except EOFError:
            return
        try:
            found = job(workspace, *args, **options)
        except Exception as error:  # noqa: BLE001  raised where the compactor waits
            found = error
        pickle.dump(found, results)
        results.flush()


def scratch_of(config: "Config", instance_id: str) -> Path:
    """Return the folder of one compactor; several may share the directory above."""
    return Path(config.common.path_prefix) / "compactor" / instance_id


def workspace_of(
    config: "Config", instance_id: str, environment: "Environment"
) -> "Workspace":
    """Return the workspace of a configuration, ready."""
    from prometheus_client import CollectorRegistry  # noqa: PLC0415  see `main`

    from loki_py.app.stores import store_of  # noqa: PLC0415
    from loki_py.compaction.workspace import Workspace  # noqa: PLC0415

    store = store_of(config, environment, CollectorRegistry())
    store.open()
    folder = scratch_of(config, instance_id)
    return Workspace(store.store, instance_id, folder, environment.clock)


if __name__ == "__main__":
    try:
        main()
    except BrokenPipeError:  # the parent was killed during a job
        os._exit(1)
