"""The cores, memory and mounts that Linux gives this process.

Every command imports this module, so it imports only what every platform has.
"""

import math
import os
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

POOL_VARIABLES = (
    "OMP_NUM_THREADS",  # Arrow, and numpy's linear algebra
    "POLARS_MAX_THREADS",
    "RAYON_NUM_THREADS",  # the compiler of the kernels
    "TOKIO_WORKER_THREADS",  # the client of Azure and GCS
)
"""The environment variables by which libraries size their thread pools."""


def usable_cores(root: Path = Path("/")) -> int:
    """Return how many cores the process can keep busy; a quota is rounded up.

    Whatever is sized by cores uses this function: `os.cpu_count` counts the host's.
    """
    counts = [os.cpu_count() or 1]
    if hasattr(os, "sched_getaffinity"):
        counts.append(len(os.sched_getaffinity(0)))
    for folder in _cgroups("cpu", root):
        names = "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"
        # Without a limit, the quota is "max" in version 2 and -1 in version 1.
        match " ".join(line for n in names for line in lines_of(folder / n)).split():
            case [quota, period] if quota.isdecimal() and period.isdecimal():
                counts.append(math.ceil(int(quota) / max(int(period), 1)))
    return max(min(counts), 1)


def idle_cpu_s(root: Path = Path("/")) -> float:
    """Return how long the cores of our affinity have been idle; 0 if unknown."""
    if not (rows := [line.split()[:6] for line in lines_of(root / "proc/stat")]):
        return 0
    names = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    ticks = sum(int(row[4]) + int(row[5]) for row in rows if row and row[0] in names)
    return ticks / os.sysconf("SC_CLK_TCK")


def size_library_pools() -> None:
    """Give libraries a thread per usable core; call this before they are imported.

    Child processes inherit the sizes. Variables that are already set are not changed.
    """
    cores = str(usable_cores())
    for name in POOL_VARIABLES:
        os.environ.setdefault(name, cores)


def cgroup_memory_limits(root: Path) -> list[int]:
    """Return the memory limits of our cgroup and of its ancestors, if any."""
    return [
        int(text)
        for folder in _cgroups("memory", root)
        for name in ("memory.max", "memory.limit_in_bytes")
        for text in lines_of(folder / name)
        if text.isdecimal()
    ]


def _cgroups(controller: str, root: Path) -> Iterator[Path]:
    """Yield the folders of our cgroup and of its ancestors, for versions 2 and 1.

    The root cgroup is included, because a container may see its own cgroup as the root.
    """
    paths = {"": "", controller: ""}
    for line in lines_of(root / "proc/self/cgroup"):
        _, controllers, path = line.split(":", 2)
        if not controllers:
            paths[""] = path
        elif controller in controllers.split(","):
            # Controllers that share a folder, as `cpu,cpuacct`, may each have a link.
            paths[controller] = paths[controllers] = path
    for mount, path in paths.items():
        inner = PurePosixPath(path.strip("/"))
        for each in (inner, *inner.parents):
            yield root / "sys/fs/cgroup" / mount / each


def mount_table(root: Path) -> list[str]:
    """Return a line for each mount that the process sees; see `mounts`."""
    return lines_of(root / "proc/self/mountinfo")


def mount_namespace() -> int:
    """Return the number of our mount namespace. Raises: OSError."""
    return Path("/proc/self/ns/mnt").stat().st_ino


def lines_of(path: Path) -> list[str]:
    """Return the lines of a system file; an empty list if it cannot be read."""
    try:
        return path.read_text().splitlines()
    except OSError:
        return []
