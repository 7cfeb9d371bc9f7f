"""How many workers a store has, and what that means for its other settings."""

from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.linux import IS_LINUX
from loki_py.base.system.resources import usable_cores
from loki_py.config.schema import Config
from loki_py.errors import ConfigInvalid

AUTOMATIC_MAX = 16
"""With more, pushes and panels wait for the main process; scans still use all cores."""

PROCESS_BYTES = 768 << 20
"""The memory that `auto` expects for each process, with its caches and its queries."""

QUERIES_EACH = 2
"""By default, a tenant may run this many queries for each worker."""

_log = logger_of("workers")


def automatic_count(memory_bytes: int) -> int:
    """Return the workers of `auto`. A single one would only move the bottleneck."""
    count = min(usable_cores(), memory_bytes // PROCESS_BYTES - 1, AUTOMATIC_MAX)
    return count if count > 1 and IS_LINUX else 0


def with_workers_resolved(config: Config, memory_bytes: int) -> Config:
    """Replace `auto` by a number, and adapt the defaults. Raises: ConfigInvalid."""
    count, querier = config.server.workers, config.querier
    if not count:
        return config
    if count == "auto":
        count = automatic_count(memory_bytes)
        machine = {"cores": usable_cores(), "memory_bytes": memory_bytes}
        _log.info("chose the number of workers", workers=count, **machine)
    elif not IS_LINUX:
        raise ConfigInvalid("server.workers: workers need Linux")
    if "concurrent_max" not in querier.model_fields_set:
        most = max(querier.concurrent_max, QUERIES_EACH * count)
        querier = querier.model_copy(update={"concurrent_max": most})
    server = config.server.model_copy(update={"workers": count})
    return config.model_copy(update={"server": server, "querier": querier})


def threads_count_of(config: Config) -> int:
    """Return the query threads of one process, for a resolved number of workers."""
    count, cores = max(int(config.server.workers), 1), usable_cores()
    if config.querier.threads_count:
        return -(-config.querier.threads_count // count)
    # Two, because a thread may wait for another process.
    return max(-(-cores // count), min(cores, 2))
