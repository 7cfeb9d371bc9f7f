"""Run code in a real server before it starts, to change a constant or count work."""

import signal
import sys
from pathlib import Path

_MAIN = """
import sys
from loki_py.cli.main import main
del sys.argv[0]
main()
"""

_COUNTING = """
import mmap, signal, sys
with open({path!r}, "r+b") as file:
    calls = memoryview(mmap.mmap(file.fileno(), 8)).cast("q")
def count(_frame, event, _argument):
    calls[0] += event in ("call", "c_call")
signal.signal(signal.SIGUSR1, lambda *_: sys.setprofile(count))
"""


def running_first(code: str, python: str = sys.executable) -> tuple[str, ...]:
    """Return the `prefix` of a server that runs this code before its command."""
    return python, "-P", "-c", code + _MAIN


class CallCounter:
    """Counts function calls on a server's event loop; create it before the start."""

    REPEATS = 40

    def __init__(self, server) -> None:
        self._server, self._path = server, Path(server.directory, "calls")
        self._path.write_bytes(bytes(8))
        server.prefix = running_first(_COUNTING.format(path=str(self._path)))

    def calls_of(self, action) -> int:
        """Return the lower quartile of an action's calls; timers add to the others."""
        counts = []
        self._server.process.send_signal(signal.SIGUSR1)  # counting slows the start
        for _ in range(self.REPEATS):
            before = self._count()
            action()
            counts.append(self._count() - before)
        return sorted(counts)[self.REPEATS // 4]

    def _count(self) -> int:
        return int.from_bytes(self._path.read_bytes(), sys.byteorder)
