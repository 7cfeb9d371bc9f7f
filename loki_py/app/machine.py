"""The machine's memory, open files and disks, and the settings that depend on them."""

import os
import resource
from pathlib import Path

from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.mounts import mount_of
from loki_py.base.system.resources import cgroup_memory_limits, usable_cores
from loki_py.config.schema import DistributorConfig, IngesterConfig
from loki_py.errors import ConfigInvalid
from loki_py.ingester.head.generation import SEALED_MAX

FILES_WARN_BELOW = 1_024
"""The open-file limit below which a warning is logged. The process needs about 20 file
descriptors regardless of the data size, plus one per connection."""

FILES_IF_UNLIMITED = 10_240
"""The open-file limit to set if there is no hard limit; macOS may refuse more."""

PUSH_MEMORY_PARTS = {"decoded_bytes_max": 10, "inflight_bytes_max": 4}
"""By default, each limit is at most the memory divided by this number. Decoding a body
takes up to five times its decompressed size."""

MEMORY_PARTS = 4
"""By default, the heads' memory limit is the available memory divided by this."""

CODE_BYTES = 768 << 20
STACK_BYTES_PER_CORE = 64 << 20
"""Address space that libraries and thread stacks reserve but barely use."""

DATA_BYTES_MIN = 256 << 20
"""The address space that `ulimit -v` must leave for data, beyond code and stacks."""

_LOCAL_FILESYSTEMS = {
    "apfs", "bcachefs", "btrfs", "ext2", "ext3", "ext4", "f2fs", "overlay", "ramfs",
    "tmpfs", "xfs", "zfs",
}  # fmt: skip

_log = logger_of("server")


def memory_bytes(root: Path = Path("/")) -> int:
    """Return the memory of the machine, or less if a cgroup or `ulimit -v` says so."""
    physical = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    limits = [physical, _address_space_left() or 0, *cgroup_memory_limits(root)]
    return min(limit for limit in limits if limit > 0)


def is_local_folder(folder: Path, root: Path = Path("/")) -> bool:
    """Return whether a folder is known to be on a disk of this machine."""
    return mount_of(folder, root).filesystem in _LOCAL_FILESYSTEMS


def _address_space_left() -> int | None:
    """Return the address space that `ulimit -v` leaves for data; None if unlimited."""
    limit = resource.getrlimit(resource.RLIMIT_AS)[0]
    if limit == resource.RLIM_INFINITY:
        return None
    return limit - CODE_BYTES - STACK_BYTES_PER_CORE * usable_cores()


def check_address_space() -> None:
    """Raise ConfigInvalid if `ulimit -v` leaves too little to serve requests."""
    left = _address_space_left()
    if left is not None and left < DATA_BYTES_MIN:
        limit = resource.getrlimit(resource.RLIMIT_AS)[0]
        raise ConfigInvalid(
            f"ulimit -v (RLIMIT_AS) is {limit >> 10} KiB, but the server needs "
            f"{(limit - left + DATA_BYTES_MIN) >> 10} KiB of address space on this "
            "machine; raise it, or limit memory with a cgroup instead"
        )


def raise_files_max() -> int:
    """Raise our limit of open files as far as allowed, and return it.

    Each connection needs a file descriptor, and the default is often 1,024.
    """
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = FILES_IF_UNLIMITED if hard == resource.RLIM_INFINITY else hard
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    if limit < FILES_WARN_BELOW:
        _log.warning("the limit on open files and connections is low", limit=limit)
    return limit


def with_bounded_heads(config: IngesterConfig, memory_bytes: int) -> IngesterConfig:
    """Return settings with which all heads together stay below their memory limit.

    Besides the open generation, up to SEALED_MAX sealed generations may wait to be cut.
    Each generation gets an equal share of the limit; `head_size` is capped at a share.
    """
    ceiling = config.memory_bytes_max or memory_bytes // MEMORY_PARTS
    each = max(ceiling // (SEALED_MAX + 1), 1)
    if config.head_bytes_max <= each:
        return config
    return config.model_copy(update={"head_bytes_max": each})


def with_bounded_pushes(
    config: DistributorConfig, memory_bytes: int
) -> DistributorConfig:
    """Return settings whose default limits on pushes fit into little memory."""
    lowered = {
        name: min(getattr(config, name), memory_bytes // parts)
        for name, parts in PUSH_MEMORY_PARTS.items()
        if name not in config.model_fields_set
    }
    return config.model_copy(update=lowered)
