"""A wall clock that a test sets, for running Python processes and their children.

Only `time.time` and `time.time_ns` follow it. Timeouts of C libraries and signatures of
S3 requests keep the machine's time, so the clock can be years off. To shift the time of
a whole process by minutes, see `skewed_clock.py`.
"""

import struct
import time
from pathlib import Path

SITECUSTOMIZE = """
import mmap, os, time

with open(os.path.join(os.path.dirname(__file__), "offset"), "rb") as file:
    offset = memoryview(mmap.mmap(file.fileno(), 8, prot=mmap.PROT_READ)).cast("q")
real_ns = time.time_ns
time.time_ns = lambda: real_ns() + offset[0]
time.time = lambda: (real_ns() + offset[0]) / 1e9
"""


class MovedClock:
    """Runs at the usual speed from the time that it was last set to."""

    def __init__(self, folder: Path, now_ns: int) -> None:
        self._folder = folder / "moved_clock"
        self._folder.mkdir()
        (self._folder / "sitecustomize.py").write_text(SITECUSTOMIZE)
        (self._folder / "offset").write_bytes(bytes(8))
        self.set(now_ns)

    @property
    def prefix(self) -> tuple[str, ...]:
        """What to put before a command."""
        return ("env", f"PYTHONPATH={self._folder}")

    def now_ns(self) -> int:
        return time.time_ns() + self._offset_ns

    def set(self, now_ns: int) -> None:
        self._offset_ns = now_ns - time.time_ns()
        with (self._folder / "offset").open("r+b") as file:
            file.write(struct.pack("q", self._offset_ns))

    def advance(self, duration_ns: int) -> None:
        self.set(self.now_ns() + duration_ns)
