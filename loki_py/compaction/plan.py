"""Decide how the packs of some index files are rewritten, and which stay as they are.

A merge divides rows by the UTC day of their timestamp, so that whole days can expire.

Pure.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import compress

import numpy as np
import polars as pl

from loki_py.chunks.sorting import file_order_of
from loki_py.config.units import DAY_NS
from loki_py.index.files import IndexFile, PackEntry, PackRef
from loki_py.model.chunk_refs import CHUNK_COLUMNS
from loki_py.model.labels import LabelSet, labels_of_canonical
from loki_py.model.runs import StreamRuns
from loki_py.model.tombstones import FIRST_NS, StreamTombstones

DAYS_AT_ONCE_MAX = 32
"""Maximum days written in one pass over the packs; each day buffers a row group."""


@dataclass(frozen=True, slots=True)
class StoredPack:
    """A pack as its index file describes it.

    Attributes:
        file: the position of its index file among the files being merged.
        chunks: one row per chunk, in the pack's row order. The columns are `stream` (a
            u32 index into `IndexContents.streams`) and the numeric columns of
            `model.chunk_refs.CHUNK_COLUMNS`.
    """

    ref: PackRef
    file: int
    chunks: pl.DataFrame

    @property
    def runs(self) -> StreamRuns:
        names = ("stream", "from", "through")
        return StreamRuns(*(self.chunks[name].to_numpy() for name in names))

    @property
    def days(self) -> range:
        """The days from its oldest entry to its newest, counted from 1970."""
        runs = self.runs
        first, last = int(runs.min_ns.min()), int(runs.max_ns.max())
        return range(first // DAY_NS, last // DAY_NS + 1)

    @property
    def rows(self) -> int:
        return int(self.chunks["rows"].sum())


@dataclass(frozen=True, slots=True)
class IndexContents:
    """The streams and packs that some index files of a tenant list.

    Attributes:
        streams: sorted by `file_order_of`.
        packs: in the order of their index files.
    """

    streams: tuple[LabelSet, ...]
    packs: tuple[StoredPack, ...]

    def entry_of(self, pack: StoredPack) -> PackEntry:
        """Return the index entry of an unchanged pack, for a new index file."""
        numbers, place = np.unique(
            pack.chunks["stream"].to_numpy(), return_inverse=True
        )
        labels = [self.streams[number] for number in numbers.tolist()]
        texts = pl.Series([each.text for each in labels], dtype=pl.String)
        hashes = np.array([each.fingerprint for each in labels], np.uint64)
        chunks = pack.chunks.with_columns(
            pl.Series("labels", texts.gather(place)),
            pl.Series("fingerprint", hashes[place]),
        )
        ref = pack.ref
        return PackEntry(
            ref.key,
            ref.object_bytes,
            ref.footer_bytes,
            ref.sha256,
            chunks.select(list(CHUNK_COLUMNS)),
        )


def stored_of(files: Sequence[IndexFile]) -> IndexContents:
    """Return the files' contents; a pack listed in several files is included once.

    Raises: CorruptData if labels are not canonical.
    """
    texts = {text for file in files for text in file.labels.to_pylist()}
    streams = sorted((labels_of_canonical(text) for text in texts), key=file_order_of)
    number_of = {labels.text: number for number, labels in enumerate(streams)}
    packs: dict[str, StoredPack] = {}
    for position, file in enumerate(files):
        of_file = [number_of[text] for text in file.labels.to_pylist()]
        numbers = np.array(of_file, np.uint32)
        stream = pl.Series("stream", numbers[file.chunks["series"].to_numpy()])
        chunks = file.chunks.with_columns(stream).drop("series").sort("row_first")
        for number, ref in enumerate(file.packs):
            own = chunks.filter(pl.col("pack") == number)
            packs.setdefault(ref.key, StoredPack(ref, position, own))
    return IndexContents(tuple(streams), tuple(packs.values()))


@dataclass(frozen=True, slots=True)
class Merge:
    """One unit of rewriting: the rows of `packs` in [start_ns, end_ns).

    Attributes:
        span_ns: each new pack stays within one epoch-aligned time span of this length.
    """

    packs: tuple[StoredPack, ...]
    start_ns: int
    end_ns: int
    span_ns: int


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
    stored: IndexContents, tombstones: StreamTombstones, *, rewrite_all: bool
) -> MergePlan:
    """Return what to do with the packs; `tombstones` refers to `stored.streams`.

    Args:
        rewrite_all: if false, only the packs that may lose rows are rewritten.
    """
    unchanged: list[StoredPack] = []
    rewritten: list[StoredPack] = []
    rows_gone = 0
    for pack in stored.packs:
        if not tombstones.touched(pack.runs).any():
            (rewritten if rewrite_all else unchanged).append(pack)
            continue
        gone = tombstones.gone(pack.runs)
        rows_gone += int(pack.chunks["rows"].to_numpy()[gone].sum())
        if not gone.all():
            rewritten.append(replace(pack, chunks=pack.chunks.filter(~gone)))
    return MergePlan(tuple(unchanged), tuple(rewritten), rows_gone)


def passes_of(
    packs: Sequence[StoredPack], days_of: Callable[[StoredPack], Collection[int]]
) -> Iterator[Merge]:
    """Yield merges that together cover each row of the packs once.

    Args:
        days_of: reads the days on which a pack has entries. It is needed when a few
            outlier timestamps stretch a pack's time range over years.
    """
    days = [
        set(pack.days if len(pack.days) <= DAYS_AT_ONCE_MAX else days_of(pack))
        for pack in packs
    ]
    every = sorted(set[int]().union(*days))
    for at in range(0, len(every), DAYS_AT_ONCE_MAX):
        some = every[at : at + DAYS_AT_ONCE_MAX]
        chosen = compress(packs, (not own.isdisjoint(some) for own in days))
        start_ns = max(some[0] * DAY_NS, FIRST_NS)
        end_ns = min((some[-1] + 1) * DAY_NS, -FIRST_NS - 1)
        yield Merge(tuple(chosen), start_ns, end_ns, DAY_NS)
