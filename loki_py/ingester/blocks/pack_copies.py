"""The local copies of packs, which queries of the hot tier may read.

A copy is the pack, followed by its key. So no other pack's file can be taken for it.

It only saves time. So it is not synced, and may be missing or damaged. It has the text
of lines, and must not outlive its flush. Blocking.
"""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path, PurePosixPath

LINE_BYTES_MIN = 256 << 10
"""A smaller flush keeps no copies."""


def copy_path(folder: Path, pack_key: str) -> Path:
    ulid, _, _ = PurePosixPath(pack_key).name.partition("-")
    return folder / f"{ulid}.pack"


def keep_copy(folder: Path, pack_key: str, uploaded: Path) -> None:
    """Turn the temporary file of a pack into its copy, unless the disk fails."""
    with suppress(OSError):
        with uploaded.open("ab") as file:
            file.write(pack_key.encode())
        uploaded.rename(copy_path(folder, pack_key))


def remove_copies(folder: Path, pack_keys: Iterable[str]) -> None:
    """Raises: OSError."""
    for key in pack_keys:
        copy_path(folder, key).unlink(missing_ok=True)
