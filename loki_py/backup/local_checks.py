"""Check an ingester's WAL and block files by checksums and by decoding. Blocking.

The checks only read, so the ingester may be running. Files that the ingester removes
meanwhile are not reported, nor is a half-written record at the end of a segment.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import filterfalse
from pathlib import Path

import pyarrow as pa

from loki_py.base.encoding.framing import DamagedRange
from loki_py.chunks.block.reader import BlockFile
from loki_py.chunks.inspect import block_file_rows, is_damaged
from loki_py.compaction.verify import Finding, repair_of
from loki_py.errors import CorruptData, TruncatedData, Undecodable, UnknownVersion
from loki_py.ingester.blocks.store import (
    BLOCKS_SUFFIX,
    DAMAGED_SUFFIX,
    ExpectedBlockFiles,
)
from loki_py.ingester.head.fragments import FIRST_NS, LAST_NS
from loki_py.ingester.losses import COPY_BACK, is_accepted
from loki_py.ingester.wal.replay import MISSING_ENDING, quarantined_copies
from loki_py.ingester.wal.segment import decode, decode_header, iter_records_or_damage
from loki_py.ingester.wal.segment_file import SEGMENT_SUFFIX, ExpectedSegments
from loki_py.scan.spec import Columns

_RESTORE = (
    "stop the store and copy it back from a backup; otherwise the store continues "
    "without the damaged part, which loses its entries unless they were flushed"
)
_RESTORE_QUARANTINED = (
    f"copy it from a backup under its name without `{DAMAGED_SUFFIX}` and restart, or "
    "go on without its entries with `loki-py accept-loss`"
)
_MOVE_AWAY = (
    "stop the store, copy the segment back from a backup, and move this file away; or "
    "go on without its entries with `loki-py accept-loss`"
)
_COPY_BACK = f"{COPY_BACK}; or go on without its entries with `loki-py accept-loss`"


def local_findings(wal: Path, blocks: Path) -> Iterator[Finding]:
    """Yield the problems found in the two folders, which need not exist."""
    for path in sorted(wal.glob(f"*{SEGMENT_SUFFIX}")):
        yield from _checked(path, check_segment)
    for path in sorted(blocks.glob(f"*{BLOCKS_SUFFIX}")):
        yield from _checked(path, _check_blocks)
    for path in sorted(blocks.glob(f"*{BLOCKS_SUFFIX}{DAMAGED_SUFFIX}")):
        if not (path.with_suffix("").exists() or is_accepted(path)):
            yield Finding(f"{path} was quarantined as damaged", _RESTORE_QUARANTINED)
    for path in filterfalse(is_accepted, quarantined_copies(wal)):
        what = (
            "marks missing" if path.name.endswith(MISSING_ENDING) else "has unreadable"
        )
        yield Finding(f"{path} {what} bytes of the WAL", _MOVE_AWAY)
    segments = ExpectedSegments(wal)
    for path in segments.shortened():
        yield Finding(f"the end of {path} is missing", _COPY_BACK)
    for expected in (segments, ExpectedBlockFiles(blocks)):
        for path in map(expected.path_of, expected.vanished()):
            if not any(_checked(path, check_segment)):  # else it is reported above
                yield Finding(f"{path} has vanished with unflushed entries", _COPY_BACK)


def _checked(path: Path, check: Callable[[pa.Buffer], None]) -> Iterator[Finding]:
    try:
        check(pa.py_buffer(path.read_bytes()))
    except FileNotFoundError:
        return
    except CorruptData as error:
        yield Finding(error.problem_of(str(path)), repair_of(error, _RESTORE))


def check_segment(buffer: pa.Buffer) -> None:
    """Raises: CorruptData."""
    try:
        decode_header(buffer)
    except TruncatedData:
        return  # the segment is being created, or a crash interrupted its creation
    for found in iter_records_or_damage(buffer):
        if not isinstance(found, DamagedRange):
            with _decoding():
                decode(found)
        elif not found.torn:
            raise CorruptData(f"at byte {found.offset}: {found.reason}")


def _check_blocks(buffer: pa.Buffer) -> None:
    for row in block_file_rows(buffer):
        if is_damaged(row):
            raise CorruptData(row["state"])
    file = BlockFile(buffer)
    with _decoding():
        for tenant in file.tenants:
            for part in file.select(tenant, None, start_ns=FIRST_NS, end_ns=LAST_NS):
                file.read(part, Columns())


@contextmanager
def _decoding() -> Iterator[None]:
    """Raise Undecodable if bytes that match their checksums fail to decode."""
    try:
        yield
    except UnknownVersion:
        raise
    except (CorruptData, pa.ArrowException, LookupError, ValueError) as error:
        raise Undecodable(str(error)) from error
