"""The journal of a folder: which files the store has added there, and removed.

A backup reads it to tell a removal from a loss (docs/formats/backup.md). Of objects, it
has only the *lasting* ones: not what the store replaces often, or can derive again.

Blocking; threads and processes may append at the same time.
"""

import fcntl
import os
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from loki_py.base.encoding.ulid import ULID_PATTERN
from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.folders import sync_folder
from loki_py.base.system.linux import sync_data

FOLDER = ".journal"

FILE_BYTES = 4 << 20
FILES_MAX = 32
"""The journal is bounded by size, so that a wrong clock cannot shorten it."""

ATTEMPTS_MAX, RETRY_S = 50, 0.002
"""For the lock of a file, and for a write that was cut short."""

_DAY = r"\d{4}-\d\d-\d\d"
_LASTING = re.compile(
    r"(?P<root>(?:[^/]+/)*?)(?P<key>[^/]+/(?:"
    rf"(?:packs|index|patterns)/{_DAY}/{ULID_PATTERN}-[^/]+\.parquet"
    rf"|deletes/{ULID_PATTERN}-[0-9a-f]+\.[a-z]+"
    rf"|(?:rules|views)/(?:[0-9a-f]+/)+{ULID_PATTERN}\.json))"
)
_RECORD = re.compile(r"^([+-]) (\S+);$", re.MULTILINE)
_NAME = re.compile(r"\d{10}\.log")

log = logger_of("storage")


class Lasting(NamedTuple):
    """The path of a lasting object: the folder of its store, and its key."""

    root: str
    key: str

    @property
    def owner(self) -> tuple[str, str]:
        """The folders of the store and of the tenant."""
        return self.root, self.key.partition("/")[0]

    @property
    def kind(self) -> str:
        return self.key.split("/")[1]


def lasting_of(path: str) -> Lasting | None:
    """Return the parts of a key or a relative path, if it is a lasting object's."""
    match = _LASTING.fullmatch(path)
    return Lasting(match["root"], match["key"]) if match else None


def begin(root: Path) -> None:
    """Show backups that removals are recorded from now on, if the disk allows it."""
    with suppress(OSError):
        _make_folder(root / FOLDER)


def note_added(root: Path, *keys: str) -> None:
    """Record durable files, durably. If that fails, a backup may miss their loss."""
    if error := _noted(root, "+", keys):
        log.warning("new file not recorded", path=str(root), reason=error)


@contextmanager
def removing(root: Path, keys: Sequence[str]) -> Iterator[None]:
    """Record durably that the block removes these files.

    A full disk must not stop what frees it, so the record is then written afterwards.
    If that fails too, a backup reports the files as lost.
    """
    error = _noted(root, "-", keys)
    yield
    if error and (error := _noted(root, "-", keys)):
        log.warning("removal not recorded", path=str(root), reason=error)


def records_in(folder: Path) -> Iterator[tuple[str, bool]]:
    """Yield each key and whether it was added, oldest first. Raises: OSError."""
    for path in _files_in(folder):
        with suppress(FileNotFoundError):
            for sign, key in _RECORD.findall(path.read_text("ascii", "replace")):
                yield key, sign == "+"


def _noted(root: Path, sign: str, keys: Sequence[str]) -> str:
    """Return why the record is not written; "" if it is."""
    try:
        _append(root / FOLDER, sign, keys)
    except OSError as error:
        return str(error)
    return ""


def _append(folder: Path, sign: str, keys: Sequence[str]) -> None:
    if not keys:
        return
    # The first line break ends a record that a crash has cut short.
    data = "".join(f"\n{sign} {key};\n" for key in keys).encode()
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
    descriptor = os.open(_newest_file(folder), flags, 0o666)
    try:
        is_new = not os.fstat(descriptor).st_size
        for _ in range(ATTEMPTS_MAX):  # on NFS, appends need a lock
            with suppress(BlockingIOError):
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            time.sleep(RETRY_S)
        writes = (os.writev(descriptor, [data]) for _ in range(ATTEMPTS_MAX))
        if len(data) not in writes:
            raise OSError(f"{folder} takes no whole record")
        fcntl.flock(descriptor, fcntl.LOCK_UN)
        sync_data(descriptor)
        if is_new:
            sync_folder(folder)
    finally:
        os.close(descriptor)


def _newest_file(folder: Path) -> Path:
    """Return the file to append to; delete the oldest if that makes one too many."""
    _make_folder(folder)
    files = _files_in(folder)
    if files and files[-1].stat().st_size < FILE_BYTES:
        return files[-1]
    for old in files[: 1 - FILES_MAX]:
        old.unlink(missing_ok=True)
    return folder / f"{int(files[-1].stem) + 1 if files else 1:010d}.log"


def _make_folder(folder: Path) -> None:
    if not folder.is_dir():
        folder.mkdir(exist_ok=True)
        sync_folder(folder.parent)


def _files_in(folder: Path) -> list[Path]:
    return sorted(each for each in folder.glob("*") if _NAME.fullmatch(each.name))
