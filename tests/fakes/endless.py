"""A query that runs until it is stopped, in a real server and in its workers."""

import os
import time
from pathlib import Path

LINE = "endless"
QUERY = f'sum(count_over_time({{app="a"}} | decolorize |= "{LINE}" [1h]))'
"""It does not end if the tenant has the line LINE in that stream."""

_CODE = """
import pathlib, time
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.stages import line_filter
def work(_lines):
    for _ in range(6_000):
        pathlib.Path({path!r}).touch()
        checkpoint()
        time.sleep(0.02)
def test_of(stage, usual=line_filter.test_of):
    return work if stage.terms[0].value == {line!r} else usual(stage)
line_filter.test_of = test_of
"""


class Endless:
    """Give `prefix` to servers; the files in `folder` show whether QUERY works."""

    def __init__(self, folder: Path) -> None:
        self._beat = folder / "beat"
        code = _CODE.format(path=str(self._beat), line=LINE)
        (folder / "sitecustomize.py").write_text(code)
        folders = filter(None, [str(folder), os.environ.get("PYTHONPATH")])
        self.prefix = "env", f"PYTHONPATH={os.pathsep.join(folders)}"

    def works(self) -> bool:
        """Whether a thread of any process works on QUERY within 0.3 s from now."""
        self._beat.unlink(missing_ok=True)
        time.sleep(0.3)
        return self._beat.exists()

    def stops_within_a_second(self) -> bool:
        time.sleep(1)
        return not self.works()
