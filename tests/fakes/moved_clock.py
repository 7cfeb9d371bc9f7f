"""A fake clock for Python processes and their children, adjustable while they run.

It affects only `time.time_ns` and `time.monotonic_ns`, which the store's clock calls.
asyncio timers, gRPC deadlines and S3 request signatures use the real time, so this
clock can be years off. `skewed_clock.py` shifts the time of a whole process.
"""

import struct
import time
from pathlib import Path

SITECUSTOMIZE = """
import mmap, os, time

with open(os.path.join(os.path.dirname(__file__), "offsets"), "rb") as file:
    offsets = memoryview(mmap.mmap(file.fileno(), 16, prot=mmap.PROT_READ)).cast("q")
wall_ns, monotonic_ns = time.time_ns, time.monotonic_ns
time.time_ns = lambda: wall_ns() + offsets[0]
time.monotonic_ns = lambda: monotonic_ns() + offsets[1]
"""


class MovedClock:
    """Runs at the usual speed from the time that it was last moved to."""

    def __init__(self, folder: Path, now_ns: int) -> None:
        self._folder = folder / "moved_clock"
        self._folder.mkdir()
        (self._folder / "sitecustomize.py").write_text(SITECUSTOMIZE)
        (self._folder / "offsets").touch()
        self._advanced_ns = 0
        self.set(now_ns)

    @property
    def prefix(self) -> tuple[str, ...]:
        """The command prefix that makes a process use this clock."""
        return ("env", f"PYTHONPATH={self._folder}")

    def now_ns(self) -> int:
        return time.time_ns() + self._offset_ns

    def set(self, now_ns: int) -> None:
        """Make the wall clock jump, as when a machine's clock is set."""
        self._offset_ns = now_ns - time.time_ns()
        with (self._folder / "offsets").open("r+b") as file:
            file.write(struct.pack("qq", self._offset_ns, self._advanced_ns))

    def advance(self, duration_ns: int) -> None:
        """Let time pass: the monotonic clock moves too."""
        assert duration_ns >= 0
        self._advanced_ns += duration_ns
        self.set(self.now_ns() + duration_ns)
