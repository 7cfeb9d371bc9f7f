"""The identity of an ingester's disk: a small file beside its WAL and its block files.

The file holds `<ULID> <serial>`. The WAL folder and the block folder may be on
different volumes, so the disk counts as unchanged only if both folders hold the same
id. The serial is incremented while the ingester runs, so that a disk restored from a
backup can be detected. Blocking.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from loki_py.base.encoding.ulid import ULID_PATTERN
from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.durable_files import write_durably
from loki_py.base.system.folders import make_folder

NAME = "disk-id"
_CONTENT = re.compile(rf"({ULID_PATTERN}) (\d{{1,18}})\n".encode())

log = logger_of("ingester")


@dataclass(slots=True)
class DiskId:
    """The id files of one ingester.

    Attributes:
        had_folders: whether all folders existed before `open`.
    """

    folders: Sequence[Path]
    id: str = ""
    serial: int = 0
    had_folders: bool = False

    @property
    def is_stored(self) -> bool:
        """Whether the id is on disk; if not, `advance` retries the write."""
        return self.serial > 0

    def open(self, new_id: str) -> None:
        """Read the stored id; store `new_id` unless all folders have the same id.

        Raises: OSError if a file exists and cannot be read.
        """
        self.had_folders = all(folder.is_dir() for folder in self.folders)
        found = [read(folder / NAME) for folder in self.folders]
        ids = {disk_id for disk_id, _ in found}
        if len(ids) == 1 and "" not in ids:
            self.id, self.serial = min(found)
        else:
            self.reset(new_id)

    def reset(self, new_id: str) -> None:
        self.id = new_id
        self.serial = 0
        self.advance()

    def advance(self) -> None:
        """Increment the serial, if the new value can be stored durably."""
        content = f"{self.id} {self.serial + 1}\n".encode()
        try:
            for folder in self.folders:
                if not folder.is_dir():
                    make_folder(folder)
                write_durably(folder / NAME, [content])
        except OSError as error:  # a full disk must not stop the flush that frees it
            log.warning("disk id not stored", reason=str(error))
        else:
            self.serial += 1


def read(path: Path) -> tuple[str, int]:
    """Return the id and serial in a file; "" and 0 if it is missing or damaged."""
    try:
        match = _CONTENT.fullmatch(path.read_bytes())
    except FileNotFoundError:
        match = None
    return (match[1].decode(), int(match[2])) if match else ("", 0)
