"""Manage an ingester's block files on local disk, and track what is flushed.

Owns one folder:

    <generation>-<id>.blocks   the entries of one generation (docs/formats/blocks.md)
    <ulid>.flushed             a tenant's entries of the files with these ids are in
                               these packs (docs/formats/flushed.md)
    *.damaged                  files that could not be read; see `damaged_files`
    .journal/                  which block files came and went; see `storage.journal`.
                               It also has the markers of `ingester.expected_files`

A tenant's part of a file goes through three states: *unflushed*; *hot*, flushed but
retained because reading it needs no decompression; *dropped*. Parts that were flushed
together are dropped together, so a query reads them either all from packs or all from
block files. A file is deleted when all of its parts are dropped.

A part counts as flushed only if a flush record lists the file id from the block file's
header. Generation numbers only order the files
(docs/decisions/0017-local-files-are-deleted-by-identity.md).

Methods marked "Blocking" are called on pool threads; all other methods that change
state are called on the event loop. Reading is safe from every thread.
"""

import asyncio
import contextlib
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import msgspec

from loki_py.base.encoding.checksum import Buffer
from loki_py.base.encoding.ulid import created_ns_of
from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.durable_files import (
    TEMPORARY_SUFFIX,
    write_durably,
)
from loki_py.base.system.folders import make_folder, sync_folder
from loki_py.base.system.mapped_file import MappedFile
from loki_py.chunks.block.format import BlockFileHeader
from loki_py.chunks.block.reader import BlockFile
from loki_py.errors import CorruptData, UnknownVersion
from loki_py.ingester.blocks.flush_records import (
    FlushRecord,
    decode_record,
    encode_record,
)
from loki_py.ingester.blocks.pack_copies import copy_path, remove_copies
from loki_py.ingester.expected_files import ExpectedFiles
from loki_py.ingester.head.stream_table import Refs
from loki_py.storage import journal

BLOCKS_SUFFIX = ".blocks"
FLUSHED_SUFFIX = ".flushed"
DAMAGED_SUFFIX = ".damaged"
_GENERATION_DIGITS = 10

MAPPED_BYTES_KEPT = 192 << 20
"""After this many bytes were read through memory maps, their pages are released."""

log = logger_of("ingester")


@dataclass(slots=True)
class TenantPart:
    """One tenant's part of a block file.

    Attributes:
        refs: the ref of each stream, indexed by the stream's position in the file.
        line_bytes: bytes of its lines.
        min_ns, max_ns: bounds of its timestamps, both inclusive.
        chunks: the number of chunks; a chunk is one stream's part of a block.
        flushed: the ULID of the flush that uploaded this part; "" while it is
            unflushed.
        copies: see `FlushScan`; empty if queries cannot use the flush's packs.
    """

    refs: Refs
    line_bytes: int
    min_ns: int
    max_ns: int
    chunks: int
    flushed: str = ""
    copies: Mapping[str, str] = field(default_factory=dict)


@dataclass(slots=True)
class LocalFile:
    """One open block file.

    Attributes:
        generation: orders the files, and is unique in this process.
        file: the reader.
        created_ns: wall clock at which it was written.
        parts: each tenant's part of the file, unless that part has been dropped.
        is_damaged: whether a flush or a query could not read part of it; set on any
            thread. Such a file is soon flushed and dropped; queries then read packs.
    """

    generation: int
    path: Path
    file: BlockFile
    created_ns: int
    _map: MappedFile
    parts: dict[str, TenantPart] = field(default_factory=dict)
    is_damaged: bool = False

    @property
    def first_pushed_ns(self) -> int:
        """When its first entry was pushed or replayed; 0 if an old file lacks that."""
        return created_ns_of(self.file.header.file_id)

    @property
    def is_flushed(self) -> bool:
        """Whether all parts are flushed. Thread-safe."""
        return all(part.flushed for part in list(self.parts.values()))

    def release_pages(self) -> None:
        """Release the mapped pages; the next read just maps them again."""
        self._map.release_pages()


class HotFlush(NamedTuple):
    """A flush, and its block files."""

    record: FlushRecord
    files: Sequence[LocalFile]

    @property
    def line_bytes(self) -> int:
        return sum(local.parts[self.record.tenant].line_bytes for local in self.files)


class ExpectedBlockFiles(ExpectedFiles):
    """The block files that have unflushed entries."""

    name_pattern = r"\d[\w-]*\.blocks"
    suffix = ".unflushed"

    def path_of(self, name: str) -> Path:
        return self.folder / name

    def exists(self, name: str) -> bool:
        """A quarantined file counts too, because it reports its own loss."""
        return any(self.path_of(name + end).exists() for end in ("", DAMAGED_SUFFIX))


class BlockStore:
    """Holds an ingester's open block files and flush records.

    Attributes:
        files: open files by generation, ascending.
        records: the records of the flushes that are still in the hot tier, by ULID.
        expected: the markers of the unflushed files.
        on_damaged: called, on any thread, with a block file that was just quarantined.
    """

    def __init__(self, folder: Path, copies_folder: Path | None = None) -> None:
        self.files: dict[int, LocalFile] = {}
        self.records: dict[str, FlushRecord] = {}
        self.on_damaged: Callable[[Path], None] = lambda _: None
        self.expected = ExpectedBlockFiles(folder)
        self._folder = folder
        # The generations of each flush's block files, keyed by the flush's ULID.
        self._generations: dict[str, Sequence[int]] = {}
        self._unused: dict[int, LocalFile] = {}  # removed from `files`, still on disk
        self._copies_folder = copies_folder or folder
        self._dropped_packs: set[str] = set()  # whose copies may still be on disk
        self._mapped_bytes = 0

    def open_all(self) -> None:
        """Open all files.

        Blocking. Leftovers of interrupted writes are removed. A file whose footer is
        damaged is renamed, so that an operator can examine it; if all its entries are
        flushed, it is deleted.

        Raises: UnknownVersion if a newer release wrote a file; that file is left as is.
        """
        make_folder(self._folder)
        journal.begin(self._folder)
        for leftover in self._folder.glob(f"*{TEMPORARY_SUFFIX}"):
            leftover.unlink()
        self._read_records()
        # A crash may have come between a flush record and the removal of its markers.
        marked = map(self.expected.path_of, sorted(self.expected.names()))
        self.expected.discard([path.name for path in marked if self._is_flushed(path)])
        last = 0
        for path in sorted(self._folder.glob(f"*{BLOCKS_SUFFIX}")):
            try:
                local = open_file(path)
            except CorruptData as error:
                if isinstance(error, UnknownVersion) or not self._is_flushed(path):
                    self._quarantine(path, error)
                    continue
                log.warning("damaged copy deleted", path=str(path), reason=str(error))
                with journal.removing(self._folder, [path.name]):
                    path.unlink()
                sync_folder(self._folder)  # before its flush records go
                continue
            # A file restored from a backup may have the same generation number as
            # another file.
            local.generation = last = max(local.generation, last + 1)
            self.files[last] = local
        # A crash may have come between a file and its record.
        journal.note_added(self._folder, *(f.path.name for f in self.files.values()))

    def quarantined(self) -> list[Path]:
        """Return the damaged block files. Blocking."""
        return sorted(self._folder.glob(f"*{BLOCKS_SUFFIX}{DAMAGED_SUFFIX}"))

    def _is_flushed(self, path: Path) -> bool:
        """Return whether flush records name a file for all its tenants."""
        file_id = path.stem.partition("-")[2]
        counts = {
            record.tenant: record.tenants_counts[record.files.index(file_id)]
            for record in self.records.values()
            if record.tenants_counts and file_id in record.files
        }
        return len(counts) in counts.values()

    def _read_records(self) -> None:
        """Load the flush records; a lost record only causes a repeated flush."""
        outdated = []
        for path in sorted(self._folder.glob(f"*{FLUSHED_SUFFIX}")):
            try:
                record = decode_record(path.read_bytes())
            except CorruptData as error:
                self._quarantine(path, error)
                continue
            if record is None:
                outdated.append(path)
            else:
                self.records[record.ulid] = record
        for path in outdated:
            path.unlink()
        if outdated:
            log.info(
                "block files of an earlier release will be flushed again",
                records=len(outdated),
            )

    def quarantine_damaged(self, damage: Mapping[int, str]) -> None:
        """Quarantine files that a flush could not read completely. Blocking.

        Args:
            damage: a description of the damage for each file, keyed by generation.
        """
        for generation, reason in damage.items():
            local = self.files[generation]
            local.is_damaged, path = True, local.path
            log.error("a flush left out damaged blocks", path=str(path), reason=reason)
            copy = path.with_name(path.name + DAMAGED_SUFFIX)
            try:
                _link_or_copy(path, copy)
            except OSError as error:
                log.warning(
                    "cannot quarantine a damaged file",
                    path=str(copy),
                    reason=str(error),
                )
            self.on_damaged(copy)

    @staticmethod
    def _quarantine(path: Path, error: CorruptData) -> None:
        if isinstance(error, UnknownVersion):
            raise UnknownVersion(f"{path}: {error}") from error
        log.warning("file quarantined", path=str(path), reason=str(error))
        path.rename(path.with_name(path.name + DAMAGED_SUFFIX))

    def settle_records(self) -> list[tuple[str, TenantPart]]:
        """Apply the flush records at startup; return the dropped tenant parts.

        Call this after all tenant parts have been registered.

        If a file of a flush is missing, the flush was being dropped when the process
        ended, so its remaining parts are dropped too. So are those of a merged flush.
        Blocking.
        """
        by_id: dict[str, list[LocalFile]] = {}
        for local in self.files.values():
            by_id.setdefault(local.file.id, []).append(local)
        dropped = []
        for record in list(self.records.values()):
            # Skip parts that an earlier record has named; they were flushed twice.
            files = [
                local
                for file_id in dict.fromkeys(record.files)
                for local in by_id.get(file_id, ())
                if (part := local.parts.get(record.tenant)) and not part.flushed
            ]
            self.add_record(record, files)
            is_whole = sorted(local.file.id for local in files) == sorted(record.files)
            if record.is_merged is True or not is_whole:
                dropped += [(record.tenant, part) for part, _ in self.drop(record)]
        self._delete(self._forget_unused())
        return dropped

    def next_generation(self) -> int:
        """Return a generation number above those of all files, even quarantined."""
        names = (path.name for path in self._folder.glob(f"*{BLOCKS_SUFFIX}*"))
        numbers = [name[:_GENERATION_DIGITS] for name in names]
        return max([0, *self.files, *map(int, filter(str.isdecimal, numbers))]) + 1

    def write(self, header: BlockFileHeader, buffers: Iterable[Buffer]) -> LocalFile:
        """Write, fsync, rename and open one block file. Blocking.

        The name includes the file id, so that a file restored from a backup cannot
        overwrite the new file.

        Raises: OSError; nothing is left behind then.
        """
        name = f"{header.generation:0{_GENERATION_DIGITS}d}-{header.file_id}"
        path = self._folder / f"{name}{BLOCKS_SUFFIX}"
        write_durably(path, buffers)
        journal.note_added(self._folder, path.name)
        self.expected.add(path.name)
        return open_file(path)

    def write_record(self, record: FlushRecord) -> None:
        """Make a flush record durable. Blocking. Raises: OSError."""
        path = self._record_path(record.ulid)
        write_durably(path, [encode_record(record)])

    def add_record(self, record: FlushRecord, files: Sequence[LocalFile]) -> None:
        """Add a flush record, and mark its tenant's parts of `files` as flushed."""
        self.records[record.ulid] = record
        self._generations[record.ulid] = [local.generation for local in files]
        copies = {key: str(copy_path(self._copies_folder, key)) for key in record.packs}
        is_repeated = len({*record.files}) < len(files)  # a restore can do that
        for local in files:
            part = local.parts[record.tenant]
            part.flushed = record.ulid
            part.copies = {} if is_repeated else copies

    async def replace_record(self, old: FlushRecord, new: FlushRecord) -> None:
        """Let a later flush of the same files take the place of an earlier one.

        If the disk fails, the next start finds the old record, and checks its flush.
        """
        files = self.flush_of(old).files

        def write() -> None:
            with contextlib.suppress(OSError):
                if not any(local.is_damaged for local in files):
                    self.write_record(new)
                self._record_path(old.ulid).unlink(missing_ok=True)

        await asyncio.to_thread(write)
        del self.records[old.ulid]
        self._dropped_packs.update(old.packs)
        self.add_record(new, files)

    def mark_merged(self, records: Iterable[FlushRecord]) -> None:
        """Rewrite the records of dropped flushes that a merge has replaced. Blocking.

        A record stays while other tenants use its files. The next start would otherwise
        serve its entries again, even those that the merge has removed.
        """
        for record in records:
            with contextlib.suppress(OSError):
                if self._record_path(record.ulid).exists():
                    self.write_record(msgspec.structs.replace(record, is_merged=True))

    def flush_of(self, record: FlushRecord) -> HotFlush:
        return HotFlush(record, [self.files[n] for n in self.generations_of(record)])

    def generations_of(self, record: FlushRecord) -> Sequence[int]:
        """Return the generations of the block files of a flush in the hot tier."""
        return self._generations[record.ulid]

    def records_of(self, tenant: str) -> list[FlushRecord]:
        """Return the records of the tenant's flushes in the hot tier."""
        ulids = dict.fromkeys(part.flushed for _, part in self.parts_of(tenant))
        return [self.records[ulid] for ulid in ulids if ulid]

    def unflushed(self, tenant: str) -> list[LocalFile]:
        """Return the files with unflushed entries of the tenant, oldest first."""
        return [file for file, part in self.parts_of(tenant) if not part.flushed]

    def vanished(self) -> list[LocalFile]:
        """Return the unflushed files that were deleted, but are still mapped."""
        unflushed = (local for local in self.files.values() if not local.is_flushed)
        return [local for local in unflushed if not local.path.exists()]

    def parts_of(self, tenant: str) -> Iterator[tuple[LocalFile, TenantPart]]:
        """Yield the files that hold a part of the tenant, oldest first."""
        for file in self.files.values():
            part = file.parts.get(tenant)
            if part is not None:
                yield file, part

    def packs_covered(self, parts: Iterable[TenantPart]) -> frozenset[str]:
        """Return the packs whose entries are all in these parts of whole flushes."""
        flushes = {part.flushed for part in parts if part.flushed}
        return frozenset(pack for ulid in flushes for pack in self.records[ulid].packs)

    def origin_of(self, local: LocalFile, part: TenantPart) -> str:
        """Return the origin of the part's fragments; see `Fragment.origin`.

        If a flush found no duplicates, all its files share one origin, so that queries
        do not check them for duplicates again.
        """
        if part.flushed and not self.records[part.flushed].duplicates:
            return f"flush/{part.flushed}"
        return f"blocks/{local.generation}"

    def has_damage(self, record: FlushRecord) -> bool:
        """Return whether a file of the flush is damaged."""
        return any(self.files[each].is_damaged for each in self.generations_of(record))

    def drop(self, record: FlushRecord) -> list[tuple[TenantPart, LocalFile]]:
        """Remove a flush from the hot tier; return its tenant parts with their files.

        The files stay on disk until `delete_unused` is called.
        """
        del self.records[record.ulid]
        self._dropped_packs.update(record.packs)
        files = self.flush_of(record).files
        return [(local.parts.pop(record.tenant), local) for local in files]

    @property
    def has_unused(self) -> bool:
        """Whether a file that is no longer used may still be on disk."""
        return bool(self._unused or self._dropped_packs)

    async def delete_unused(self) -> None:
        """Delete the files whose tenant parts are all dropped. Calls must not overlap.

        Raises: OSError; the next call tries again.
        """
        has_emptied_file = not all(file.parts for file in self.files.values())
        ulids = self._forget_unused() if has_emptied_file else []
        if self.has_unused or ulids:
            await asyncio.to_thread(self._delete, ulids)

    def _forget_unused(self) -> list[str]:
        """Mark fully dropped files for deletion; return the ULIDs of obsolete records.

        A flush record is obsolete once its flush is dropped and none of its files is in
        use. If the record were deleted before its files, a restart would treat the
        remaining parts as unflushed.
        """
        for file in [file for file in self.files.values() if not file.parts]:
            self._unused[file.generation] = self.files.pop(file.generation)
        unused = [
            ulid
            for ulid, generations in self._generations.items()
            if ulid not in self.records and self.files.keys().isdisjoint(generations)
        ]
        for ulid in unused:
            del self._generations[ulid]
        return unused

    def _delete(self, ulids: Iterable[str]) -> None:
        """Delete the unused files, then the flush records with these ULIDs. Blocking.

        A crash in between leaves a record without its files. That is harmless: at the
        next start, `settle_records` drops the remaining parts of that flush.
        """
        packs = self._dropped_packs.copy()
        remove_copies(self._copies_folder, packs)
        self._dropped_packs -= packs
        unused = list(self._unused.values())
        names = [local.path.name for local in unused]
        self.expected.discard(names)
        with journal.removing(self._folder, names):
            for local in unused:
                if _was_replaced(local):
                    log.warning(
                        "file was replaced; restart to read it", path=str(local.path)
                    )
                else:
                    local.path.unlink(missing_ok=True)
        sync_folder(self._folder)
        for local in unused:
            del self._unused[local.generation]
        for ulid in ulids:
            self._record_path(ulid).unlink(missing_ok=True)

    def hot_files(self) -> list[LocalFile]:
        """Return the files that hold flushed parts only."""
        return [local for local in list(self.files.values()) if local.is_flushed]

    def note_read(self, count: int) -> None:
        """Count bytes read through memory maps; past a limit, release their pages."""
        self._mapped_bytes += count
        if self._mapped_bytes >= MAPPED_BYTES_KEPT:
            self._mapped_bytes = 0
            for local in list(self.files.values()):
                local.release_pages()

    def _record_path(self, ulid: str) -> Path:
        return self._folder / f"{ulid}{FLUSHED_SUFFIX}"


def _link_or_copy(path: Path, copy: Path) -> None:
    try:
        copy.hardlink_to(path)
    except FileExistsError:
        return
    except OSError:  # some file systems have no links
        shutil.copyfile(path, copy)
    sync_folder(copy.parent)


def _was_replaced(local: LocalFile) -> bool:
    """Return whether the file at this path now has entries that no flush has read.

    That happens if a file is restored from a backup while the store runs.
    """
    try:
        found = open_file(local.path).file
    except FileNotFoundError, CorruptData:
        return False
    return found.id != local.file.id or (local.is_damaged and found.is_intact())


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
