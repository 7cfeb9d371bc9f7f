"""Decide how the packs of some index files are rewritten, and which stay as they are.

A merge divides rows by the UTC day of their timestamp, so that whole days can expire,
and a large day by its windows.

Pure.
"""

from bisect import bisect
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import compress, pairwise
from typing import Any

import numpy as np
import numpy.typing as npt
import polars as pl

from loki_py.base.time_units import DAY_NS
from loki_py.compaction.catalog import day_number_of
from loki_py.index.files import IndexFile, PackEntry, PackRef
from loki_py.index.series import SeriesSubset, SeriesTable
from loki_py.model.chunk_refs import CHUNK_COLUMNS
from loki_py.model.runs import StreamRuns
from loki_py.model.stream_list import StreamList
from loki_py.model.tombstones import FIRST_NS, StreamTombstones
from loki_py.scan.overlaps import Overlaps

SPANS_AT_ONCE_MAX = 32
"""Maximum days or windows written in one pass over the packs; each buffers a row
group."""

type _Columns = Mapping[str, npt.NDArray[Any]]


def _rows_of(columns: _Columns, rows: npt.NDArray[Any]) -> _Columns:
    return {name: column[rows] for name, column in columns.items()}


@dataclass(frozen=True, slots=True)
class StoredPack:
    """A pack as its index file describes it.

    Attributes:
        file: the position of its index file among the files being merged.
        chunks: columns by name, with one row per chunk, in the pack's row order. They
            are `stream` (a u32 index into `IndexContents.streams`) and the numeric
            columns of `model.chunk_refs.CHUNK_COLUMNS`. A data frame's operations would
            take most of the time of planning a small merge.
    """

    ref: PackRef
    file: int
    chunks: _Columns

    @property
    def runs(self) -> StreamRuns:
        names = ("stream", "from", "through")
        return StreamRuns(*(self.chunks[name] for name in names))

    @property
    def bounds_ns(self) -> tuple[int, int]:
        """The timestamps of its oldest and its newest entry."""
        runs = self.runs
        return int(runs.min_ns.min()), int(runs.max_ns.max())

    @property
    def days(self) -> range:
        """The days from its oldest entry to its newest, counted from 1970."""
        first, last = self.bounds_ns
        return range(first // DAY_NS, last // DAY_NS + 1)

    @property
    def rows(self) -> int:
        return int(self.chunks["rows"].sum())


@dataclass(frozen=True, slots=True)
class IndexContents:
    """The streams and packs that some index files of a tenant list.

    Attributes:
        packs: in the order of their index files.
    """

    streams: StreamList
    packs: tuple[StoredPack, ...]

    def entry_of(self, pack: StoredPack) -> PackEntry:
        """Return the index entry of an unchanged pack, for a new index file."""
        stream = pack.chunks["stream"]
        columns = {
            **pack.chunks,
            "labels": pl.Series(self.streams.texts_at(stream)),
            "fingerprint": self.streams.fingerprints[stream],
        }
        ref = pack.ref
        return PackEntry(
            ref.key,
            ref.object_bytes,
            ref.footer_bytes,
            ref.sha256,
            pl.DataFrame({name: columns[name] for name in CHUNK_COLUMNS}),
        )


def stored_of(files: Sequence[IndexFile]) -> IndexContents:
    """Return the files' contents; a pack listed in several files is included once."""
    lists = [(file.labels, file.fingerprints) for file in files]
    table, series = SeriesTable().with_lists(lists)
    packs: dict[str, StoredPack] = {}
    for position, (file, numbers) in enumerate(zip(files, series, strict=True)):
        columns = {column.name: column.to_numpy() for column in file.chunks}
        columns["stream"] = numbers[columns.pop("series")]
        pack = columns.pop("pack")
        order = np.lexsort((columns["row_first"], pack))
        rows_by_pack = np.split(order, np.bincount(pack).cumsum())
        for ref, rows in zip(file.packs, rows_by_pack, strict=False):
            packs.setdefault(
                ref.key, StoredPack(ref, position, _rows_of(columns, rows))
            )
    streams = SeriesSubset(table, np.arange(len(table)))
    return IndexContents(streams, tuple(packs.values()))


@dataclass(frozen=True, slots=True)
class Merge:
    """One unit of rewriting: the rows of `packs` in [start_ns, end_ns).

    Attributes:
        cuts_ns: ascending; no new pack has rows both before and from one of these
            times.
    """

    packs: tuple[StoredPack, ...]
    start_ns: int
    end_ns: int
    cuts_ns: Sequence[int] = ()


@dataclass(frozen=True, slots=True)
class MergePlan:
    """Which packs stay and which are rewritten.

    Attributes:
        unchanged: packs that stay.
        rewritten: the packs to read, without the chunks that are removed entirely.
        rows_gone: the number of rows in the chunks that are removed entirely.
    """

    unchanged: tuple[StoredPack, ...]
    rewritten: tuple[StoredPack, ...]
    rows_gone: int


def plan_of(
    stored: IndexContents,
    tombstones: Sequence[StreamTombstones],
    *,
    settled: Collection[str],
    cuts_ns: Sequence[int],
) -> MergePlan:
    """Return what to do with the packs.

    A settled pack stays, unless it may lose rows, spans a cut, or may have an entry
    that a pack of another file has too. So the resulting packs share no entry.

    Args:
        tombstones: for each file, those that may apply; they refer to `stored.streams`.
    """
    overlaps = None
    if settled and len(tombstones) > 1:
        sources = [(str(pack.file), stored.streams, pack.runs) for pack in stored.packs]
        overlaps = Overlaps.of_runs(sources)

    def stays(pack: StoredPack) -> bool:
        first, last = (bisect(cuts_ns, each) for each in pack.bounds_ns)
        is_shared = overlaps and overlaps.touched(stored.streams, pack.runs).any()
        return pack.ref.key in settled and first == last and not is_shared

    unchanged: list[StoredPack] = []
    rewritten: list[StoredPack] = []
    rows_gone = 0
    for pack in stored.packs:
        if not tombstones[pack.file].touched(pack.runs).any():
            (unchanged if stays(pack) else rewritten).append(pack)
            continue
        gone = tombstones[pack.file].gone(pack.runs)
        rows_gone += int(pack.chunks["rows"][gone].sum())
        if not gone.all():
            rewritten.append(replace(pack, chunks=_rows_of(pack.chunks, ~gone)))
    return MergePlan(tuple(unchanged), tuple(rewritten), rows_gone)


def passes_of(
    packs: Sequence[StoredPack],
    cuts_ns: Sequence[int],
    days_of: Callable[[StoredPack], Collection[int]],
) -> Iterator[Merge]:
    """Yield merges that together cover each row of the packs once.

    Args:
        cuts_ns: where windows begin, ascending.
        days_of: reads the days on which a pack has entries. It is needed when a few
            outlier timestamps stretch a pack's time range over years.
    """
    spans = [
        {
            span
            for day in (
                pack.days if len(pack.days) <= SPANS_AT_ONCE_MAX else days_of(pack)
            )
            for span in _spans_of(day, cuts_ns, *pack.bounds_ns)
        }
        for pack in packs
    ]
    every = sorted(set[tuple[int, int]]().union(*spans))
    for at in range(0, len(every), SPANS_AT_ONCE_MAX):
        some = every[at : at + SPANS_AT_ONCE_MAX]
        chosen = compress(packs, (not own.isdisjoint(some) for own in spans))
        start_ns, end_ns = max(some[0][0], FIRST_NS), min(some[-1][1], -FIRST_NS - 1)
        yield Merge(tuple(chosen), start_ns, end_ns, [start for start, _ in some[1:]])


def _spans_of(
    day: int, cuts_ns: Sequence[int], oldest_ns: int, newest_ns: int
) -> Iterator[tuple[int, int]]:
    """Yield the windows of a day that overlap an inclusive time range."""
    start_ns, end_ns = day * DAY_NS, (day + 1) * DAY_NS
    inside = cuts_ns[bisect(cuts_ns, start_ns) : bisect(cuts_ns, end_ns - 1)]
    for span in pairwise([start_ns, *inside, end_ns]):
        if span[0] <= newest_ns and oldest_ns < span[1]:
            yield span


def files_of(
    entries: Sequence[PackEntry], cuts_ns: Sequence[int]
) -> list[list[PackEntry]]:
    """Divide packs into index files, oldest first: one for each day or window."""
    by_span: dict[tuple[int, int], list[PackEntry]] = {}
    for entry in entries:
        newest_ns = entry.newest_ns
        span = day_number_of(newest_ns), bisect(cuts_ns, newest_ns)
        by_span.setdefault(span, []).append(entry)
    return [by_span[span] for span in sorted(by_span)]
