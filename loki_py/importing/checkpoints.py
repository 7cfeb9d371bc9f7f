"""Record an import's progress in a file, so that an interrupted import can resume.

A checkpoint only saves time: without it, the import sends duplicates, which the store
drops. So the file is not synced, and an import continues if it cannot write the file.
The file is removed when the import ends, because the next import may go to a new, empty
store.

    file := (source-hash SPACE (count | "all") NEWLINE)*

`source-hash` covers the tenant, name and version of a source, and `count` is the number
of its entries that are stored. The last line for a source wins.

Blocking.
"""

import hashlib
import os
from contextlib import suppress
from pathlib import Path
from typing import Self, TextIO

from loki_py.importing.pipeline import ImportItem

_ALL = "all"


def default_folder() -> Path:
    state = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")  # noqa: PTH111  # never raises
    return Path(state, "loki-py", "imports")


class Checkpoints:
    """Implements `pipeline.ImportProgress`; a clean `with` exit deletes the file.

    Args:
        command: identifies this import: store, tenant and sources.
        resumes: whether to resume from an existing file.
    """

    def __init__(self, folder: Path, command: str, *, resumes: bool = True) -> None:
        self._path = folder / f"{_hash_of(command)}.progress"
        self._known: dict[str, str] = {}
        self._file: TextIO | None = None
        with suppress(OSError):
            if resumes:
                # A kill may have truncated the last line.
                lines = self._path.read_text(errors="replace").split("\n")[:-1]
                self._known = dict(line.partition(" ")[::2] for line in lines)
        with suppress(OSError):
            folder.mkdir(parents=True, exist_ok=True)
            self._file = self._path.open("a" if self._known else "w", buffering=1)
            self._file.write("\n")

    def stored_of(self, item: ImportItem) -> int | None:
        found = self._known.get(_key_of(item), "")
        return None if found == _ALL else int(found) if found.isdecimal() else 0

    def note(self, item: ImportItem, stored: int | None) -> None:
        if self._file is not None:
            with suppress(OSError):
                self._file.write(
                    f"{_key_of(item)} {_ALL if stored is None else stored}\n"
                )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        with suppress(OSError):
            if self._file is not None:
                self._file.close()
            if kind is None:
                self._path.unlink()


def _key_of(item: ImportItem) -> str:
    return _hash_of(f"{item.tenant}\0{item.name}\0{item.version}")


def _hash_of(text: str) -> str:
    return hashlib.blake2b(text.encode(errors="replace"), digest_size=16).hexdigest()
