"""The child process that merges packs for `compaction/process.py`."""

import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from loki_py.app.memory import keep_freed_memory
from loki_py.base.system.child_process import serve
from loki_py.base.system.resources import POOL_VARIABLES

if TYPE_CHECKING:
    from loki_py.app.environment import Environment
    from loki_py.compaction.workspace import Workspace
    from loki_py.config.schema import Config

type _Job = tuple[Callable[..., object], Sequence[object], Mapping[str, object]]

NICENESS = 10
"""The nice value of the merge process, high enough that a merge does not slow down
pushes. At 19, the merge would starve on a busy machine."""

ENVIRONMENT = {
    **dict.fromkeys(POOL_VARIABLES, "1"),
    # Make Arrow keep all freed memory, so that each row group can reuse the memory of
    # the previous one.
    "ARROW_DEFAULT_MEMORY_POOL": "mimalloc",
    "MIMALLOC_PURGE_DELAY": "-1",
}


def _handler_of(settings: tuple[Config, str]) -> Callable[[_Job], object]:
    # Import late: libraries read the variables of ENVIRONMENT when they are loaded.
    from loki_py.app.environment import SYSTEM  # noqa: PLC0415
    from loki_py.base.runtime.logs import configure_logs  # noqa: PLC0415

    config, instance_id = settings
    configure_logs(config.server.log_level, log_format=config.server.log_format)
    workspace = workspace_of(config, instance_id, SYSTEM)
    os.nice(NICENESS)

    def run(job: _Job) -> object:
        function, args, options = job
        return function(workspace, *args, **options)

    return run


def scratch_of(config: Config, instance_id: str) -> Path:
    """Return a compactor's own scratch folder; compactors may share `path_prefix`."""
    return Path(config.common.path_prefix) / "compactor" / instance_id


def workspace_of(
    config: Config, instance_id: str, environment: Environment
) -> Workspace:
    """Open the configured object store and return a compaction workspace for it."""
    # Import late: libraries read the variables of ENVIRONMENT when they are loaded.
    from prometheus_client import CollectorRegistry  # noqa: PLC0415

    from loki_py.app.stores import store_of  # noqa: PLC0415
    from loki_py.compaction.workspace import Workspace  # noqa: PLC0415
    from loki_py.config.storage_schema import LASTING_CLASSES  # noqa: PLC0415
    from loki_py.storage.deferred import WaitedStore  # noqa: PLC0415

    store = lasting = store_of(config, environment, CollectorRegistry())
    store.open()
    if config.common.storage.s3.storage_class in LASTING_CLASSES:
        lasting = store_of(
            config, environment, CollectorRegistry(), is_for_lasting=True
        )
        lasting.open()
    folder = scratch_of(config, instance_id)
    return Workspace(
        WaitedStore(store.store),
        instance_id,
        folder,
        environment.clock,
        lasting_store=WaitedStore(lasting.store),
    )


if __name__ == "__main__":
    os.environ.update(ENVIRONMENT)
    keep_freed_memory()
    serve(_handler_of)
