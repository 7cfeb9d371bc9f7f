"""Decide which packs of a tenant's day are merged, and which stay as they are.

Because of late and early entries, the packs written on one day can hold rows of several
days. A merge divides rows by the UTC day of their timestamp, so that whole packs can
expire. The packs of one index file do not overlap, because their writer sorted all rows
first. So a day of rows is merged only if packs of several index files cover it.

Pure.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt
import polars as pl

from loki_py.chunks.sorting import file_order_of
from loki_py.config.units import DAY_NS
from loki_py.index.files import IndexFile, PackEntry, PackRef
from loki_py.model.chunk_refs import CHUNK_COLUMNS
from loki_py.model.labels import LabelSet, labels_of_canonical
from loki_py.model.removals import StreamRemovals
from loki_py.model.runs import StreamRuns

SPANS_MAX = 400
"""If a day of writing has rows of more days than this, some share a pack."""

SPANS_AT_ONCE_MAX = 32
"""Packs that are written at once; each needs memory for a row group."""

_Mask = npt.NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class StoredPack:
    """A pack as its index file describes it.

    Attributes:
        file: number of the index file.
        chunks: in file order; `stream` (u32, numbered in file order), and the
            numbers of `model.chunk_refs.CHUNK_COLUMNS`.
    """

    ref: PackRef
    file: int
    chunks: pl.DataFrame

    @property
    def runs(self) -> StreamRuns:
        names = ("stream", "from", "through")
        return StreamRuns(*(self.chunks[name].to_numpy() for name in names))

    @property
    def rows(self) -> int:
        return int(self.chunks["rows"].sum())


@dataclass(frozen=True, slots=True)
class Stored:
    """What some index files of a tenant describe.

    Attributes:
        streams: in file order.
        packs: in the order of the files.
    """

    streams: tuple[LabelSet, ...]
    packs: tuple[StoredPack, ...]

    def entry_of(self, pack: StoredPack) -> PackEntry:
        """Return what a new index file says of a pack that stays."""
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


def stored_of(files: Sequence[IndexFile]) -> Stored:
    """Return what the files describe.

    Raises: CorruptData if labels are not canonical.
    """
    texts = {text for file in files for text in file.labels.to_pylist()}
    streams = sorted((labels_of_canonical(text) for text in texts), key=file_order_of)
    number_of = {labels.text: number for number, labels in enumerate(streams)}
    packs: list[StoredPack] = []
    for position, file in enumerate(files):
        of_file = [number_of[text] for text in file.labels.to_pylist()]
        numbers = np.array(of_file, np.uint32)
        stream = pl.Series("stream", numbers[file.chunks["series"].to_numpy()])
        chunks = file.chunks.with_columns(stream).drop("series").sort("row_first")
        packs += [
            StoredPack(ref, position, chunks.filter(pl.col("pack") == number))
            for number, ref in enumerate(file.packs)
        ]
    return Stored(tuple(streams), tuple(packs))


@dataclass(frozen=True, slots=True)
class Merge:
    """The rows of some packs in [start_ns, end_ns) that become new packs.

    Attributes:
        span_ns: rows of different spans, counted from 1970, go to different packs.
    """

    packs: tuple[StoredPack, ...]
    start_ns: int
    end_ns: int
    span_ns: int

    @property
    def files_count(self) -> int:
        """The number of the packs' index files; as many packs are read at once."""
        return len({pack.file for pack in self.packs})


@dataclass(frozen=True, slots=True)
class Plan:
    """What becomes of a day's packs.

    Attributes:
        kept: packs that stay.
        merges: all other rows that stay, each in one of them.
        rows_gone: rows that are removed without being read.
    """

    kept: tuple[StoredPack, ...]
    merges: tuple[Merge, ...]
    rows_gone: int


def plan_of(stored: Stored, removals: StreamRemovals) -> Plan:
    """Return what to do with the packs; `removals` refers to `stored.streams`."""
    packs, touched, rows_gone = _without_gone(stored.packs, removals)
    if not packs:
        return Plan((), (), rows_gone)
    oldest = min(int(pack.chunks["from"].min()) for pack in packs)  # type: ignore[arg-type]
    newest = max(int(pack.chunks["through"].max()) for pack in packs)  # type: ignore[arg-type]
    days = newest // DAY_NS - oldest // DAY_NS + 1
    span_ns = DAY_NS * -(-days // SPANS_MAX)
    first = oldest // span_ns
    count = newest // span_ns - first + 1
    covered = np.array([_spans_of(pack, span_ns, first, count) for pack in packs])
    merging = _merging_spans(packs, covered)
    kept: list[StoredPack] = []
    merges: list[Merge] = []
    for pack, spans, is_touched in zip(packs, covered, touched, strict=True):
        if merging[spans].any():
            continue
        if is_touched:
            start_ns = (first + int(np.flatnonzero(spans)[0])) * span_ns
            merges.append(Merge((pack,), start_ns, start_ns + span_ns, span_ns))
        else:
            kept.append(pack)
    for spans in _passes(covered, merging):
        chosen = np.flatnonzero(covered[:, spans].any(axis=1)).tolist()
        edges = ((first + spans[0]) * span_ns, (first + spans[-1] + 1) * span_ns)
        merges.append(Merge(tuple(packs[p] for p in chosen), *edges, span_ns))
    return Plan(tuple(kept), tuple(merges), rows_gone)


def _without_gone(
    packs: Sequence[StoredPack], removals: StreamRemovals
) -> tuple[list[StoredPack], list[bool], int]:
    """Return the packs without the chunks that are removed entirely.

    Also returns whether each pack may lose rows, and the rows of those chunks.
    """
    if not removals.removals:
        return list(packs), [False] * len(packs), 0
    left: list[StoredPack] = []
    touched: list[bool] = []
    rows_gone = 0
    for pack in packs:
        gone = removals.gone(pack.runs)
        rows_gone += int(pack.chunks["rows"].to_numpy()[gone].sum())
        if not gone.all():
            left.append(replace(pack, chunks=pack.chunks.filter(~gone)))
            touched.append(bool(removals.touched(pack.runs).any()))
    return left, touched, rows_gone


def _spans_of(pack: StoredPack, span_ns: int, first: int, count: int) -> _Mask:
    """Return bool by span from number `first` on: whether the pack may have rows."""
    changes = np.zeros(count + 1, np.int64)
    np.add.at(changes, pack.chunks["from"].to_numpy() // span_ns - first, 1)
    np.add.at(changes, pack.chunks["through"].to_numpy() // span_ns - first + 1, -1)
    covered: _Mask = np.cumsum(changes[:-1]) > 0
    return covered


def _merging_spans(packs: Sequence[StoredPack], covered: _Mask) -> _Mask:
    """Return bool by span, whether its packs are merged.

    That is if they are of several files, or have rows of several spans.
    """
    files = np.array([pack.file for pack in packs])
    merging: _Mask = covered[covered.sum(axis=1) > 1].any(axis=0)
    for span in np.flatnonzero(covered.any(axis=0) & ~merging).tolist():
        merging[span] = len(np.unique(files[covered[:, span]])) > 1
    return merging


def _passes(covered: _Mask, merging: _Mask) -> Iterator[list[int]]:
    """Yield the spans that are merged together, ascending.

    A span joins the ones before it if at least half of its packs are read anyway.
    """
    spans: list[int] = []
    chosen = np.zeros(len(covered), np.bool_)
    for span in np.flatnonzero(merging).tolist():
        packs = covered[:, span]
        is_near = 2 * int((packs & chosen).sum()) >= int(packs.sum())
        if spans and not (is_near and len(spans) < SPANS_AT_ONCE_MAX):
            yield spans
            spans, chosen = [], np.zeros(len(covered), np.bool_)
        spans.append(span)
        chosen |= packs
    if spans:
        yield spans
