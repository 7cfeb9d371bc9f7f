"""Python runs this at its start if this folder is on PYTHONPATH; see `disk.py`."""

import os
from pathlib import Path

from disk import FOLDER_VARIABLE, Disk

os.fsync = os.fdatasync = Disk(Path(os.environ[FOLDER_VARIABLE])).sync
