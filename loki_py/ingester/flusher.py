"""Write a tenant's block files to the object store as packs and an index file.

Blocking; runs on a worker thread. Owns only one temporary file per pack. It writes the
pack, then the index, then the local flush record: after a crash in between, entries
exist twice at worst, and reading drops duplicates.

The rows of a pack are sorted by stream (fingerprint, text) and time. It is made one
slice at a time, small enough to sort in memory: some neighbouring streams in that
order, or a time span of one large stream.
"""

import errno
import io
import secrets
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import chain, pairwise
from pathlib import Path
from typing import BinaryIO

import numpy as np

from loki_py.chunks.block_parts import BlockPart
from loki_py.chunks.pack_writer import ByteSink, PackSummary, PackWriter
from loki_py.chunks.promoted_fields import FieldFinder
from loki_py.chunks.sorting import file_order_of, sort_and_deduplicate
from loki_py.errors import CorruptData
from loki_py.index.files import PackEntry, encode_index_file
from loki_py.ingester.blockstore import FlushRecord, LocalFile
from loki_py.ingester.selection import FIRST_NS, LAST_NS
from loki_py.logql.stages.promoted import StageParser
from loki_py.model.batch import EntryBatch, StreamIndex, Timestamps, concat
from loki_py.model.labels import LabelSet
from loki_py.model.object_keys import (
    ULID_RANDOM_BYTES,
    index_day_prefix,
    index_key,
    made_ns_of,
    pack_key,
    ulid_of,
)
from loki_py.model.scan import Columns, ReadStats
from loki_py.model.values import dataclass
from loki_py.runtime.clock import Clock
from loki_py.runtime.logs import logger_of
from loki_py.storage.abc import ObjectStore

SLICE_BYTES = 8 << 20
"""Approximate size of a slice; entries with the same timestamp are never separated."""


@dataclass(frozen=True, slots=True)
class StreamSize:
    """The size of one stream in a flush; each flush numbers its streams.

    `size_bytes` is that of lines and metadata.
    """

    number: int
    labels: LabelSet
    size_bytes: int


@dataclass(frozen=True, slots=True)
class Slice:
    """A portion of a flush: these streams in [start_ns, end_ns)."""

    numbers: tuple[int, ...]
    start_ns: int = FIRST_NS
    end_ns: int = LAST_NS


def slices_of(
    sizes: Sequence[StreamSize],
    timestamps_of: Callable[[int], Timestamps],
    *,
    slice_bytes: int = SLICE_BYTES,
) -> Iterator[Slice]:
    """Yield the slices in file order.

    Args:
        sizes: every stream once.
        timestamps_of: all timestamps of a stream, by number; asked for large ones.
        slice_bytes: approximate size of a slice.
    """
    waiting: list[int] = []
    waiting_bytes = 0
    for size in sorted(sizes, key=lambda each: file_order_of(each.labels)):
        if waiting and waiting_bytes + size.size_bytes > slice_bytes:
            yield Slice(tuple(waiting))
            waiting, waiting_bytes = [], 0
        if size.size_bytes > slice_bytes:
            yield from _slices_of_one(
                size, timestamps_of(size.number), slice_bytes=slice_bytes
            )
            continue
        waiting.append(size.number)
        waiting_bytes += size.size_bytes
    if waiting:
        yield Slice(tuple(waiting))


def _slices_of_one(
    size: StreamSize, timestamp_ns: Timestamps, *, slice_bytes: int
) -> Iterator[Slice]:
    if not len(timestamp_ns):
        return  # nothing of it can be read
    count = -(-size.size_bytes // slice_bytes)
    ordered = np.sort(timestamp_ns)
    cuts = ordered[np.linspace(0, len(ordered), count, endpoint=False, dtype=int)[1:]]
    edges = [FIRST_NS, *np.unique(cuts).tolist(), LAST_NS]
    for start_ns, end_ns in pairwise(edges):
        yield Slice((size.number,), start_ns, end_ns)


PACK_BYTES_MAX = 1 << 30
"""After this many bytes of lines and metadata, a flush begins another pack."""

PACK_BYTES_MIN = SLICE_BYTES
"""The same if the local disk, where packs are written first, is full."""

ROOM_BYTES_MIN = 4 * PACK_BYTES_MIN
"""If the disk has less free space, packs have this size and are made in memory."""

_NO_ROOM = frozenset({errno.ENOSPC, errno.EDQUOT})

_log = logger_of("ingester")
_TIMES_ONLY = Columns(line=False, metadata=frozenset())


@dataclass(frozen=True, slots=True)
class FlushOutcome:
    """The result of a durable flush.

    Attributes:
        record: to be kept beside the block files.
        index_key: the index file's key.
        index: the index file's bytes.
        chunks_count: chunks in it.
        damage: by generation, why some of its blocks are not in the packs.
    """

    record: FlushRecord
    index_key: str
    index: bytes
    chunks_count: int
    damage: Mapping[int, str]


class _StreamNumbering:
    """Gives the streams of a flush their numbers.

    Attributes:
        streams: the label sets by number.
    """

    def __init__(self) -> None:
        self.streams: list[LabelSet] = []
        self._number_of: dict[str, int] = {}  # by canonical text
        self._last: tuple[Sequence[LabelSet], StreamIndex] | None = None

    def numbers_of(self, streams: Sequence[LabelSet]) -> StreamIndex:
        """Return the numbers of a file's streams, new ones for those not seen yet."""
        if self._last is not None and self._last[0] is streams:
            return self._last[1]  # files with the same streams share the object
        known = self._number_of
        for labels in streams:
            if labels.text not in known:
                known[labels.text] = len(self.streams)
                self.streams.append(labels)
        numbers = np.array([known[labels.text] for labels in streams], np.uint32)
        self._last = streams, numbers
        return numbers


class _Source:
    """One block file as a flush sees it: streams by number of the flush.

    A block that can not be read is left out: no later try could read it, and what
    is kept for its sake would fill the disk.

    Attributes:
        damage: what is wrong with the first of these, "" where all is well.
    """

    def __init__(
        self, local: LocalFile, tenant: str, numbering: "_StreamNumbering"
    ) -> None:
        self._local = local
        self._file = local.file
        self._tenant = tenant
        self._number_of = numbering.numbers_of(local.file.streams(tenant))
        self.metadata_names = local.file.metadata_names(tenant)
        self.has_rest = local.file.has_rest(tenant)
        self.damage = ""

    def release_pages(self) -> None:
        """Release the mapped pages, since they are not read again."""
        self._local.release_pages()

    def bytes_by_number(self, totals: "np.typing.NDArray[np.float64]") -> None:
        """Add about how many bytes each stream has."""
        with self._noting_damage():
            sizes = self._file.stream_bytes(self._tenant, with_metadata=True)
            totals[self._number_of] += sizes
        self.release_pages()

    def read(
        self, part: Slice, columns: Columns, streams: Sequence[LabelSet]
    ) -> Iterator[EntryBatch]:
        """Yield the slice's rows, stream numbers being those of the flush."""
        is_in_slice = np.zeros(len(streams), np.bool_)
        is_in_slice[list(part.numbers)] = True
        wanted = is_in_slice.take(self._number_of)
        if not wanted.any():
            return
        found: Sequence[BlockPart] = ()
        with self._noting_damage():
            found = self._file.select(
                self._tenant, wanted, start_ns=part.start_ns, end_ns=part.end_ns
            )
        for each in found:
            with self._noting_damage():
                rows = self._file.rows(each, streams, self._number_of)
                yield rows.batch(columns, ReadStats())
        self.release_pages()

    @contextmanager
    def _noting_damage(self) -> Iterator[None]:
        try:
            yield
        except CorruptData as error:
            self.damage = self.damage or str(error)


def pack_bytes_max(free_bytes: int) -> int:
    """Return how much a pack may hold, given the free space of the disk.

    It is compressed; where it can not be, half of the room is enough. So
    what filled a disk while the object store was away can leave it.
    """
    if free_bytes < ROOM_BYTES_MIN:
        return PACK_BYTES_MIN
    return min(PACK_BYTES_MAX, free_bytes // 2)


class Flusher:
    """Flushes one tenant's files at a time.

    Args:
        store: where packs and index files go.
        instance_id: the writing instance; part of every key.
        folder: where packs are written before their upload.
        free_bytes: returns the free space of the disk.
        open_pack: makes the file of a pack.
    """

    def __init__(
        self,
        store: ObjectStore,
        instance_id: str,
        folder: Path,
        *,
        free_bytes: Callable[[Path], int] = lambda path: shutil.disk_usage(path).free,
        open_pack: Callable[[Path], BinaryIO] = lambda path: path.open("wb"),
    ) -> None:
        self._store = store
        self._instance_id = instance_id
        self._folder = folder
        self._free_bytes = free_bytes
        self._open_pack = open_pack

    def start(self) -> None:
        """Make the folder and remove what an interrupted flush left in it."""
        self._folder.mkdir(parents=True, exist_ok=True)
        for leftover in self._folder.iterdir():
            leftover.unlink()

    def flush(
        self,
        tenant: str,
        files: Sequence[LocalFile],
        *,
        clock: Clock,
        without: frozenset[LabelSet] = frozenset(),
    ) -> FlushOutcome:
        """Write the entries of the tenant in these files; durable on return.

        Args:
            clock: tells when it began, and when all of it was durable.
            without: streams that are durable elsewhere; not all there are.

        Raises: OSError, Unavailable where the store refuses. Nothing is visible then.
        """
        now_ns = clock.now_ns()
        numbering = _StreamNumbering()
        sources = [_Source(local, tenant, numbering) for local in files]
        batches = _Ahead(sources, tuple(numbering.streams), without)
        writer_of = self._writers(tenant, sources)
        packs: list[PackEntry] = []
        while batches.has_next:
            packs.append(self._write_pack(tenant, writer_of, batches, now_ns=now_ns))
        ulid = new_ulid(now_ns)
        key = index_key(tenant, now_ns=now_ns, ulid=ulid, writer=self._instance_id)
        index = encode_index_file(packs, tenant=tenant, writer=self._instance_id)
        self._store.put(key, index)
        record = FlushRecord(
            ulid=ulid,
            tenant=tenant,
            generations=tuple(local.generation for local in files),
            packs=tuple(pack.key for pack in packs),
            flushed_ns=clock.now_ns(),
            duplicates=batches.duplicates,
        )
        chunks_count = sum(len(pack.chunks) for pack in packs)
        damage = {
            local.generation: source.damage
            for local, source in zip(files, sources, strict=True)
            if source.damage
        }
        return FlushOutcome(record, key, index, chunks_count, damage)

    def is_replaced(self, record: FlushRecord) -> bool:
        """Return whether the flush's index file was replaced, and is gone.

        Where a day has no index file at all, more probably the index was lost.

        Raises: Unavailable.
        """
        made_ns = made_ns_of(record.ulid)
        key = index_key(
            record.tenant, now_ns=made_ns, ulid=record.ulid, writer=self._instance_id
        )
        day = set(self._store.list(index_day_prefix(record.tenant, written_ns=made_ns)))
        return bool(day) and key not in day

    def _writers(
        self, tenant: str, sources: Sequence[_Source]
    ) -> Callable[[ByteSink], PackWriter]:
        """Return what makes the writer of a pack of all these."""
        names = sorted({n for source in sources for n in source.metadata_names})
        has_rest = any(source.has_rest for source in sources)
        return lambda sink: PackWriter(
            sink,
            tenant=tenant,
            writer=self._instance_id,
            metadata_names=names,
            has_rest=has_rest,
        )

    def _write_pack(
        self,
        tenant: str,
        writer_of: Callable[[ByteSink], PackWriter],
        batches: "_Ahead",
        *,
        now_ns: int,
    ) -> PackEntry:
        """Write batches to one pack until it is full or none is left."""
        key = pack_key(
            tenant, now_ns=now_ns, ulid=new_ulid(now_ns), writer=self._instance_id
        )
        path = self._folder / key.rpartition("/")[2]
        try:
            summary = self._on_disk(path, writer_of, batches)
            if summary is not None:
                self._store.put(key, path)
        finally:
            path.unlink(missing_ok=True)
        if summary is None:
            memory = io.BytesIO()
            summary = _put_together(writer_of(memory), batches, PACK_BYTES_MIN)
            self._store.put(key, memory.getvalue())
        return PackEntry(
            key,
            summary.object_bytes,
            summary.footer_bytes,
            summary.sha256,
            summary.chunks,
        )

    def _on_disk(
        self,
        path: Path,
        writer_of: Callable[[ByteSink], PackWriter],
        batches: "_Ahead",
    ) -> PackSummary | None:
        """Put the next batches together in a file; None, and all left, without room."""
        free_bytes = self._free_bytes(self._folder)
        if batches.met_full_disk or free_bytes < ROOM_BYTES_MIN:
            return None
        batches.mark()
        try:
            with self._open_pack(path) as sink:
                return _put_together(
                    writer_of(sink), batches, pack_bytes_max(free_bytes)
                )
        except OSError as error:
            if error.errno not in _NO_ROOM:
                raise
            _log.warning(
                "flush goes on in memory", reason=str(error), free_bytes=free_bytes
            )
        batches.rewind()
        batches.met_full_disk = True
        return None


def _put_together(writer: PackWriter, batches: "_Ahead", bytes_max: int) -> PackSummary:
    """Write the next batches, until they have this many bytes."""
    written_bytes = 0
    while batches.has_next and written_bytes < bytes_max:
        batch = batches.take()
        written_bytes += batch.total_line_bytes() + batch.total_metadata_bytes()
        writer.append(batch)
    return writer.close()


class _Ahead:
    """Batches in file order, sorted and without duplicates, one looked at ahead.

    Attributes:
        duplicates: entries that were dropped of those taken.
        met_full_disk: whether what was taken had to be taken again.
    """

    def __init__(
        self,
        sources: Sequence[_Source],
        streams: Sequence[LabelSet],
        without: frozenset[LabelSet],
    ) -> None:
        self._sources = sources
        self._streams = streams
        self._slices = self._slices_without(without)
        self._taken: list[Slice] = []
        self._finder = FieldFinder(StageParser())
        self.duplicates = self._duplicates_marked = 0
        self.met_full_disk = False
        self._next = self._read_next()

    @property
    def has_next(self) -> bool:
        return self._next is not None

    def take(self) -> EntryBatch:
        assert self._next is not None
        part, found = self._next
        self._taken.append(part)
        batch, dropped = sort_and_deduplicate(found)
        self.duplicates += dropped
        for source in self._sources:
            source.release_pages()
        self._next = self._read_next()
        return self._finder.added_to(batch)

    def mark(self) -> None:
        """Set the mark."""
        self._taken = []
        self._duplicates_marked = self.duplicates

    def rewind(self) -> None:
        """Go back to the mark; batches taken since then are read again."""
        ahead = [] if self._next is None else [self._next[0]]
        self._slices = chain(self._taken, ahead, self._slices)
        self._next = None
        self._taken, self.duplicates = [], self._duplicates_marked
        self._next = self._read_next()

    def _read_next(self) -> tuple[Slice, EntryBatch] | None:
        for part in self._slices:
            found = [batch for batch in self._read(part, Columns()) if len(batch)]
            if found:
                return part, concat(found)
        return None

    def _read(self, part: Slice, columns: Columns) -> Iterator[EntryBatch]:
        for source in self._sources:
            yield from source.read(part, columns, self._streams)

    def _slices_without(self, without: frozenset[LabelSet]) -> Iterator[Slice]:
        totals = np.zeros(len(self._streams), np.float64)
        for source in self._sources:
            source.bytes_by_number(totals)
        sizes = [
            StreamSize(number, labels, int(totals[number]))
            for number, labels in enumerate(self._streams)
            if not without or labels not in without
        ]
        return slices_of(sizes, self._timestamps_of)

    def _timestamps_of(self, number: int) -> Timestamps:
        found = self._read(Slice((number,)), _TIMES_ONLY)
        nothing = np.zeros(0, np.int64)
        return np.concatenate([nothing, *(batch.timestamp_ns for batch in found)])


def new_ulid(now_ns: int) -> str:
    """Return the id of a flush."""
    return ulid_of(now_ns, secrets.token_bytes(ULID_RANDOM_BYTES))
