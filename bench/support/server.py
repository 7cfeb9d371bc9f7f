"""A real server process for tests and benchmarks, and its resource use.

Figures come from /proc and count the process and all its children.
"""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Self

from launcher.member import Member

MIB = 1 << 20
TICKS_PER_S = os.sysconf("SC_CLK_TCK")
SETTLE_STEP_S = 0.5
SETTLE_STEPS_MAX = 240
HEAP_STEP_S = 0.05
GIL_SAMPLES_PER_S = 200

# Benchmarks and tests push older entries, and faster, than the default limits allow.
UNLIMITED = {
    "limits_config.ingestion_rate_mb": "100000",
    "limits_config.ingestion_burst_size_mb": "100000",
    "limits_config.per_stream_rate_limit": "100GB",
    "limits_config.per_stream_rate_limit_burst": "100GB",
    "limits_config.reject_old_samples": "false",
    "limits_config.max_entries_limit_per_query": "5000000",
    "limits_config.max_query_series": "100000",
    "limits_config.max_query_length": "0",
    "limits_config.max_global_streams_per_user": "0",
}


class Server(Member):
    """A member without limits; by default with a temporary directory.

    Use it as a context manager; leaving it kills the process and removes the
    directory, unless the directory was given.
    """

    def __init__(
        self,
        settings: Mapping[str, str] | None = None,
        *,
        directory: Path | None = None,
        program: Path | None = None,
    ) -> None:
        self._own_directory = directory is None
        directory = directory or Path(tempfile.mkdtemp(prefix="loki-py-"))
        super().__init__({**UNLIMITED, **(settings or {})}, directory, program=program)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self.process is not None:
            self.kill()
        if self._own_directory:
            shutil.rmtree(self.directory, ignore_errors=True)


def tree_of(pid: int) -> Iterator[int]:
    """Yield the process and all its descendants."""
    yield pid
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError):  # a thread that has ended
            for child in (task / "children").read_text().split():
                yield from tree_of(int(child))


@contextlib.contextmanager
def _unless_ended(one: int, root: int) -> Iterator[None]:
    """Ignore errors about a child that has just exited, such as a merge process."""
    try:
        yield
    except OSError:
        if one == root:
            raise


def cpu_s_of(pid: int) -> float:
    """Return the CPU seconds of the process tree, including exited children."""
    used_s = 0.0
    for one in tree_of(pid):
        with _unless_ended(one, pid):
            fields = Path(f"/proc/{one}/stat").read_text().rpartition(")")[2].split()
            ended_s = (int(fields[13]) + int(fields[14])) / TICKS_PER_S
            used_s += cpu_ms_of(one) / 1e3 + ended_s
    return round(used_s, 4)


def settled_cpu_s_of(pid: int) -> float:
    """Wait until the process is idle, then return its CPU seconds.

    Startup work continues after /ready succeeds.
    """
    used_s = cpu_s_of(pid)
    for _ in range(SETTLE_STEPS_MAX):
        time.sleep(SETTLE_STEP_S)
        before_s, used_s = used_s, cpu_s_of(pid)
        if used_s - before_s <= SETTLE_STEP_S / 10:
            break
    return used_s


def cpu_ms_of(pid: int) -> float:
    """Return the CPU milliseconds of the process, without its children.

    This reads the process's high-resolution CPU clock.
    """
    clock = ~pid << 3 | 2  # the kernel's id for the CPU clock of a process
    return time.clock_gettime_ns(clock) / 1e6


def main_thread_cpu_s_of(pid: int) -> float:
    """Return the CPU seconds of the thread that runs the event loop."""
    return int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0]) / 1e9


def runnable_s_of(pid: int) -> dict[str, float]:
    """Return for each thread the seconds that it ran or waited for a core."""
    found = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError):  # a thread that has ended
            ran_ns, waited_ns, _ = (task / "schedstat").read_text().split()
            found[task.name] = (int(ran_ns) + int(waited_ns)) / 1e9
    return found


@contextlib.contextmanager
def gil_held(pid: int) -> Iterator[dict[str, float]]:
    """Sample with py-spy whether any thread holds the GIL during the block.

    The record gets `held_s`, the time that the GIL was held, and `busy_s`, the total
    time that threads ran or waited for a core. The waits count because a thread keeps
    the GIL during them.
    """
    command = [
        "py-spy", "record", f"--pid={pid}", f"--rate={GIL_SAMPLES_PER_S}", "--gil",
        "--idle", "--nonblocking", "--format=raw", f"--output={os.devnull}",
    ]  # fmt: skip
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as sampler:
        sampler.stdout.readline()  # sampling has started
        before, record = runnable_s_of(pid), {}
        try:
            yield record
        finally:
            after = runnable_s_of(pid)
            sampler.send_signal(signal.SIGINT)
        counts = re.search(r"Samples: (\d+) Errors: (\d+)", sampler.stdout.read())
    # py-spy counts an error if a stack changes while being read. Only a thread that
    # holds the GIL changes its stack, so errors count as samples with the GIL held.
    if counts:
        record["held_s"] = sum(map(int, counts.groups())) / GIL_SAMPLES_PER_S
        busy_s = sum(s - before.get(thread, 0) for thread, s in after.items())
        record["busy_s"] = round(busy_s, 2)


def workers_of(pid: int) -> list[int]:
    """Return the process ids of a store's workers, oldest first."""
    found = []
    for one in tree_of(pid):
        with _unless_ended(one, pid):
            if b".worker_process" in Path(f"/proc/{one}/cmdline").read_bytes():
                found.append(one)
    return found


def memory_of(pid: int, *, with_children: bool = True) -> dict[str, float]:
    """Return current and peak resident memory, in MiB.

    Pages of memory-mapped files count as resident, though the kernel can reclaim them;
    `anonymous_mib` is the part that the kernel cannot reclaim.
    """
    kib = {"VmRSS": 0, "VmHWM": 0, "RssAnon": 0}
    for one in tree_of(pid) if with_children else [pid]:
        with _unless_ended(one, pid):
            for line in Path(f"/proc/{one}/status").read_text().splitlines():
                name, _, value = line.partition(":")
                if name in kib:
                    kib[name] += int(value.split()[0])
    return {
        "resident_mib": round(kib["VmRSS"] / 1024, 1),
        "resident_mib_highest": round(kib["VmHWM"] / 1024, 1),
        "anonymous_mib": round(kib["RssAnon"] / 1024, 1),
    }


@contextlib.contextmanager
def highest_heap(pid: int) -> Iterator[dict[str, float]]:
    """Sample `anonymous_mib` during the block; the record has its highest value."""
    record, is_done = {"heap_mib": 0.0}, threading.Event()

    def sample() -> None:
        is_last = False
        while not is_last:
            is_last = is_done.wait(HEAP_STEP_S)
            with contextlib.suppress(OSError):  # the process has ended
                now_mib = memory_of(pid)["anonymous_mib"]
                record["heap_mib"] = max(record["heap_mib"], now_mib)

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield record
    finally:
        is_done.set()
        thread.join()


def reset_peak_memory(pid: int) -> None:
    """Reset VmHWM to the current resident size."""
    for one in tree_of(pid):
        with _unless_ended(one, pid):
            Path(f"/proc/{one}/clear_refs").write_text("5")


def bytes_below(folder: Path) -> int:
    return sum(p.stat().st_size for p in folder.rglob("*") if p.is_file())
