"""Notice at a start that a WAL segment or block file with unflushed entries is gone.

Each such file has a *marker* in the folder of the journal, which a backup leaves
out (docs/formats/store-marks.md). A marker is made after its file is durable, and is
durably deleted before it. So a marker without its file is a loss. Blocking.
"""

import re
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.file_errors import DISK_FULL_ERRNOS
from loki_py.base.system.folders import sync_folder
from loki_py.storage import journal

log = logger_of("ingester")


@dataclass(frozen=True)
class ExpectedFiles(ABC):
    """The markers of one kind of file. A file's *name* is its key in the journal.

    All methods but `add` may raise OSError.
    """

    folder: Path
    name_pattern: ClassVar[str]
    suffix: ClassVar[str]

    @abstractmethod
    def path_of(self, name: str) -> Path: ...

    @abstractmethod
    def exists(self, name: str) -> bool: ...

    def names(self) -> set[str]:
        markers = (self.folder / journal.FOLDER).glob(f"*{self.suffix}")
        return {m.stem for m in markers if re.fullmatch(self.name_pattern, m.stem)}

    def add(self, name: str) -> None:
        """Expect a durable file.

        The marker is not synced. After a power cut, the next start makes it again.
        """
        try:
            self.marker_of(name).touch()
        except OSError as error:  # a full disk must not stop what frees it
            log.warning("new file not marked", path=str(self.folder), reason=str(error))

    def discard(self, names: Collection[str]) -> None:
        """Durably stop expecting files, so that they may be deleted."""
        if not (names and (self.folder / journal.FOLDER).is_dir()):
            return
        for name in names:
            self.marker_of(name).unlink(missing_ok=True)
        try:
            sync_folder(self.folder / journal.FOLDER)
        except OSError as error:
            if error.errno not in DISK_FULL_ERRNOS:  # the deletion must free the disk
                raise

    def vanished(self) -> list[str]:
        """Return the expected files that are gone. The ingester may be running."""
        gone = {name for name in self.names() if not self.exists(name)}
        if gone:
            # The journal also has the removals by a release that knows no markers.
            records = journal.records_in(self.folder / journal.FOLDER)
            last = {key.partition("/")[0]: is_added for key, is_added in records}
            gone -= {name for name, is_added in last.items() if not is_added}
        return sorted(gone & self.names())

    def renew(self, names: Iterable[str]) -> list[str]:
        """Expect only these files and the vanished ones; return the vanished ones."""
        journal.begin(self.folder)
        wanted, vanished = sorted(names), self.vanished()
        self.discard(sorted(self.names().difference(wanted, vanished)))
        for name in wanted:
            self.add(name)
        return vanished

    def marker_of(self, name: str) -> Path:
        return self.folder / journal.FOLDER / f"{name}{self.suffix}"
