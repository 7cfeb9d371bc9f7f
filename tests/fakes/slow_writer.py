"""A program that writes a file in place, and pauses; no real time passes."""

import time
from types import SimpleNamespace

from loki_py.base.runtime import reloading


class SlowWriter:
    """Writes its next part whenever a reader waits for files to settle.

    Attributes:
        waits_s: how long the readers meant to wait.
    """

    def __init__(self, monkeypatch):
        self.waits_s, self._parts = [], []
        clock = SimpleNamespace(time=time.time, sleep=self._continue)
        monkeypatch.setattr(reloading, "time", clock)
        monkeypatch.setattr(reloading, "SETTLE_S", 3_600)

    def write(self, path, first, *others):
        path.write_text(first)
        self._path, self._parts = path, list(others)

    def _continue(self, wait_s):
        self.waits_s.append(wait_s)
        if self._parts:
            with self._path.open("a") as file:
                file.write(self._parts.pop(0))
