"""The files of sidecars, with which queries plan their reads of the hot tier.

A sidecar only saves time. So it is not synced, and may be missing or damaged. It has
text of lines, and must not outlive its flush. Blocking.
"""

import shutil
from collections.abc import Iterable
from pathlib import Path, PurePosixPath

from loki_py.base.runtime.logs import logger_of
from loki_py.chunks.pack.sidecar import Segments, encode_sidecar_head
from loki_py.chunks.pack.writer import PackSummary

LINE_BYTES_MIN = 256 << 10
"""A smaller flush gets no sidecars."""

_log = logger_of("ingester")


def sidecar_path(folder: Path, pack_key: str) -> Path:
    ulid, _, _ = PurePosixPath(pack_key).name.partition("-")
    return folder / f"{ulid}.sidecar"


def write_sidecar(
    path: Path, pack: Path, summary: PackSummary, segments: Segments
) -> None:
    head = encode_sidecar_head(
        segments,
        start=summary.sections_start,
        object_bytes=summary.object_bytes,
        footer_bytes=summary.footer_bytes,
    )
    try:
        with pack.open("rb") as source, path.open("wb") as target:
            source.seek(summary.sections_start)
            target.write(head)
            shutil.copyfileobj(source, target)
    except OSError as error:
        _log.warning("sidecar not written", path=str(path), reason=str(error))
        path.unlink(missing_ok=True)


def remove_sidecars(folder: Path, pack_keys: Iterable[str]) -> None:
    """Raises: OSError."""
    for key in pack_keys:
        sidecar_path(folder, key).unlink(missing_ok=True)
