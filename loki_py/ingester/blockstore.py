"""The block files of an ingester on local disk, and which parts are flushed.

Owns one folder:

    <generation>.blocks     the entries of one generation (docs/formats/blocks.md)
    <ulid>.flushed          a tenant's entries of these generations are in these
                            packs (docs/formats/flushed.md)
    *.damaged               files that could not be read; see `damaged_files`

A tenant's part of a file goes through three states: *unflushed*; *hot*, flushed but
retained because reading it needs no decompression; *dropped*. Parts that were flushed
together are dropped together, so a query reads them either all from packs or all from
block files. A file is deleted when all of its parts are dropped.

Methods that change anything are called on the event loop; those that say
"Blocking" on worker threads. Reading is safe from every thread.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from loki_py.chunks.block_reader import BlockFile
from loki_py.encoding.checksum import Buffer, crc32c
from loki_py.errors import BadChecksum, CorruptData, UnknownVersion
from loki_py.ingester.stream_table import Refs
from loki_py.model.json_types import decoder_of
from loki_py.runtime.logs import logger_of
from loki_py.system import (
    sync_data,
)
from loki_py.wal.mapped_file import MappedFile
from loki_py.wal.paced_writes import write_paced
from loki_py.wal.segment_file import make_folder, sync_folder

VERSION = 1


class FlushRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A flush that is durable in the object store.

    Attributes:
        ulid: identity, ordered by time.
        tenant: whose entries.
        generations: the block files whose entries of the tenant were flushed.
        packs: object keys of the packs that hold them.
        flushed_ns: wall clock at which pack and index were durable.
        duplicates: entries that several of the generations had.
    """

    version: int = VERSION
    ulid: str
    tenant: str
    generations: tuple[int, ...]
    packs: tuple[str, ...]
    flushed_ns: int
    duplicates: int


class _Versioned(msgspec.Struct):
    version: int = VERSION


def encode_record(record: FlushRecord) -> bytes:
    """Return the bytes of the record's file."""
    body = msgspec.json.encode(record)
    return b"%08x %s\n" % (crc32c(body), body)


def decode_record(data: bytes) -> FlushRecord:
    """Return the record that a file holds.

    Raises: BadChecksum, UnknownVersion, CorruptData.
    """
    checksum, _, body = data.removesuffix(b"\n").partition(b" ")
    if checksum != b"%08x" % crc32c(body):
        raise BadChecksum(f"flush record of {len(data)} bytes changed")
    try:
        version = decoder_of(_Versioned).decode(body).version
        if version != VERSION:
            raise UnknownVersion(
                f"flush record has version {version}; known is {VERSION}"
            )
        record = decoder_of(FlushRecord).decode(body)
    except msgspec.ValidationError as error:
        raise CorruptData(f"invalid flush record: {error}") from error
    return record


BLOCKS_SUFFIX = ".blocks"
FLUSHED_SUFFIX = ".flushed"
DAMAGED_SUFFIX = ".damaged"
TEMPORARY_SUFFIX = ".tmp"

MAPPED_BYTES_KEPT = 192 << 20
"""After this many bytes were read through memory maps, their pages are released."""

log = logger_of("ingester")


@dataclass(slots=True)
class TenantPart:
    """One tenant's part of a block file.

    Attributes:
        refs: uint32 by stream position in the file, the stream's ref.
        line_bytes: bytes of its lines.
        min_ns, max_ns: bounds of its times, both ends included.
        chunks: how many it has; a chunk is what a block has of one stream.
        flushed: the ulid of its flush, "" while it is unflushed.
    """

    refs: Refs
    line_bytes: int
    min_ns: int
    max_ns: int
    chunks: int
    flushed: str = ""


@dataclass(slots=True)
class LocalFile:
    """One open block file.

    Attributes:
        generation: its number, and its name.
        file: the reader.
        created_ns: wall clock at which its generation was sealed.
        parts: by tenant, what is not dropped.
        is_damaged: whether a flush left something out that cannot be read.
    """

    generation: int
    path: Path
    file: BlockFile
    created_ns: int
    _map: MappedFile
    parts: dict[str, TenantPart] = field(default_factory=dict)
    is_damaged: bool = False

    def release_pages(self) -> None:
        """Give mapped pages back to the system; readers only pay to map again."""
        self._map.release_pages()


class BlockStore:
    """Block files by generation, and flush records by ulid.

    Attributes:
        files: open files by generation, ascending.
        records: flushes of which hot parts are still held, by ulid.
        missing: block files that were quarantined, described for warnings.
    """

    def __init__(self, folder: Path) -> None:
        self.files: dict[int, LocalFile] = {}
        self.records: dict[str, FlushRecord] = {}
        self.missing: tuple[str, ...] = ()
        self._folder = folder
        self._dropped: dict[str, FlushRecord] = {}
        self._unused: set[Path] = set()  # of files that are forgotten, until deleted
        self._mapped_bytes = 0

    def open_all(self) -> None:
        """Open all files.

        Blocking. Interrupted writes are removed. A file whose footer is damaged
        is renamed, not deleted: people may want to look at it.

        Raises: UnknownVersion, naming a file of a newer release; it is not changed.
        """
        make_folder(self._folder)
        for leftover in self._folder.glob(f"*{TEMPORARY_SUFFIX}"):
            leftover.unlink()
        for path in sorted(self._folder.glob(f"*{BLOCKS_SUFFIX}")):
            try:
                self.files[int(path.stem)] = open_file(path)
            except CorruptData as error:
                self._quarantine(path, error)
        self._note_missing()
        for path in sorted(self._folder.glob(f"*{FLUSHED_SUFFIX}")):
            try:
                record = decode_record(path.read_bytes())
            except CorruptData as error:
                # The record is not needed: its entries are flushed again.
                self._quarantine(path, error)
                continue
            self.records[record.ulid] = record

    def keep_damaged(self, damage: Mapping[int, str]) -> None:
        """Quarantine files that a flush could not read completely. Blocking.

        Args:
            damage: what is wrong, by generation.
        """
        for generation, reason in damage.items():
            path = self.files[generation].path
            log.error("a flush left out damaged blocks", path=str(path), reason=reason)
            with contextlib.suppress(OSError):  # for example, the link exists
                path.with_name(path.name + DAMAGED_SUFFIX).hardlink_to(path)
                sync_folder(self._folder)
        self._note_missing()

    def _note_missing(self) -> None:
        """Report the quarantined files, and the open files they affect."""
        damaged = sorted(self._folder.glob(f"*{BLOCKS_SUFFIX}{DAMAGED_SUFFIX}"))
        self.missing = tuple(
            f"{path.name} cannot be read: entries that were only there are missing"
            for path in damaged
        )
        for path in damaged:
            local = self.files.get(int(path.name.partition(".")[0]))
            if local is not None:
                local.is_damaged = True

    @staticmethod
    def _quarantine(path: Path, error: CorruptData) -> None:
        if isinstance(error, UnknownVersion):
            raise UnknownVersion(f"{path}: {error}") from error
        log.warning("file quarantined", path=str(path), reason=str(error))
        path.rename(path.with_name(path.name + DAMAGED_SUFFIX))

    def settle_records(self) -> list[tuple[str, TenantPart]]:
        """Mark the hot parts, once all parts are known; return the others.

        A flush of which a file is gone was being dropped when the process
        ended: what is left of it is dropped too. Blocking.
        """
        dropped = []
        for record in list(self.records.values()):
            held = [
                generation
                for generation in record.generations
                if generation in self.files
                and record.tenant in self.files[generation].parts
            ]
            if len(held) == len(record.generations):
                self.add_record(record)
                continue
            dropped += [(record.tenant, part) for part, _ in self.drop(record)]
        self._delete(self._forget_unused())
        return dropped

    def next_generation(self) -> int:
        """Return a number above those of all files, including quarantined ones."""
        names = [path.name.partition(".")[0] for path in self._folder.iterdir()]
        return max([0, *(int(name) for name in names if name.isdecimal())]) + 1

    def write(self, generation: int, buffers: Iterable[Buffer]) -> LocalFile:
        """Write, fsync, rename and open one block file. Blocking.

        Raises: OSError; nothing is left behind then.
        """
        path = self._folder / f"{generation:010d}{BLOCKS_SUFFIX}"
        write_durably(path, buffers)
        return open_file(path)

    def write_record(self, record: FlushRecord) -> None:
        """Make a flush record durable. Blocking. Raises: OSError."""
        path = self._record_path(record.ulid)
        write_durably(path, [encode_record(record)])

    def add_record(self, record: FlushRecord) -> None:
        """Record that the tenant's parts of these generations are flushed."""
        self.records[record.ulid] = record
        for generation in record.generations:
            self.files[generation].parts[record.tenant].flushed = record.ulid

    def unflushed(self, tenant: str) -> list[LocalFile]:
        """Return the files with unflushed entries of the tenant, oldest first."""
        return [file for file, part in self.parts_of(tenant) if not part.flushed]

    def parts_of(self, tenant: str) -> Iterator[tuple[LocalFile, TenantPart]]:
        """Yield the files that hold a part of the tenant, oldest first."""
        for file in self.files.values():
            part = file.parts.get(tenant)
            if part is not None:
                yield file, part

    def packs_covered(self, tenant: str) -> frozenset[str]:
        """Return the packs all of whose entries are in hot parts."""
        flushes = {part.flushed for _, part in self.parts_of(tenant) if part.flushed}
        return frozenset(pack for ulid in flushes for pack in self.records[ulid].packs)

    def origin_of(self, local: LocalFile, part: TenantPart) -> str:
        """Return the origin of the part's fragments; see `Fragment.origin`.

        Files of a flush without duplicates are one origin: they do not need to be
        compared again.
        """
        if part.flushed and not self.records[part.flushed].duplicates:
            return f"flush/{part.flushed}"
        return f"blocks/{local.generation}"

    def has_damage(self, record: FlushRecord) -> bool:
        """Return whether a file of the flush is damaged."""
        return any(self.files[each].is_damaged for each in record.generations)

    def drop(self, record: FlushRecord) -> list[tuple[TenantPart, LocalFile]]:
        """Forget the hot parts of a flush; return them. See `delete_unused`."""
        dropped = []
        for generation in record.generations:
            file = self.files.get(generation)
            part = None if file is None else file.parts.pop(record.tenant, None)
            if file is not None and part is not None:
                dropped.append((part, file))
        self._dropped[record.ulid] = self.records.pop(record.ulid)
        return dropped

    @property
    def has_unused(self) -> bool:
        """Whether a file that is no longer in `files` is still on disk."""
        return bool(self._unused)

    async def delete_unused(self) -> None:
        """Delete the files without parts; one call at a time.

        Raises: OSError; the next call tries again.
        """
        ulids = self._forget_unused()
        if self._unused or ulids:
            await asyncio.to_thread(self._delete, ulids)

    def _forget_unused(self) -> list[str]:
        """Forget the files without parts; return the dropped flushes without files.

        If a record were deleted before its files, a restart would take the remaining
        parts for unflushed.
        """
        for file in [file for file in self.files.values() if not file.parts]:
            self._unused.add(self.files.pop(file.generation).path)
        unused = [
            ulid
            for ulid, record in self._dropped.items()
            if self.files.keys().isdisjoint(record.generations)
        ]
        for ulid in unused:
            del self._dropped[ulid]
        return unused

    def _delete(self, ulids: Iterable[str]) -> None:
        """Delete the unused files, then these records. Blocking.

        A crash in between leaves a record without its files, which says only
        that what is left of that flush is not to be used.
        """
        paths = list(self._unused)
        for path in paths:
            path.unlink(missing_ok=True)
        sync_folder(self._folder)
        self._unused.difference_update(paths)
        for ulid in ulids:
            self._record_path(ulid).unlink(missing_ok=True)

    def hot_files(self) -> list[LocalFile]:
        """Return the files that hold flushed parts only."""
        return [
            local
            for local in list(self.files.values())
            if all(part.flushed for part in list(local.parts.values()))
        ]

    def note_read(self, count: int) -> None:
        """Count bytes read through memory maps, to keep resident memory small."""
        self._mapped_bytes += count
        if self._mapped_bytes >= MAPPED_BYTES_KEPT:
            self._mapped_bytes = 0
            for local in list(self.files.values()):
                local.release_pages()

    def _record_path(self, ulid: str) -> Path:
        return self._folder / f"{ulid}{FLUSHED_SUFFIX}"


def has_entries(file: BlockFile, tenant: str, start_ns: int, end_ns: int) -> bool:
    """Return whether a file may hold entries in [start, end), dropped ones included."""
    if tenant not in file.tenants:
        return False
    extent = file.extent(tenant)
    return extent.min_ns < end_ns and start_ns <= extent.max_ns


def open_file(path: Path) -> LocalFile:
    """Map a block file and read its footer. Blocking. Raises: CorruptData, OSError."""
    mapped = MappedFile(path)
    file = BlockFile(mapped.buffer(), mapped)
    return LocalFile(
        file.header.generation, path, file, mapped.modified_ns, _map=mapped
    )


def write_durably(
    path: Path,
    buffers: Iterable[Buffer],
    *,
    sync: Callable[[int], None] = sync_data,
    sync_names: Callable[[Path], None] = sync_folder,
) -> None:
    """Write a file that is there whole and durable, or not at all. Blocking.

    If syncing the folder fails, removing the file is not durable either: after a crash
    the complete file may be there.

    Args:
        sync: makes the bytes written so far durable.
        sync_names: makes the names in a folder durable.

    Raises: OSError.
    """
    written = temporary = path.with_name(path.name + TEMPORARY_SUFFIX)
    try:
        with temporary.open("wb") as opened:
            write_paced(opened, buffers, sync=sync)
        written = temporary.rename(path)
        sync_names(path.parent)
    except BaseException:
        with contextlib.suppress(OSError):
            written.unlink(missing_ok=True)
        raise
