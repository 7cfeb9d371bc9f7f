"""Erase the contents of damaged files that may hold deleted lines, after a delay.

Damaged block files and quarantined WAL bytes are never read again, but they stay for
the operator to examine. If a delete request may cover lines in such a file, a marker
`<name>.erase` is created beside the file. The file is emptied once the delay has passed
since this process created or found the marker. The empty file stays, so that the loss
is still known.

Blocking; called on pool threads.
"""

import threading
from pathlib import Path

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.durable_files import write_durably
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import CorruptData, UnknownVersion
from loki_py.ingester.blocks.store import (
    BLOCKS_SUFFIX,
    DAMAGED_SUFFIX,
    has_entries,
    open_file,
)
from loki_py.ingester.wal.replay import QUARANTINE_FOLDER, quarantined_copies

MARKER_SUFFIX = ".erase"

log = logger_of("ingester")


class DamagedFiles:
    """The damaged files of one ingester."""

    def __init__(
        self, *, block_folder: Path, wal_folder: Path, clock: Clock, delay_ns: int
    ) -> None:
        self._block_folder = block_folder
        self._quarantine = wal_folder / QUARANTINE_FOLDER
        self._clock = clock
        self._delay_ns = delay_ns
        # When each file's delay began, on the monotonic clock.
        self._marked_ns: dict[Path, int] = {}
        self._lock = threading.Lock()

    def __bool__(self) -> bool:
        """Whether any file waits to be emptied."""
        return bool(self._marked_ns)

    def start(self) -> None:
        """Load the `.erase` markers of an earlier process; their delays start anew."""
        now_ns = self._clock.monotonic_ns()
        for folder in (self._block_folder, self._quarantine):
            for marker in folder.glob(f"*{MARKER_SUFFIX}"):
                self._marked_ns[marker.with_suffix("")] = now_ns

    def mark(self, tenant: str, *, start_ns: int, end_ns: int) -> bool:
        """Schedule the erasure of damaged files that may hold entries in the range.

        Returns False if a file must be kept because its entries can be recovered: the
        file is intact after all, or a newer release can read it.

        Raises: OSError.
        """
        all_marked = True
        for path in self._block_folder.glob(f"*{BLOCKS_SUFFIX}{DAMAGED_SUFFIX}"):
            try:
                file = open_file(path).file if path.stat().st_size else None
                if not (file and has_entries(file, tenant, start_ns, end_ns)):
                    continue
                is_readable = file.is_intact()
            except CorruptData as error:
                is_readable = isinstance(error, UnknownVersion)
            if not is_readable:
                self._mark(path)
                continue
            all_marked = False
            log.error(
                "a delete request waits for a block file that is not damaged; remove "
                ".damaged from its name and restart",
                tenant=tenant,
                path=str(path),
            )
        for path in quarantined_copies(self._quarantine.parent):
            if path.stat().st_size:
                self._mark(path)
        self.erase_due()
        return all_marked

    def erase_due(self) -> None:
        """Erase the contents of the files whose delay is over. Raises: OSError."""
        with self._lock:
            for path, marked_ns in list(self._marked_ns.items()):
                if self._clock.monotonic_ns() - marked_ns < self._delay_ns:
                    continue
                if path.exists():
                    size_bytes = path.stat().st_size
                    # Replace the file instead of truncating it: it may be a hard link,
                    # and truncating would empty the linked file too.
                    write_durably(path, [])
                    log.warning(
                        "damaged file emptied",
                        path=str(path),
                        reason="delete_request",
                        bytes=size_bytes,
                    )
                _marker_of(path).unlink(missing_ok=True)
                del self._marked_ns[path]

    def _mark(self, path: Path) -> None:
        with self._lock:
            if path in self._marked_ns:
                return
            write_durably(_marker_of(path), [])
            self._marked_ns[path] = self._clock.monotonic_ns()
        log.warning(
            "a damaged file may hold deleted lines and will be emptied; copy it if you "
            "want to examine it",
            path=str(path),
            delay_seconds=self._delay_ns // NS_PER_S,
        )


def _marker_of(path: Path) -> Path:
    return path.with_name(path.name + MARKER_SUFFIX)
