"""The local copies of packs, which queries of the hot tier may read.

A copy only saves time. So it is not synced, and may be missing or damaged. It has the
text of lines, and must not outlive its flush. Blocking.
"""

from collections.abc import Iterable
from pathlib import Path, PurePosixPath

LINE_BYTES_MIN = 256 << 10
"""A smaller flush keeps no copies."""


def copy_path(folder: Path, pack_key: str) -> Path:
    ulid, _, _ = PurePosixPath(pack_key).name.partition("-")
    return folder / f"{ulid}.pack"


def remove_copies(folder: Path, pack_keys: Iterable[str]) -> None:
    """Raises: OSError."""
    for key in pack_keys:
        copy_path(folder, key).unlink(missing_ok=True)
