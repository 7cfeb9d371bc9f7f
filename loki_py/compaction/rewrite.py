"""Read the rows of some packs, and write them again as new packs. Blocking.

Inputs may be in any order: each pass reads the row groups that it needs, fetching
ahead, and sorts them externally. Duplicates and removed entries are dropped on the way.
"""

import shutil
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.runtime.turns import waiting
from loki_py.base.time_units import DAY_NS
from loki_py.chunks.pack.byte_ranges import SparseFile
from loki_py.chunks.pack.column_choice import names_by_priority
from loki_py.chunks.pack.columns import PackColumns
from loki_py.chunks.pack.order import MERGED_ROW_GROUP_BYTES
from loki_py.chunks.pack.reader import Pack, row_read
from loki_py.chunks.pack.selection import PackSelection
from loki_py.chunks.pack.writer import PackWriter
from loki_py.compaction.external_sort import RUN_BYTES, ExternalSort
from loki_py.compaction.merge import PASS_BYTES, InputChunks, MergeOrder, Pass
from loki_py.compaction.output import SpanPacks, Upload
from loki_py.compaction.plan import Merge, StoredPack
from loki_py.errors import CorruptData, ObjectNotFound, TruncatedData
from loki_py.index.files import PackEntry
from loki_py.model.batch import EntryBatch, Rows, StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.tombstones import StreamTombstones
from loki_py.scan.spec import TIMES_ONLY, Columns
from loki_py.shaping.shaper import masked_lines_of
from loki_py.storage.abc import ObjectStore
from loki_py.storage.fetch import prefetched
from loki_py.storage.packs import FetchedFooter, fetch_footer

READ_BYTES = 4 << 20
"""How many bytes of log lines are decoded in one batch."""

AHEAD_BYTES = 12 << 20
"""How many compressed bytes of packs are prefetched."""

FETCH_THREADS = 16

EXPANSION_RATIO = 8
"""The compression ratio assumed when estimating a chunk's uncompressed size. The
estimate is never below the chunk's line bytes."""


class PackDamaged(CorruptData):
    """A pack is missing or cannot be read; the arguments are message and key."""

    def __str__(self) -> str:
        return str(self.args[0])

    @property
    def key(self) -> str:
        return str(self.args[1])


@dataclass(slots=True)
class Rewriter:
    """Rewrites packs of one tenant.

    Attributes:
        folder: where packs are written before their upload.
        streams: the label sets that chunks and `tombstones` refer to by number.
        pack_bytes: compressed size of a new pack.
        rows, duplicates, removed: rows written, deduplicated, and deleted or expired.
    """

    store: ObjectStore
    tenant: str
    writer: str
    folder: Path
    upload: Upload
    streams: Sequence[LabelSet]
    tombstones: StreamTombstones
    pack_bytes: int
    rows: int = 0
    duplicates: int = 0
    removed: int = 0

    def days_of(self, pack: StoredPack) -> set[int]:
        """Return the UTC days, counted from 1970, on which the pack has entries.

        Raises: PackDamaged, Unavailable.
        """
        source, days = self._opened(pack, self._footer_of(pack)), set[int]()
        with _fetching_threads() as pool:
            for batch in _batches(pool, [(source, source.selection)], TIMES_ONLY):
                days.update(np.unique(batch.timestamp_ns // DAY_NS).tolist())
        return days

    def rewrite(self, merge: Merge) -> list[PackEntry]:
        """Write the new packs of one merge.

        Raises: PackDamaged, Unavailable, OSError.
        """
        with _fetching_threads() as pool:
            with waiting():
                fetched = list(pool.map(self._footer_of, merge.packs))
            inputs = list(map(self._opened, merge.packs, fetched, strict=True))
            del fetched
            footers = [each.opened.footer for each in inputs]
            has_rest = any(footer.has_rest for footer in footers)
            span = {"start_ns": merge.start_ns, "end_ns": merge.end_ns}
            in_span = ((each, each.selection.narrowed(**span)) for each in inputs)
            names = names_by_priority(
                {name for footer in footers for name in footer.metadata_names},
                _batches(pool, in_span, Columns(line=False)),
                has_rest=has_rest,
            )
            columns = PackColumns(names, has_rest=has_rest)
            order = MergeOrder(self.streams, _chunks_of(inputs, merge))
            # Half of the free space is left for the new packs and other writers.
            room_bytes = max(shutil.disk_usage(self.folder).free // 2, RUN_BYTES // 2)
            output = self._output(merge, names, has_rest=has_rest)
            try:
                for each in order.passes(min(PASS_BYTES, room_bytes)):
                    wanted = [(i, _wanted_of(i, merge, order, each)) for i in inputs]
                    batches = _batches(pool, wanted, Columns())
                    self._write_pass(batches, order, columns, output)
                output.close()
            finally:
                output.abandon()
        return output.entries

    def _footer_of(self, pack: StoredPack) -> FetchedFooter:
        with _translating_pack_errors(pack):
            return fetch_footer(self.store, pack.ref)

    def _opened(self, pack: StoredPack, fetched: FetchedFooter) -> _Input:
        names = ("from", "through", "row_first", "rows")
        numbers = [pack.chunks[name] for name in names]
        stream = pack.chunks["stream"]
        with _translating_pack_errors(pack):
            opened = fetched.decoded()
            selection = PackSelection.of(opened.footer, self.streams, stream, numbers)
        return _Input(pack, opened, selection)

    def _output(self, merge: Merge, names: list[str], *, has_rest: bool) -> SpanPacks:
        new_writer = partial(
            PackWriter,
            tenant=self.tenant,
            writer=self.writer,
            metadata_names=names,
            has_rest=has_rest,
            is_merged=True,
            has_digests=False,
            shaper=masked_lines_of,
            row_group_bytes=MERGED_ROW_GROUP_BYTES,
        )
        return SpanPacks(
            self.folder, new_writer, self.upload, merge.cuts_ns, self.pack_bytes
        )

    def _write_pass(
        self,
        batches: Iterable[EntryBatch],
        order: MergeOrder,
        columns: PackColumns,
        output: SpanPacks,
    ) -> None:
        count = len(columns.metadata)
        with closing(ExternalSort(order, self.folder, columns_count=count)) as sort:
            for batch in batches:
                sort.add(columns.normalized(batch))
            for step in sort.steps():
                live = step
                if self.tombstones.tombstones:
                    live = step.filter(self.tombstones.live(step))
                self.removed += len(step) - len(live)
                self.rows += len(live)
                output.append(live, order.slices_of(live))
        self.duplicates += sort.duplicates


@dataclass(frozen=True, slots=True)
class _Input:
    """An opened input pack, and the selection of its rows to rewrite."""

    pack: StoredPack
    opened: Pack
    selection: PackSelection

    def read(self, offset: int, length: int) -> pa.Buffer:
        with _translating_pack_errors(self.pack):
            data = self.opened.read(offset, length)
            if len(data) != length:
                raise TruncatedData(f"range has {len(data)} bytes of {length}")
        return data


@contextmanager
def _fetching_threads() -> Iterator[Executor]:
    pool = ThreadPoolExecutor(FETCH_THREADS, "merge")
    try:
        yield pool
    finally:
        with waiting():  # after an error, other requests may still be running
            pool.shutdown()


def _wanted_of(
    source: _Input, merge: Merge, order: MergeOrder, part: Pass
) -> PackSelection:
    rank = order.rank[source.selection.stream]
    own = source.selection.take((rank >= part.ranks.start) & (rank < part.ranks.stop))
    start_ns, end_ns = (
        max(merge.start_ns, part.start_ns),
        min(merge.end_ns, part.end_ns),
    )
    return own.narrowed(start_ns=start_ns, end_ns=end_ns)


def _batches(
    pool: Executor, wanted: Iterable[tuple[_Input, PackSelection]], columns: Columns
) -> Iterator[EntryBatch]:
    """Yield the selected rows, one input after the other."""
    reads = (
        (source, row_read(part, columns))
        for source, selection in wanted
        for part in selection.split(READ_BYTES)
    )
    requests = (((source, read), source.read, read.ranges) for source, read in reads)
    for (source, read), buffers in prefetched(pool, requests, bytes_max=AHEAD_BYTES):
        with _translating_pack_errors(source.pack):
            batch = read.decode(SparseFile(buffers))
        yield batch


def _chunks_of(inputs: Sequence[_Input], merge: Merge) -> InputChunks:
    """Return the chunks that have rows in the merge's time range."""
    first_ns, last_ns = max(merge.start_ns, -(1 << 63)), min(merge.end_ns, 1 << 63) - 1
    footers = [source.opened.footer for source in inputs]
    counts = [len(source.pack.chunks["stream"]) for source in inputs]
    stream, from_ns, through_ns, line_bytes, rows = (
        np.concatenate([source.pack.chunks[name] for source in inputs])
        for name in ("stream", "from", "through", "bytes", "rows")
    )
    row_bytes = [EXPANSION_RATIO * f.object_bytes / max(f.rows, 1) for f in footers]
    size_bytes = np.maximum(line_bytes, rows * np.repeat(row_bytes, counts))
    _, writer = np.unique([footer.writer for footer in footers], return_inverse=True)
    is_kept = (through_ns >= first_ns) & (from_ns <= last_ns)
    stream, line_bytes = stream[is_kept], line_bytes[is_kept]
    share = _distinct_share(stream, writer.repeat(counts)[is_kept], line_bytes)
    return InputChunks(
        stream,
        from_ns[is_kept].clip(first_ns, last_ns),
        through_ns[is_kept].clip(first_ns, last_ns),
        line_bytes * share[stream],
        size_bytes[is_kept],
    )


def _distinct_share(
    stream: StreamIndex, writer: Rows, line_bytes: Rows
) -> npt.NDArray[np.float64]:
    """Estimate by stream which share of its chunks' line bytes are no duplicates.

    Replicas hold the same lines, so it is the share of the writer that has the most.
    """
    totals = np.bincount(stream, line_bytes)
    most = np.zeros(len(totals))
    for number in np.unique(writer).tolist():
        is_of_writer = writer == number
        sums = np.bincount(stream[is_of_writer], line_bytes[is_of_writer], len(totals))
        np.maximum(most, sums, out=most)
    return most / (totals + 1)


@contextmanager
def _translating_pack_errors(pack: StoredPack) -> Iterator[None]:
    """Turn errors about a pack into PackDamaged."""
    key = pack.ref.key
    try:
        yield
    except ObjectNotFound as error:
        raise PackDamaged(f"pack {key} is missing", key) from error
    except CorruptData as error:
        raise PackDamaged(error.problem_of(f"pack {key}"), key) from error
