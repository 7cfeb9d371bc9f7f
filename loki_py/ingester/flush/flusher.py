"""Write a tenant's block files to the object store as packs and an index file.

Blocking; runs on a pool thread. Owns at most one temporary file per pack. It writes the
pack, then the index, then the local flush record: after a crash in between, entries
exist twice at worst, and reading drops duplicates. Packs and index file are stored
under the day of the flush's newest entry, so finding them does not depend on the
ingester's clock. Each object is looked up after its upload, before the next step.

The rows of a pack are sorted by stream and time, and streams by service and their
newest entry. So a service's newest lines are in few row groups. A pack is written in
slices that are small enough to sort in memory. A slice is either several adjacent
streams or a time span of one large stream.
"""

import io
import shutil
import threading
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import BinaryIO, NamedTuple

import numpy as np

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.base.runtime.clock import Clock, SystemClock, new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.turns import taking, waiting
from loki_py.base.system.file_errors import DISK_FULL_ERRNOS
from loki_py.chunks.block.parts import BlockPart
from loki_py.chunks.pack.column_choice import names_by_priority
from loki_py.chunks.pack.order import pack_order_of
from loki_py.chunks.pack.writer import ByteSink, PackSummary, PackWriter
from loki_py.chunks.sorting import distinct_in_order
from loki_py.errors import CorruptData
from loki_py.index.files import PackEntry, encode_index_file
from loki_py.ingester.blocks import pack_copies
from loki_py.ingester.blocks.flush_records import FlushRecord
from loki_py.ingester.blocks.store import LocalFile
from loki_py.ingester.head.fragments import FIRST_NS, LAST_NS
from loki_py.model.batch import EntryBatch, Rows, StreamIndex, Timestamps, concat
from loki_py.model.labels import LabelSet
from loki_py.model.object_keys import index_key, pack_key
from loki_py.model.tombstones import NO_TOMBSTONES, Tombstones
from loki_py.scan.spec import TIMES_ONLY, Columns, ReadStats
from loki_py.shaping.shaper import masked_lines_of
from loki_py.storage.abc import ObjectStore
from loki_py.storage.confirmed import put_confirmed
from loki_py.storage.ledger import Ledger

SLICE_BYTES = 8 << 20
"""Approximate size of a slice; entries with the same timestamp are never separated."""


@dataclass(frozen=True, slots=True)
class FlushSlice:
    """A portion of a flush: the streams with these numbers, in [start_ns, end_ns)."""

    numbers: Rows
    start_ns: int = FIRST_NS
    end_ns: int = LAST_NS


def slices_of(
    numbers: Rows,
    sizes: Rows,
    timestamps_of: Callable[[FlushSlice], Timestamps],
    *,
    slice_bytes: int,
) -> Iterator[FlushSlice]:
    """Split a flush into slices, and yield them in the order of the pack's rows.

    Args:
        numbers, sizes: the stream numbers in pack order, and each stream's size in
            bytes.
        timestamps_of: reads the timestamps of a stream that needs several slices.
    """
    ends = np.cumsum(sizes)
    at = 0
    while at < len(numbers):
        end = int(ends.searchsorted(ends[at] - sizes[at] + slice_bytes, "right"))
        if end > at:
            yield FlushSlice(numbers[at:end])
        else:
            end = at + 1
            times = np.sort(timestamps_of(FlushSlice(numbers[at:end])))
            if len(times):  # empty if all blocks of the stream are damaged
                count = -(-int(sizes[at]) // slice_bytes)
                cuts = np.linspace(0, len(times), count, endpoint=False, dtype=int)[1:]
                edges = [FIRST_NS, *np.unique(times[cuts]).tolist(), LAST_NS]
                yield from (
                    FlushSlice(numbers[at:end], *span) for span in pairwise(edges)
                )
        at = end


PACK_BYTES_MAX = 1 << 30
"""After this many bytes of lines and metadata, a flush begins another pack."""

PACK_BYTES_MIN = SLICE_BYTES
"""The pack size if the local disk, where packs are written first, is full."""

FREE_BYTES_MIN = 4 * PACK_BYTES_MIN
"""With less free disk space, packs have the minimum size and are built in memory."""

IN_MEMORY_BYTES_MAX = 1 << 20
"""Up to this size of its entries, a flush saves the cost of a temporary file."""


_log = logger_of("ingester")


@dataclass(frozen=True, slots=True)
class FlushOutcome:
    """The result of a durable flush.

    Attributes:
        record: to be stored beside the block files.
        index_key: the index file's key.
        index: the index file's bytes.
        chunks_count: the number of chunks that the index file lists.
        damage: for each damaged block file, keyed by generation, why some of its blocks
            were left out of the packs.
    """

    record: FlushRecord
    index_key: str
    index: bytes
    chunks_count: int
    damage: Mapping[int, str]


@dataclass(frozen=True, slots=True, kw_only=True)
class PackJob:
    """The packs that a flush needs; see `Flusher.flush` for the other attributes.

    Attributes:
        newest_ns: the newest timestamp of the flush, which decides the packs' day.
        line_bytes: the size of the whole flush.
        part, parts_count: which of several equal ranges of slices to write. Jobs agree
            on the slices unless one of them finds damage.
    """

    tenant: str
    files: Sequence[LocalFile]
    without: frozenset[LabelSet]
    now_ns: int
    newest_ns: int
    line_bytes: int
    is_small: bool
    is_urgent: bool
    removed: Tombstones = NO_TOMBSTONES
    keeps_copies: bool = False
    part: int = 0
    parts_count: int = 1


class WrittenPacks(NamedTuple):
    """Uploaded packs that no index file lists yet; see `_BlockMerge`."""

    packs: Sequence[PackEntry]
    duplicates: int
    damage: Mapping[int, str]


type Put = Callable[[str, bytes | Path], None]
"""Uploads an object, like `ObjectStore.put`."""

type OnFlushed = Callable[[str, str, bytes], Awaitable[None]]
"""Is awaited with tenant, index key and index bytes once a flush is durable."""

type WriteElsewhere = Callable[[PackJob, Path, Put], WrittenPacks | None]
"""`Flusher.write_packs` in other processes; returns None if they cannot do it."""


def _numbered(
    tenant: str, files: Sequence[LocalFile]
) -> tuple[Sequence[LabelSet], list[StreamIndex]]:
    """Return a list of the distinct streams in the files, and a mapping per file.

    Each mapping gives the positions of that file's streams in the list.
    """
    streams: list[LabelSet] = []
    known: dict[str, int] = {}  # by canonical text
    numbers: list[StreamIndex] = []
    last = None
    for local in files:
        own = local.file.streams(tenant)
        if own is last:  # files with the same streams share the object
            numbers.append(numbers[-1])
            continue
        last = own
        for labels in own:
            if labels.text not in known:
                known[labels.text] = len(streams)
                streams.append(labels)
        numbers.append(np.array([known[labels.text] for labels in own], np.uint32))
    return tuple(streams), numbers


class _BlockMerge:
    """Merges a tenant's rows of block files into packs, reading one slice ahead.

    A damaged block is skipped: a retry could not read it either, and the unflushed
    files would fill the disk in the meantime.

    Attributes:
        position, ahead: the index of the next non-empty slice, and that slice's rows;
            `ahead` is None after the last slice.
        duplicates: the number of duplicates dropped from the slices before `position`.
        damage: the first error found in each damaged block file, keyed by generation.
        is_in_memory: whether packs are built in memory, because they are small or one
            did not fit on the local disk.
    """

    def __init__(self, job: PackJob) -> None:
        tenant, files = job.tenant, job.files
        self.tenant, self.parts_count = tenant, job.parts_count
        self.damage: dict[int, str] = {}
        self.position = self.duplicates = 0
        self.ahead: EntryBatch | None = None
        self.keeps_copies = job.keeps_copies
        self._files = files
        self._streams, self._numbers = _numbered(tenant, files)
        self._removed = job.removed.over(self._streams) if job.removed else None
        self._has_rest = any(local.file.has_rest(tenant) for local in files)
        sizes, newest_ns = self._extents()
        is_tiny = int(sizes.sum()) <= IN_MEMORY_BYTES_MAX
        self.is_in_memory = is_tiny and not job.keeps_copies
        self._ranks, _ = pack_order_of(self._streams, ends=newest_ns)
        slices = list(self._slices_without(job.without, sizes))
        first = len(slices) * job.part // job.parts_count
        self._slices = slices[first : len(slices) * (job.part + 1) // job.parts_count]
        every = FlushSlice(np.arange(len(self._streams)))
        self._names = names_by_priority(
            {name for local in files for name in local.file.metadata_names(tenant)},
            self._read(every, Columns(line=False)),
            has_rest=self._has_rest,
        )
        self.seek(0)

    def seek(self, position: int) -> None:
        """Read the first non-empty slice at or after this position."""
        self.ahead = None
        for at in range(position, len(self._slices)):
            read = self._read(self._slices[at], Columns())
            if found := [*filter(len, map(self._remaining, read))]:
                self.position, self.ahead = at, concat(found)
                return

    def write(self, sink: ByteSink, instance_id: str, bytes_max: int) -> PackSummary:
        """Write the next slices as one pack, until the pack reaches `bytes_max`."""
        writer = PackWriter(
            sink,
            tenant=self.tenant,
            writer=instance_id,
            metadata_names=self._names,
            has_rest=self._has_rest,
            shaper=masked_lines_of,
        )
        written_bytes = 0
        while self.ahead is not None and written_bytes < bytes_max:
            batch = self._sorted(self.ahead)
            for local in self._files:
                local.release_pages()
            self.seek(self.position + 1)
            checkpoint()
            written_bytes += batch.total_line_bytes() + batch.total_metadata_bytes()
            writer.append(batch)
        return writer.close()

    def _sorted(self, ahead: EntryBatch) -> EntryBatch:
        rows = distinct_in_order(ahead, self._ranks)
        batch = ahead if rows is None else ahead.take(rows)
        self.duplicates += len(ahead) - len(batch)
        return batch

    def _remaining(self, batch: EntryBatch) -> EntryBatch:
        return batch.filter(self._removed.live(batch)) if self._removed else batch

    def _extents(self) -> tuple[Rows, Timestamps]:
        """Return each stream's size in bytes, and its newest timestamp."""
        sizes = np.zeros(len(self._streams), np.float64)
        newest_ns = np.full(len(self._streams), FIRST_NS)
        for local, own in zip(self._files, self._numbers, strict=True):
            with self._recording_damage(local):
                sizes[own] += local.file.stream_bytes(self.tenant, with_metadata=True)
                runs = local.file.stream_runs(self.tenant)
                np.maximum.at(newest_ns, own[runs.stream], runs.max_ns)
            local.release_pages()
        return sizes.astype(np.int64), newest_ns

    def _slices_without(
        self, without: frozenset[LabelSet], sizes: Rows
    ) -> Iterator[FlushSlice]:
        streams = self._streams
        order = np.argsort(self._ranks)
        if without:
            order = order[[streams[number] not in without for number in order.tolist()]]
        return slices_of(
            order,
            sizes[order],
            self._timestamps_of,
            slice_bytes=SLICE_BYTES,
        )

    def _timestamps_of(self, part: FlushSlice) -> Timestamps:
        found = (batch.timestamp_ns for batch in self._read(part, TIMES_ONLY))
        return np.concatenate([np.zeros(0, np.int64), *found])

    def _read(self, part: FlushSlice, columns: Columns) -> Iterator[EntryBatch]:
        """Yield the slice's rows block by block; `stream` indexes `self._streams`."""
        is_in_slice = np.zeros(len(self._streams), np.bool_)
        is_in_slice[part.numbers] = True
        for local, numbers in zip(self._files, self._numbers, strict=True):
            checkpoint()
            wanted = is_in_slice.take(numbers)
            if not wanted.any():
                continue
            found: Sequence[BlockPart] = ()
            with self._recording_damage(local):
                found = local.file.select(
                    self.tenant, wanted, start_ns=part.start_ns, end_ns=part.end_ns
                )
            for each in found:
                with self._recording_damage(local):
                    rows = local.file.rows(each, self._streams, numbers)
                    yield rows.batch(columns, ReadStats())
            local.release_pages()

    @contextmanager
    def _recording_damage(self, local: LocalFile) -> Iterator[None]:
        try:
            yield
        except CorruptData as error:
            self.damage.setdefault(local.generation, str(error))


def pack_bytes_max(free_bytes: int) -> int:
    """Return how many uncompressed bytes a pack may hold, given the free disk space.

    A pack is written to the local disk first. Limited to half of the free space, it
    fits there even if its lines do not compress. So a disk that filled up during an
    outage of the object store can still be flushed.
    """
    if free_bytes < FREE_BYTES_MIN:
        return PACK_BYTES_MIN
    return min(PACK_BYTES_MAX, free_bytes // 2)


class Flusher:
    """Flushes the files of tenants; several threads may flush different tenants.

    Args:
        store: where packs and index files go.
        instance_id: the writing instance; part of every key.
        folder: for packs before their upload, and for the hot tier's copies.
    """

    def __init__(
        self,
        store: ObjectStore,
        instance_id: str,
        folder: Path,
        write_elsewhere: WriteElsewhere | None = None,
        ledger: Ledger | None = None,
    ) -> None:
        self.ledger = ledger or Ledger(store, SystemClock())
        self._write_elsewhere = write_elsewhere
        self._store = store
        self._instance_id = instance_id
        self._folder = folder
        self._encoding = threading.Lock()

    def start(self, hot_packs: Iterable[str]) -> None:
        """Make the folder, and remove all but the copies of these packs."""
        self._folder.mkdir(parents=True, exist_ok=True)
        used = {pack_copies.copy_path(self._folder, key) for key in hot_packs}
        for leftover in {*self._folder.iterdir()} - used:
            leftover.unlink()

    def flush(
        self,
        tenant: str,
        files: Sequence[LocalFile],
        *,
        clock: Clock,
        without: frozenset[LabelSet] = frozenset(),
        removed: Tombstones = NO_TOMBSTONES,
        is_small: bool = False,
        is_urgent: bool = True,
        stays_hot: bool = False,
    ) -> FlushOutcome:
        """Write the entries of the tenant in these files; durable on return.

        Args:
            without: streams to leave out because they are durable elsewhere. At least
                one stream must remain.
            removed: entries to leave out, if the files were flushed before.
            is_small: small flushes upload concurrently, but encode one at a time.
            is_urgent: whether another process must not pause the work for queries.
            stays_hot: whether the hot tier will keep the files, and remove the copies
                of their packs.

        Raises: OSError, Unavailable if the store refuses. Nothing is visible then.
        """
        now_ns = clock.now_ns()
        newest_ns = max(0, *(local.parts[tenant].max_ns for local in files))
        line_bytes = sum(local.parts[tenant].line_bytes for local in files)
        is_worthwhile = stays_hot and line_bytes >= pack_copies.LINE_BYTES_MIN
        job = PackJob(
            tenant=tenant,
            files=files,
            without=without,
            now_ns=now_ns,
            newest_ns=newest_ns,
            line_bytes=line_bytes,
            is_small=is_small,
            is_urgent=is_urgent,
            removed=removed,
            keeps_copies=is_worthwhile and not (without or removed),
        )
        unused: set[str] = set()

        def put(key: str, source: bytes | Path) -> None:
            unused.add(key)
            put_confirmed(self._store, key, source)

        try:
            outcome = self._flush(job, put, clock)
            if not outcome.damage:  # otherwise the packs lack rows of the files
                unused.difference_update(outcome.record.keys)
        finally:
            pack_copies.remove_copies(self._folder, unused)
        return outcome

    def _flush(self, job: PackJob, put: Put, clock: Clock) -> FlushOutcome:
        tenant = job.tenant
        path = self._folder / f"{new_ulid(job.now_ns)}.parquet"
        written = None
        if self._write_elsewhere and not job.removed:  # its filters cannot be sent
            written = self._write_elsewhere(job, path, put)
        packs, duplicates, damage = written or self.write_packs(job, path, put)
        ulid = new_ulid(job.now_ns)
        key = index_key(
            tenant, now_ns=job.newest_ns, ulid=ulid, writer=self._instance_id
        )
        with self._turn_of(job):
            index = encode_index_file(packs, tenant=tenant, writer=self._instance_id)
        put(key, index)
        if self.ledger.is_local:  # in a bucket, `FlushAudit` watches new packs instead
            self.ledger.keep(tenant, {pack.key: pack.span for pack in packs})
        record = FlushRecord(
            ulid=ulid,
            tenant=tenant,
            files=tuple(local.file.id for local in job.files),
            packs=tuple(pack.key for pack in packs),
            flushed_ns=clock.now_ns(),
            duplicates=duplicates,
            tenants_counts=tuple(len(local.file.tenants) for local in job.files),
        )
        chunks_count = sum(len(pack.chunks) for pack in packs)
        return FlushOutcome(record, key, index, chunks_count, damage)

    def write_packs(self, job: PackJob, path: Path, put: Put) -> WrittenPacks:
        """Write the job's packs to the temporary file `path`, and upload each."""
        packs: list[PackEntry] = []
        with self._turn_of(job):
            merge = _BlockMerge(job)
            while merge.ahead is not None:
                key = pack_key(
                    job.tenant,
                    now_ns=job.newest_ns,
                    ulid=new_ulid(job.now_ns),
                    writer=self._instance_id,
                )
                packs.append(self._write_pack(merge, key, path, put))
        return WrittenPacks(packs, merge.duplicates, merge.damage)

    def _turn_of(self, job: PackJob) -> AbstractContextManager[object]:
        return taking(self._encoding) if job.is_small else nullcontext()

    def _write_pack(
        self, merge: _BlockMerge, key: str, path: Path, put: Put
    ) -> PackEntry:
        """Write and upload the next pack, by way of a local file or from memory."""
        summary = None
        if not merge.is_in_memory:
            try:
                if (summary := self._on_disk(path, merge)) is not None:
                    with waiting():
                        put(key, path)
                    if merge.keeps_copies:
                        pack_copies.keep_copy(self._folder, key, path)
            finally:
                path.unlink(missing_ok=True)
        if summary is None:
            memory = io.BytesIO()
            summary = merge.write(memory, self._instance_id, PACK_BYTES_MIN)
            with waiting():
                put(key, memory.getvalue())
        return PackEntry(
            key,
            summary.object_bytes,
            summary.footer_bytes,
            summary.sha256,
            summary.chunks,
        )

    def _on_disk(self, path: Path, merge: _BlockMerge) -> PackSummary | None:
        """Write the next pack to a file; rewind and return None if the disk is full."""
        free_bytes = self._free_bytes(self._folder) // merge.parts_count
        if free_bytes < FREE_BYTES_MIN:
            return None
        position, duplicates = merge.position, merge.duplicates
        try:
            with self._open_pack(path) as sink:
                return merge.write(sink, self._instance_id, pack_bytes_max(free_bytes))
        except OSError as error:
            if error.errno not in DISK_FULL_ERRNOS:
                raise
            _log.warning(
                "flush continues in memory", reason=str(error), free_bytes=free_bytes
            )
        merge.seek(position)
        merge.duplicates = duplicates
        merge.is_in_memory = True
        return None

    def _free_bytes(self, folder: Path) -> int:
        return shutil.disk_usage(folder).free

    def _open_pack(self, path: Path) -> BinaryIO:
        return path.open("wb")
