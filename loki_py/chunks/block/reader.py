"""Read a block file: parse its footer, then read selected rows of its blocks.

Pure: bytes come from a buffer, usually a memory map; nothing is opened here.
"""

import hashlib
from collections.abc import Hashable, Iterator, Sequence
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.encoding.framing import decode_frame
from loki_py.chunks.block import format as blocks
from loki_py.chunks.block.format import FrameKind
from loki_py.chunks.block.parts import (
    BY_BLOCK,
    BlockPart,
    PartSize,
    Runs,
    TenantExtent,
    parts_of,
    some_of,
)
from loki_py.chunks.block.rows import BlockRows
from loki_py.chunks.block.sections import (
    OFFSET_COLUMNS,
    BlockEntry,
    InMemory,
    Medium,
    Sections,
    payload_of,
)
from loki_py.chunks.tables import numbers_of, starts_of, texts_of_lists
from loki_py.errors import CorruptData
from loki_py.model.batch import EntryBatch, Rows, StreamIndex, rows_max_of
from loki_py.model.labels import LabelSet
from loki_py.model.results import Floats
from loki_py.model.runs import StreamRuns
from loki_py.scan.spec import Columns, ReadStats

SELECTIONS_CACHED_MAX = 8
"""The number of `select` results cached per file; queries often repeat them."""

CACHED_RUNS_MAX = 16_384
"""The maximum number of runs in a cached `select` result.

A result with all of a tenant's runs is exempt, because it needs no copy of the runs.
"""

_IN_MEMORY = InMemory()


class BlockFile:
    """An open block file: immutable, shared by threads, no I/O of its own.

    Attributes:
        header: where the entries came from.
        id: identifies this file and its copies. Older versions have no id in the
            header, so their id is a hash of header and footer.
        tenants: the tenants with entries in the file, sorted.
        file_bytes: size of the file.
    """

    def __init__(self, buffer: pa.Buffer, medium: Medium = _IN_MEMORY) -> None:
        """Read header, footer and trailer of the file with these bytes.

        Raises:
            CorruptData: BadMagic, TruncatedData, BadChecksum, UnknownVersion.
        """
        self.file_bytes = len(buffer)
        medium.check(0, min(blocks.PREAMBLE_BYTES, len(buffer)))
        medium.check(max(len(buffer) - blocks.TRAILER_BYTES, 0), blocks.TRAILER_BYTES)
        self.header, seed = blocks.decode_header(buffer)  # checks the version first
        end = self._footer_offset = blocks.decode_trailer(buffer)
        medium.check(end, len(buffer) - end)
        tenants, series, directory, runs = blocks.decode_footer(
            payload_of(decode_frame(buffer, end, seed=seed), FrameKind.FOOTER),
            version=blocks.version_of(buffer),
        )
        self.id = self.header.file_id or _derived_id(seed, buffer.slice(end))
        self.tenants: tuple[str, ...] = tuple(tenants["tenant"].to_pylist())
        self._blocks = [BlockEntry(**row) for row in directory.to_pylist()]
        self._sections = Sections(buffer, medium, self._blocks, seed=seed, end=end)
        self._runs = numbers_of(runs, blocks.RUNS_SCHEMA.names)
        self._numbers = {tenant: n for n, tenant in enumerate(self.tenants)}
        self._series = series
        self._series_starts = starts_of(series["tenant"], len(self.tenants))
        self._block_starts = starts_of(directory["tenant"], len(self.tenants))
        self._run_starts = np.searchsorted(self._runs["block"], self._block_starts)
        self._streams: dict[str, Sequence[LabelSet]] = {}
        self._extents = {tenant: self._extent_of(tenant) for tenant in self.tenants}
        self._selections: dict[Hashable, tuple[Sequence[BlockPart], bool]] = {}

    def streams(self, tenant: str) -> Sequence[LabelSet]:
        """Return the tenant's label sets, indexed by stream number.

        They are in file order; every call returns the same object. Empty if the tenant
        has no entries.
        """
        found = self._streams.get(tenant)
        if found is None:
            # Two threads may both decode; setdefault lets one of them win.
            made = tuple(map(LabelSet.of_text, self.labels(tenant)))
            found = self._streams.setdefault(tenant, made)
        return found

    def share_streams(self, tenant: str, streams: Sequence[LabelSet]) -> None:
        """Reuse equal label sets that are already in memory as the tenant's streams."""
        assert len(streams) == self.streams_count(tenant)
        self._streams[tenant] = streams

    def forget_streams(self, tenant: str) -> None:
        """Free the label sets that `streams` has cached."""
        self._streams.pop(tenant, None)

    def series(self, tenant: str) -> pa.RecordBatch:
        """Return the tenant's rows of the `series` table, without the tenant column."""
        mine = self._series[self._series_of(tenant)]
        return mine.select(mine.schema.names[1:])

    def labels(self, tenant: str) -> list[str]:
        """Return the canonical label text of each of the tenant's streams, in order."""
        series = self.series(tenant)
        if "labels" in series.schema.names:
            texts: list[str] = series["labels"].to_pylist()
            return texts
        columns = texts_of_lists(series["names"]), texts_of_lists(series["values"])
        return [
            LabelSet(tuple(zip(names, values, strict=True))).text
            for names, values in zip(*columns, strict=True)
        ]

    def has_streams_of(self, other: BlockFile, tenant: str) -> bool:
        """Return whether both files list the same streams of a tenant, in order.

        Raises: CorruptData if one of the footers cannot be read any more.
        """
        self.check_footer()
        other.check_footer()
        mine, others = self.series(tenant), other.series(tenant)
        return bool(mine.schema == others.schema and mine.equals(others))

    def streams_count(self, tenant: str) -> int:
        """Return how many streams the tenant has here."""
        mine = self._series_of(tenant)
        return int(mine.stop - mine.start)

    def extent(self, tenant: str) -> TenantExtent:
        """Return how much of the file belongs to a tenant listed in `tenants`."""
        return self._extents[tenant]

    def _extent_of(self, tenant: str) -> TenantExtent:
        mine = self._blocks_of(tenant)
        return TenantExtent(
            blocks=len(mine),
            streams=self.streams_count(tenant),
            rows=sum(block.rows for block in mine),
            line_bytes=sum(block.line_bytes for block in mine),
            metadata_bytes=sum(block.metadata_bytes for block in mine),
            min_ns=min(block.min_ns for block in mine),
            max_ns=max(block.max_ns for block in mine),
        )

    def stream_bytes(self, tenant: str, *, with_metadata: bool) -> Floats:
        """Return each stream's line bytes, optionally plus estimated metadata bytes.

        Raises: CorruptData if the footer cannot be read any more.
        """
        runs = self._runs_of(tenant)
        sizes = runs["line_bytes"]
        if with_metadata:
            first = self._block_starts[self._numbers[tenant]]
            per_row = [b.metadata_bytes / b.rows for b in self._blocks_of(tenant)]
            sizes = sizes + runs["rows"] * np.take(per_row, runs["block"] - first)
        return np.bincount(runs["stream"], sizes).astype(np.float64)

    def stream_runs(self, tenant: str) -> StreamRuns:
        """Return the time ranges in which each of the tenant's streams has entries.

        Raises: CorruptData if the footer cannot be read any more.
        """
        runs = self._runs_of(tenant)
        return StreamRuns(runs["stream"], runs["min_ns"], runs["max_ns"])

    def metadata_names(self, tenant: str) -> list[str]:
        """Return the metadata names that have a column in any block, sorted."""
        return sorted({n for b in self._blocks_of(tenant) for n in b.metadata_names})

    def has_rest(self, tenant: str) -> bool:
        """Return whether any block has metadata in the map column."""
        return any(block.has_rest for block in self._blocks_of(tenant))

    def directory_rows(self) -> Iterator[dict[str, Any]]:
        """Yield the directory entry of each block, for display."""
        for block, entry in enumerate(self._blocks):
            row = entry._asdict()
            row["tenant"] = self.tenants[row["tenant"]]
            row["metadata_names"] = ", ".join(row["metadata_names"])
            yield {"block": block, **row}

    def check_footer(self) -> None:
        """Raise CorruptData if the footer cannot be read any more."""
        start = self._footer_offset
        self._sections.medium.check(start, self.file_bytes - start)

    def check(self, block: int) -> None:
        """Verify the checksums of a block.

        Raises: BadChecksum, BadMagic.
        """
        for kind, column in OFFSET_COLUMNS.items():
            if getattr(self._blocks[block], column):
                self._sections.section(kind, block, self._sections.medium.state())

    def is_intact(self, tenant: str | None = None) -> bool:
        """Return whether all blocks, or a tenant's, match their checksums."""
        blocks = range(len(self._blocks))
        if tenant is not None:
            number = self._numbers[tenant]
            blocks = range(*self._block_starts[number : number + 2].tolist())
        try:
            for block in blocks:
                self.check(block)
        except CorruptData:
            return False
        return True

    def select(
        self,
        tenant: str,
        wanted: npt.NDArray[np.bool_] | None,
        size: PartSize = BY_BLOCK,
        *,
        start_ns: int,
        end_ns: int,
    ) -> Sequence[BlockPart]:
        """Return the parts that have rows of wanted streams in [start, end).

        Args:
            wanted: a mask indexed by position in `streams`; None for all streams.

        Raises: CorruptData if the footer cannot be read any more.
        """
        extent = self._extents.get(tenant)
        if extent is None:
            return ()
        # Clip the range, so that all ranges that cover the file share one cache key.
        start_ns, end_ns = max(start_ns, extent.min_ns), min(end_ns, extent.max_ns + 1)
        if start_ns >= end_ns:
            return ()
        bits = None if wanted is None else np.packbits(wanted).tobytes()
        key = tenant, bits, size, start_ns, end_ns
        if (cached := self._selections.get(key)) is not None:
            parts, is_in_footer = cached
            if is_in_footer:
                self.check_footer()
            return parts
        runs = self._runs_of(tenant)
        own = self._blocks[runs["block"][0] : runs["block"][-1] + 1]
        names = {name for info in own for name in info.metadata_names}
        size = size._replace(rows_max=rows_max_of(len(names)))
        parts = parts_of(tenant, runs, wanted, size, start_ns=start_ns, end_ns=end_ns)
        count = sum(len(part.runs["run"]) for part in parts)
        if (is_in_footer := count == len(runs["run"])) or count <= CACHED_RUNS_MAX:
            # A race between threads only loses a cache entry.
            newest = list(self._selections.items())[1 - SELECTIONS_CACHED_MAX :]
            self._selections = dict([*newest, (key, (parts, is_in_footer))])
        return parts

    def runs_at(self, numbers: Rows | range) -> Runs:
        """Return the runs with these numbers; see `BlockPart.runs`.

        Raises: CorruptData if the footer cannot be read any more.
        """
        self.check_footer()
        if isinstance(numbers, range):
            runs = some_of(self._runs, slice(numbers.start, numbers.stop))
            return {**runs, "run": np.arange(numbers.start, numbers.stop)}
        return {**some_of(self._runs, numbers), "run": numbers}

    def read(self, part: BlockPart, columns: Columns) -> EntryBatch:
        """Return the part's rows in file order, with the tenant's streams as labels.

        Reads only the sections that `columns` asks for.

        Raises:
            BadChecksum: one of its blocks is corrupt; other blocks remain readable.
        """
        streams = self.streams(part.tenant)
        rows = self.rows(part, streams, np.arange(len(streams), dtype=np.uint32))
        return rows.batch(columns, ReadStats())

    def rows(
        self,
        part: BlockPart,
        streams: Sequence[LabelSet],
        numbers: StreamIndex,
    ) -> BlockRows:
        """Return a reader of the part for a caller that numbers streams differently.

        Args:
            numbers: maps a stream's number in the file to its position in `streams`.

        Raises: CorruptData.
        """
        return BlockRows(self._sections, part, streams, numbers)

    def _blocks_of(self, tenant: str) -> Sequence[BlockEntry]:
        number = self._numbers[tenant]
        return self._blocks[slice(*self._block_starts[number : number + 2].tolist())]

    def _runs_of(self, tenant: str) -> Runs:
        number = self._numbers[tenant]
        return self.runs_at(range(*self._run_starts[number : number + 2].tolist()))

    def _series_of(self, tenant: str) -> slice:
        number = self._numbers.get(tenant)
        if number is None:
            return slice(0, 0)
        return slice(*self._series_starts[number : number + 2].tolist())


def _derived_id(header_crc: int, footer: pa.Buffer) -> str:
    digest = hashlib.blake2b(footer, digest_size=16, salt=b"%08x" % header_crc)
    return digest.hexdigest()
