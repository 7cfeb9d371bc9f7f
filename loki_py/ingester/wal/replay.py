"""Read a WAL folder back after a stop or a crash; quarantine damage.

Does I/O: maps one segment at a time. `ingester.wal.segment` tells valid records from
damaged bytes.

Guarantees:
- Every record that was acknowledged and is not corrupted is replayed, in the order in
  which it was written.
- Corrupted bytes are copied to `quarantine/` in the folder; the rest is replayed.
  A torn tail, which was never acknowledged, is truncated.
- A segment that is shorter than its marker says gets an empty file in the quarantine.
- Replaying twice gives the same records twice.
- A segment is deleted here only if it has no readable header, and so no record.
"""

import os
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pyarrow as pa

from loki_py.base.encoding.checksum import Buffer, crc32c
from loki_py.base.encoding.framing import DamagedRange
from loki_py.base.system.durable_files import write_paced
from loki_py.base.system.folders import make_folder, sync_folder
from loki_py.base.system.mapped_file import MappedFile
from loki_py.errors import CorruptData, UnknownVersion
from loki_py.ingester.wal.records import RecordKind
from loki_py.ingester.wal.segment import (
    Decoded,
    decode,
    decode_header,
    iter_records_or_damage,
)
from loki_py.ingester.wal.segment_file import (
    ExpectedSegments,
    journal_name_of,
    number_in,
    segment_numbers,
    segment_path,
)
from loki_py.model.segment_refs import SegmentRef

QUARANTINE_FOLDER = "quarantine"
MISSING_ENDING = "-missing.bytes"
REASONS_MAX = 100


@dataclass(slots=True)
class ReplayStats:
    """What a replay found; complete once its iterator is exhausted.

    Attributes:
        bytes: length of the segments read.
        torn_bytes: the bytes of incomplete, unacknowledged writes at the ends of
            segments.
        quarantined: the number of byte ranges that are damaged or cannot be decoded.
        quarantined_bytes: the total length of these ranges.
        reasons: the problem, file and offset of each of the first REASONS_MAX ranges.
    """

    segments: int = 0
    records: int = 0
    bytes: int = 0
    torn_bytes: int = 0
    quarantined: int = 0
    quarantined_bytes: int = 0
    reasons: list[str] = field(default_factory=list)


type Replayed = Decoded | SegmentRef
"""An item that `replay` yields: a record, or a `SegmentRef` that ends a segment."""


def replay(folder: Path, stats: ReplayStats) -> Iterator[Replayed]:
    """Yield each segment's records and then its `SegmentRef`, oldest segment first.

    Columns of a record point into the mapped segment, which stays mapped as long as any
    such column is in use, even after the file was deleted.

    Raises:
        UnknownVersion: a segment of another version, or a record of a kind that this
            version does not know. That segment is left unchanged.
        CorruptData: the disk cannot read a segment.
        OSError: a file cannot be opened, or damage cannot be quarantined.
    """
    expected = ExpectedSegments(folder)
    for number in segment_numbers(folder):
        path, quarantined = segment_path(folder, number), stats.quarantined
        segment = _mapped(path)
        seed = _seed_of(segment)  # first, since a torn tail is truncated below
        yield from _records_of(path, segment, stats)
        is_intact = stats.quarantined == quarantined
        if seed is None:
            if not is_intact:  # the quarantine reports this loss
                expected.discard(
                    [n for n in expected.names() if number_in(n) == number]
                )
            path.unlink()
        else:
            size_bytes = path.stat().st_size
            if size_bytes < expected.length_of(journal_name_of(number, seed)):
                name = f"{path.stem}-{size_bytes}-{seed:08x}{MISSING_ENDING}"
                _write_copy(folder / QUARANTINE_FOLDER / name, b"")
            crc = None if is_intact else crc32c(segment.slice(0, size_bytes))
            yield SegmentRef(number, seed, size_bytes, crc)


def quarantined_copies(folder: Path) -> list[Path]:
    """Return the files with damaged bytes that replays of this folder have found."""
    return sorted((folder / QUARANTINE_FOLDER).glob("*.bytes"))


def _seed_of(segment: pa.Buffer) -> int | None:
    try:
        return decode_header(segment).seed
    except CorruptData:
        return None


def _records_of(
    path: Path, segment: pa.Buffer, stats: ReplayStats
) -> Iterator[Decoded]:
    stats.segments += 1
    stats.bytes += len(segment)
    copied = None
    for item in iter_records_or_damage(segment):
        if isinstance(item, DamagedRange):
            _quarantine(path, segment, item, stats)
            continue
        if copied is not None and item.payload.equals(copied):
            continue  # the second copy of a series record
        is_series = item.kind in {RecordKind.SERIES, RecordKind.OLD_SERIES}
        copied = item.payload if is_series else None
        try:
            record = decode(item)
        except UnknownVersion as error:
            raise UnknownVersion(f"{path}: {error}") from error
        except CorruptData as error:
            # The checksum is valid, so the writer itself wrote a bad record.
            damage = DamagedRange(item.offset, item.end, str(error), torn=False)
            _quarantine(path, segment, damage, stats)
            continue
        stats.records += 1
        yield record


def _mapped(path: Path) -> pa.Buffer:
    if path.stat().st_size == 0:
        return pa.py_buffer(b"")  # nothing to map
    mapped = MappedFile(path)
    mapped.check(0, mapped.size_bytes)
    return mapped.buffer()


def _quarantine(
    path: Path, segment: pa.Buffer, damage: DamagedRange, stats: ReplayStats
) -> None:
    length = damage.end - damage.offset
    if damage.torn:
        stats.torn_bytes += length
        os.truncate(path, damage.offset)
        return
    stats.quarantined += 1
    stats.quarantined_bytes += length
    if len(stats.reasons) < REASONS_MAX:
        stats.reasons.append(f"{path}: {damage.reason}")
    # The name includes the offset and checksum, so a repeated replay makes no second
    # copy, and different damage never overwrites this copy.
    damaged = segment.slice(damage.offset, length)
    name = f"{path.stem}-{damage.offset}-{crc32c(damaged):08x}.bytes"
    _write_copy(path.parent / QUARANTINE_FOLDER / name, damaged)


def _write_copy(copy: Path, damaged: Buffer) -> None:
    make_folder(copy.parent)
    # It is written in place, because no delete request would reach a temporary file.
    with copy.open("wb") as file:
        write_paced(file, [damaged])
    sync_folder(copy.parent)
