"""Write, list and delete WAL segment files.

Does blocking I/O. `ingester.wal.log` decides which segment a record goes to, and
handles failed writes.
"""

import contextlib
import os
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from loki_py.base.encoding.checksum import Buffer, crc32c
from loki_py.base.system.folders import sync_folder
from loki_py.base.system.linux import drop_cached, sync_data
from loki_py.errors import CorruptData
from loki_py.ingester.expected_files import ExpectedFiles
from loki_py.ingester.wal.segment import (
    SEGMENT_HEADER_BYTES,
    SegmentHeader,
    decode_header,
    encode_header,
)
from loki_py.model.segment_refs import SegmentRef
from loki_py.storage import journal

SEGMENT_SUFFIX = ".wal"

CACHED_BYTES_MAX = 1 << 20
"""Synced bytes are dropped from the page cache in steps of this size.

Only a replay reads those bytes again, and the next write can reuse pages that are still
in the CPU's cache.
"""

_NUMBER_DIGITS = 10
_WRITEV_BUFFERS_MAX = 1024
"""The maximum number of buffers that the OS accepts in one `writev` (IOV_MAX)."""


@dataclass(frozen=True, slots=True)
class Disk:
    """The system calls that make bytes durable; tests inject failing ones.

    Attributes:
        writev: as `os.writev`; may write less than it is given.
        sync: as `sync_data`; all earlier writes are on disk when it returns.
    """

    writev: Callable[[int, Sequence[Buffer]], int] = os.writev
    sync: Callable[[int], None] = sync_data


def segment_path(folder: Path, number: int) -> Path:
    """Return the path of the segment with that number."""
    return folder / f"{number:0{_NUMBER_DIGITS}d}{SEGMENT_SUFFIX}"


def segment_numbers(folder: Path) -> list[int]:
    """Return the numbers of the segments in the folder, ascending."""
    paths = [p for p in folder.glob(f"*{SEGMENT_SUFFIX}") if p.stem.isdecimal()]
    numbers = sorted(int(path.stem) for path in paths)
    return [n for n in numbers if segment_path(folder, n) in paths]


def is_covered(folder: Path, ref: SegmentRef) -> bool:
    """Return whether the segment file on disk holds only data that `ref` describes.

    The file must match the ref's checksum or, if the ref has none, have the same seed
    and be no longer.
    """
    try:
        with segment_path(folder, ref.number).open("rb") as file:
            header = decode_header(file.read(SEGMENT_HEADER_BYTES))
            size_bytes = os.fstat(file.fileno()).st_size
            if ref.crc is not None:
                file.seek(0)
                return crc32c(file.read()) == ref.crc
    except FileNotFoundError, CorruptData:
        return False
    return header.seed == ref.seed and size_bytes <= ref.size_bytes


def journal_name_of(number: int, seed: int) -> str:
    """Return a segment's name in the journal; its number alone can be used again."""
    return f"{number}-{seed}"


def number_in(journal_name: str) -> int:
    return int(journal_name.partition("-")[0])


class ExpectedSegments(ExpectedFiles):
    """The segments that have records, until they are cut."""

    name_pattern = r"\d+-\d+"
    suffix = ".uncut"

    def path_of(self, name: str) -> Path:
        return segment_path(self.folder, number_in(name))

    def exists(self, name: str) -> bool:
        return self._name_on_disk(number_in(name)) == name

    def with_records(self) -> list[str]:
        """Return the segments on disk that have more than a header.

        Only those are surely durable: a process may have died before it synced another.
        """
        return [
            name
            for number in segment_numbers(self.folder)
            if segment_path(self.folder, number).stat().st_size > SEGMENT_HEADER_BYTES
            if (name := self._name_on_disk(number))
        ]

    def note_length(self, name: str, size_bytes: int) -> None:
        """Write a synced length into a segment's marker, if the disk allows it."""
        with contextlib.suppress(OSError), self.marker_of(name).open("r+b") as marker:
            marker.write(b"%020d" % size_bytes)

    def length_of(self, name: str) -> int:
        """Return how long a segment must be at least; 0 if that is not known."""
        try:
            return int(self.marker_of(name).read_bytes())
        except FileNotFoundError, ValueError:
            return 0

    def shortened(self) -> Iterator[Path]:
        """Yield the segments that lack synced records. The ingester may be running."""
        for name in filter(self.exists, sorted(self.names())):
            length, path = self.length_of(name), self.path_of(name)
            with contextlib.suppress(FileNotFoundError):
                if path.stat().st_size < length:
                    yield path

    def _name_on_disk(self, number: int) -> str | None:
        try:
            with segment_path(self.folder, number).open("rb") as file:
                header = decode_header(file.read(SEGMENT_HEADER_BYTES))
        except FileNotFoundError, CorruptData:
            return None
        return journal_name_of(number, header.seed)


def delete_covered(folder: Path, refs: Collection[SegmentRef]) -> None:
    """Durably delete the segments for which `is_covered` is true; other files stay.

    Raises: OSError.
    """
    expected = ExpectedSegments(folder)
    names = {ref: journal_name_of(ref.number, ref.seed) for ref in refs}
    covered = [ref for ref in refs if is_covered(folder, ref)]
    # The cut has also saved the entries of a segment that somebody deleted meanwhile.
    gone = [ref for ref in refs if not expected.exists(names[ref])]
    expected.discard([names[ref] for ref in (*covered, *gone)])
    with journal.removing(folder, [f"{names[r]}/{r.size_bytes}" for r in covered]):
        for ref in covered:
            segment_path(folder, ref.number).unlink(missing_ok=True)
    if covered:
        sync_folder(folder)


class SegmentFile:
    """A new segment, open for appending.

    After a method has raised OSError, only `abandon` may be called: nothing is written
    to the file again.

    Attributes:
        number: the segment's number.
        bytes: the acknowledged length of the file, as of the last call of `keep`.
    """

    __slots__ = (
        "_descriptor",
        "_disk",
        "_path",
        "_uncached",
        "_written",
        "bytes",
        "number",
    )

    def __init__(self, folder: Path, header: SegmentHeader, disk: Disk) -> None:
        """Durably create the file with its header; it must not exist yet.

        Raises: OSError, with nothing left behind as far as the disk allows.
        """
        self._path = segment_path(folder, header.number)
        self._disk = disk
        self.number = header.number
        self.bytes = 0
        self._written = 0
        self._uncached = 0
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND | os.O_CLOEXEC
        self._descriptor = os.open(self._path, flags, 0o644)
        try:
            self.append([encode_header(header)])
            self.sync()
            sync_folder(folder)
            self.keep()
        except OSError:
            self.abandon()
            raise

    def append(self, buffers: Sequence[Buffer]) -> None:
        """Write all buffers; they are durable only after `sync`."""
        for start in range(0, len(buffers), _WRITEV_BUFFERS_MAX):
            part = buffers[start : start + _WRITEV_BUFFERS_MAX]
            self._written += self._write_all(part)

    def sync(self) -> None:
        """Return once everything written is on disk."""
        self._disk.sync(self._descriptor)
        end = self._written - self._written % CACHED_BYTES_MAX
        if end > self._uncached:
            self._uncached = end
            drop_cached(self._descriptor, end)

    def keep(self) -> None:
        """Mark everything written so far as acknowledged."""
        self.bytes = self._written

    def close(self) -> None:
        """Close the descriptor; the file stays."""
        os.close(self._descriptor)

    def abandon(self) -> None:
        """Truncate the file to its acknowledged length, and never touch it again.

        Best effort on a disk that has just failed: what remains beyond that length is a
        torn record, or one that was never acknowledged; replay accepts both.
        """
        with contextlib.suppress(OSError):
            if self.bytes <= SEGMENT_HEADER_BYTES:
                self._path.unlink()
            else:
                os.ftruncate(self._descriptor, self.bytes)
        with contextlib.suppress(OSError):
            os.close(self._descriptor)

    def _write_all(self, buffers: Sequence[Buffer]) -> int:
        wanted = sum(map(len, buffers))
        written = self._disk.writev(self._descriptor, buffers)
        while written < wanted:
            # Rare: a signal or a disk that is almost full.
            rest = memoryview(b"".join(map(memoryview, buffers)))[written:]
            count = self._disk.writev(self._descriptor, [rest])
            if count == 0:
                raise OSError(f"the disk accepted only {written} of {wanted} bytes")
            written += count
        return wanted
