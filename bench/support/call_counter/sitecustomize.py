# ruff: noqa: INP001
"""Count the calls of Python functions in a server; see `live.py --calls`.

Python imports this module at its start if this folder is on PYTHONPATH. The count is
mapped to the file named by the process id, in the folder LIVE_CALLS.
"""

import mmap
import os
import sys
import threading
from pathlib import Path

_path = Path(os.environ["LIVE_CALLS"], str(os.getpid()))
_path.write_bytes(bytes(8))
with _path.open("r+b") as _file:
    _count = memoryview(mmap.mmap(_file.fileno(), 8)).cast("q")


def _note(_frame: object, event: str, _argument: object) -> None:
    if event == "call":
        _count[0] += 1


threading.setprofile(_note)
sys.setprofile(_note)
