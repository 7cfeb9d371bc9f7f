"""Write a file that is being reloaded: at once, or in place and with pauses."""

import time
from types import SimpleNamespace

from loki_py.base.runtime import reloading


def write_at_once(path, text):
    """Replace a file. Tests let no file settle, so an emptied one would be used."""
    new = path.with_suffix(".new")
    new.write_text(text)
    new.replace(path)


class SlowWriter:
    """Writes its next part whenever a reader waits; no real time passes.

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
