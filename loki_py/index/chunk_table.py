"""All flushed chunks of one tenant, searchable by labels and time.

Chunks are stored as columns; matchers are evaluated on distinct label sets only. A
change replaces the whole state, so readers on other threads need no lock and see the
table either before or after the change.

A look-up works on totals by pack, so its cost hardly grows with the number of chunks.
The chunks of a pack are extracted only when a query reaches that pack.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import compress

import numpy as np
import numpy.typing as npt

from loki_py.index.files import IndexFile, PackRef
from loki_py.index.postings import SELECTIONS_MAX
from loki_py.index.series import SeriesMask, SeriesSubset, SeriesTable
from loki_py.model.matchers import Condition, Conditions
from loki_py.model.stream_list import StreamList
from loki_py.scan.versions import NO_SPANS, PackSpans

BATCHES_MAX = 8
"""Maximum number of chunk batches in a table. Beyond it, some are merged, because a
look-up costs about 20 µs per batch."""

SPARE_MIN = 10_000
"""Series without chunks are dropped once they outnumber the series in use by more than
this number."""

_ORDER = ("pack", "row_first")
_SCANNED_CHUNKS_MIN = 4_096

_Mask = npt.NDArray[np.bool_]
_Rows = npt.NDArray[np.int64]
_Numbers = npt.NDArray[np.uint32]

CHUNK_NUMBERS = ("from", "through", "row_first", "rows", "bytes")
"""The numeric columns of a chunk; `from` and `through` are in ns, both inclusive."""

_FROM, _THROUGH, _ROW_FIRST, _ROWS, _BYTES = range(5)
_CHUNKS = _ROW_FIRST
"""The row of `totals_of` that holds the chunk count; it replaces `row_first`."""


def totals_of(numbers: _Rows, starts: _Rows) -> _Rows:
    """Aggregate the chunks from each index in `starts` to the next.

    The result is int64[5, n]: for each group of chunks, its first and last timestamp
    and its numbers of chunks, rows and bytes.
    """
    totals = np.empty((len(CHUNK_NUMBERS), len(starts)), np.int64)
    totals[_FROM] = np.minimum.reduceat(numbers[_FROM], starts)
    totals[_THROUGH] = np.maximum.reduceat(numbers[_THROUGH], starts)
    totals[_CHUNKS] = np.diff(starts, append=numbers.shape[1])
    totals[_ROWS:] = np.add.reduceat(numbers[_ROWS:], starts, axis=1)
    return totals


class _ChunkBatch:
    """The chunks of some index files, sorted by pack and row; it never changes.

    Attributes:
        packs: each pack, with its number of chunks.
        series, numbers: arrays indexed by chunk. `series` holds the series numbers;
            `numbers` has a row for each name in CHUNK_NUMBERS.
        starts: the index of each pack's first chunk, followed by the number of chunks.
        all_series: the distinct series numbers, ascending.
    """

    def __init__(
        self,
        packs: Sequence[tuple[PackRef, int]],
        series: _Numbers,
        numbers: _Rows,
    ) -> None:
        self.packs, self.series, self.numbers = packs, series, numbers
        self.refs = [ref for ref, _ in packs]
        self.starts = np.cumsum([0, *(count for _, count in packs)])
        lowest = series.min()
        self.all_series = (
            np.bincount(series - lowest).nonzero()[0].astype(np.uint32) + lowest
        )
        self.min_ns, self.max_ns = (
            int(numbers[_FROM].min()),
            int(numbers[_THROUGH].max()),
        )
        self.nbytes: int = series.nbytes + numbers.nbytes + self.all_series.nbytes
        self._totals: dict[tuple[Condition, ...], _Rows] = {}

    def __len__(self) -> int:
        return len(self.series)

    @cached_property
    def spans(self) -> PackSpans:
        times = totals_of(self.numbers, self.starts[:-1])[[_FROM, _THROUGH]].tolist()
        packs = zip((ref.key for ref in self.refs), *times, strict=True)
        return np.array([[*map(hash, packs)], *times], np.int64)

    def totals(self, matchers: tuple[Condition, ...], wanted: SeriesMask) -> _Rows:
        """Return each pack's totals over the wanted series; cached per selector."""
        totals = self._totals.get(matchers)
        if totals is None:
            numbers, starts = self.numbers, self.starts
            if not wanted[self.all_series].all():
                rows = wanted.take(self.series).nonzero()[0]
                numbers, starts = numbers.take(rows, axis=1), rows.searchsorted(starts)
            non_empty = np.diff(starts).nonzero()[0]
            totals = np.zeros((len(CHUNK_NUMBERS), len(self.packs)), np.int64)
            totals[:, non_empty] = totals_of(numbers, starts[non_empty])
            if len(self._totals) >= SELECTIONS_MAX:
                self._totals.clear()
            self._totals[matchers] = totals
        return totals

    def without_packs(self, keys: Collection[str]) -> _ChunkBatch | None:
        """Drop the chunks of these packs; return None if none remain."""
        stays = [ref.key not in keys for ref in self.refs]
        if all(stays) or not any(stays):
            return self if stays[0] else None
        is_live = np.repeat(stays, np.diff(self.starts))
        packs = list(compress(self.packs, stays))
        return _ChunkBatch(
            packs, self.series[is_live], self.numbers.compress(is_live, axis=1)
        )


@dataclass(frozen=True)
class _State:
    """Everything that a look-up needs; series numbers are specific to one state."""

    series: SeriesTable
    batches: Sequence[_ChunkBatch]

    @cached_property
    def spans(self) -> PackSpans:
        return np.hstack([NO_SPANS, *(each.spans for each in self.batches)])


class ChunkSelection:
    """The chunks of matching streams with entries in [start_ns, end_ns), by pack.

    Args:
        skip: keys of packs to leave out.

    Attributes:
        packs: the packs that have such chunks.
        totals: one column per pack, see `totals_of`. A pack's time range may be wider
            than that of its selected chunks.
        series: a mask, indexed by series number, of the series with selected chunks.
        outside_time, other_streams, held: the number of chunks left out, by reason;
            `held` counts the matching chunks of packs in `skip`.
    """

    def __init__(
        self,
        state: _State,
        matchers: tuple[Condition, ...],
        times: tuple[int, int],
        skip: Collection[str],
    ) -> None:
        self._state, self._table = state, state.series
        self._wanted = state.series.select(matchers)
        self._start_ns, self._end_ns = times
        self.packs: list[PackRef] = []
        self.series = np.zeros(len(state.series), np.bool_)
        self.outside_time = self.other_streams = self.held = 0
        self._batches: list[_ChunkBatch] = []
        self._pack_positions: list[int] = []
        found = [np.zeros((len(CHUNK_NUMBERS), 0), np.int64)]
        for batch in state.batches:
            totals = batch.totals(matchers, self._wanted)
            found += self._add(batch, totals, skip)
        self.totals = np.concatenate(found, axis=1)
        self.series &= self._wanted

    def __len__(self) -> int:
        """How many chunks there are."""
        return int(self.totals[_CHUNKS].sum())

    @property
    def line_bytes(self) -> int:
        return int(self.totals[_BYTES].sum())

    @property
    def all_spans(self) -> PackSpans:
        """Those of all packs, selected or not."""
        return self._state.spans

    @cached_property
    def streams(self) -> StreamList:
        """The label sets that have chunks."""
        return SeriesSubset(self._table, self.series.nonzero()[0])

    @cached_property
    def _position(self) -> _Numbers:
        return self.series.cumsum(dtype=np.uint32) - np.uint32(1)

    def chunks_count_of(self, pack: int) -> int:
        return int(self.totals[_CHUNKS, pack])

    def chunks_of(self, pack: int) -> tuple[_Numbers, _Rows]:
        """Return a pack's selected chunks: stream positions and CHUNK_NUMBERS columns.

        The positions refer to `streams`. The caller must not modify the arrays.
        """
        batch, position = self._batches[pack], self._pack_positions[pack]
        rows = slice(*batch.starts[position : position + 2].tolist())
        series, numbers = batch.series[rows], batch.numbers[:, rows]
        if len(series) > self.totals[_CHUNKS, pack]:
            hits = self._hits(batch, rows).nonzero()[0] + rows.start
            series, numbers = batch.series.take(hits), batch.numbers.take(hits, axis=1)
        return self._position.take(series), numbers

    def _hits(self, batch: _ChunkBatch, rows: slice) -> npt.NDArray[np.bool_]:
        hit = self._wanted.take(batch.series[rows])
        hit &= batch.numbers[_THROUGH, rows] >= self._start_ns
        hit &= batch.numbers[_FROM, rows] < self._end_ns
        return hit

    def _add(
        self, batch: _ChunkBatch, totals: _Rows, skip: Collection[str]
    ) -> list[_Rows]:
        """Add the selected packs of a batch; return their totals, if there are any."""
        matched = int(totals[_CHUNKS].sum())
        self.other_streams += len(batch) - matched
        is_in_time = self._start_ns <= batch.min_ns and batch.max_ns < self._end_ns
        if not matched or (is_in_time and all(ref.key in skip for ref in batch.refs)):
            self.held += matched
            return []
        is_skipped = np.zeros(len(batch.refs), np.bool_)
        if skip:
            is_skipped[:] = [ref.key in skip for ref in batch.refs]
        is_inside = (totals[_FROM] >= self._start_ns) & (
            totals[_THROUGH] < self._end_ns
        )
        is_inside |= totals[_CHUNKS] == 0
        if not is_inside.all():
            totals = self._clip_to_time(batch, totals.copy(), is_inside, is_skipped)
            self.outside_time += matched - int(totals[_CHUNKS].sum())
        self.held += int(totals[_CHUNKS] @ is_skipped)
        positions = ((totals[_CHUNKS] > 0) & ~is_skipped).nonzero()[0]
        if not len(positions):
            return []
        self._mark_series(batch, is_inside & ~is_skipped)
        self._batches += [batch] * len(positions)
        self._pack_positions += (listed := positions.tolist())
        self.packs += map(batch.refs.__getitem__, listed)
        return [totals.take(positions, axis=1)]

    def _clip_to_time(
        self, batch: _ChunkBatch, totals: _Rows, is_inside: _Mask, is_skipped: _Mask
    ) -> _Rows:
        """Recompute the totals of packs that are only partly in the time range.

        The series of their selected chunks are set in the mask `self.series`.
        """
        overlaps = (totals[_THROUGH] >= self._start_ns) & (totals[_FROM] < self._end_ns)
        totals[_CHUNKS] *= overlaps
        for packs in _true_runs(overlaps & ~is_inside):
            starts = batch.starts[packs.start : packs.stop + 1]
            rows, first = slice(starts[0], starts[-1]), starts[:-1] - starts[0]
            hit = self._hits(batch, rows)
            totals[_CHUNKS, packs] = np.add.reduceat(hit, first)
            sizes = batch.numbers[_ROWS:, rows] * hit
            totals[_ROWS:, packs] = np.add.reduceat(sizes, first, axis=1)
            hit &= ~is_skipped[packs].repeat(np.diff(starts))
            self.series[batch.series[rows][hit]] = True
        return totals

    def _mark_series(self, batch: _ChunkBatch, is_whole: _Mask) -> None:
        """Set in `self.series` the series of the packs in the mask `is_whole`.

        These are the packs whose matching chunks are all selected.
        """
        if is_whole.all():
            self.series[batch.all_series] = True
            return
        # Scan in steps, and stop once every series is set. Most streams are long-lived,
        # so the first packs usually have all series.
        step = max(2 * len(batch.all_series), _SCANNED_CHUNKS_MIN)
        for packs in _true_runs(is_whole):
            series = batch.series[batch.starts[packs.start] : batch.starts[packs.stop]]
            for start in range(0, len(series), step):
                self.series[series[start : start + step]] = True
                if self.series[batch.all_series].all():
                    return


def _true_runs(mask: _Mask) -> Iterator[slice]:
    """Yield a slice for each run of consecutive true values."""
    edges = np.diff(mask, prepend=False, append=False).nonzero()[0].tolist()
    return map(slice, edges[::2], edges[1::2], strict=True)


class ChunkTable:
    """The chunks of many index files, which can be added and removed.

    A pack that several files list counts once. Supports one writer at a time, and any
    number of concurrent readers.
    """

    def __init__(self) -> None:
        self._packs_of: dict[str, tuple[str, ...]] = {}
        self._references: Counter[str] = Counter()
        self._state = _State(SeriesTable(), ())

    def add(self, files: Mapping[str, IndexFile]) -> None:
        """Add the chunks of files, by key; adding a key twice changes nothing.

        Each call copies the label sets of the table, so add many files at a time.
        """
        files = {key: file for key, file in files.items() if key not in self._packs_of}
        seen, added = set(self._references), []
        for file in files.values():
            new = [at for at, pack in enumerate(file.packs) if pack.key not in seen]
            seen.update(pack.key for pack in file.packs)
            added += [(file, new)] if new else []
        if added:
            self._state = _with_packs(self._state, added)
        # Set the keys last: a reader that finds one expects the file's chunks too.
        for key, file in files.items():
            self._references.update(pack.key for pack in file.packs)
            self._packs_of[key] = tuple(pack.key for pack in file.packs)

    def remove(self, keys: Iterable[str]) -> None:
        """Remove these files; unknown keys are ignored."""
        unused = set[str]()
        for key in keys:
            for pack in self._packs_of.pop(key, ()):
                self._references[pack] -= 1
                if not self._references[pack]:
                    del self._references[pack]
                    unused.add(pack)
        if unused:
            left = (batch.without_packs(unused) for batch in self._state.batches)
            state = replace(self._state, batches=tuple(filter(None, left)))
            self._state = self._without_unused_series(state)

    def __len__(self) -> int:
        """How many chunks there are."""
        return sum(map(len, self._state.batches))

    @property
    def keys(self) -> frozenset[str]:
        """The files that were added."""
        return frozenset(self._packs_of)

    @property
    def nbytes(self) -> int:
        """The size of all columns in bytes."""
        state = self._state
        return state.series.nbytes + sum(batch.nbytes for batch in state.batches)

    def select(
        self,
        matchers: Conditions,
        *,
        start_ns: int,
        end_ns: int,
        skip: Collection[str] = (),
    ) -> ChunkSelection:
        """Return the chunks of matching streams with entries in [start, end)."""
        return ChunkSelection(self._state, tuple(matchers), (start_ns, end_ns), skip)

    @staticmethod
    def _without_unused_series(state: _State) -> _State:
        """Drop the series that have no chunks, if there are many of them."""
        is_used = np.zeros(len(state.series), np.bool_)
        for batch in state.batches:
            is_used[batch.all_series] = True
        if len(is_used) <= 2 * np.count_nonzero(is_used) + SPARE_MIN:
            return state
        number = np.cumsum(is_used, dtype=np.uint32) - np.uint32(1)
        batches = [
            _ChunkBatch(p.packs, number[p.series], p.numbers) for p in state.batches
        ]
        return _State(state.series.only(is_used), batches)


def _with_packs(
    state: _State, files: Sequence[tuple[IndexFile, Sequence[int]]]
) -> _State:
    """Return the state extended by some packs, given by their positions in files."""
    lists = [(file.labels, file.fingerprints) for file, _ in files]
    table, numbers = state.series.with_lists(lists)
    batches = [_batch_of(*each, own) for each, own in zip(files, numbers, strict=True)]
    return _State(table, _merge_if_too_many((*state.batches, _joined(batches))))


def _batch_of(file: IndexFile, new: Sequence[int], series: _Numbers) -> _ChunkBatch:
    """Return the chunks of the packs at positions `new`; `series` maps the labels."""
    chunks = file.chunks
    if len(new) < len(file.packs):
        chunks = chunks.filter(chunks["pack"].is_in(new))
    pack, row_first = (
        np.diff(chunks[name].to_numpy().astype(np.int64)) for name in _ORDER
    )
    if not ((pack > 0) | ((pack == 0) & (row_first >= 0))).all():
        chunks = chunks.sort(_ORDER)
    counts = np.bincount(chunks["pack"].to_numpy()).tolist()
    return _ChunkBatch(
        [(file.packs[at], counts[at]) for at in new],
        series[chunks["series"].to_numpy()],
        np.stack([chunks[name].to_numpy() for name in CHUNK_NUMBERS]),
    )


def _joined(batches: Sequence[_ChunkBatch]) -> _ChunkBatch:
    if len(batches) == 1:
        return batches[0]
    return _ChunkBatch(
        [pack for batch in batches for pack in batch.packs],
        np.concatenate([batch.series for batch in batches]),
        np.concatenate([batch.numbers for batch in batches], axis=1),
    )


def _merge_if_too_many(batches: Sequence[_ChunkBatch]) -> Sequence[_ChunkBatch]:
    """If there are too many batches, merge the smallest run of adjacent ones."""
    if len(batches) <= BATCHES_MAX:
        return batches
    count = BATCHES_MAX // 2
    ends = np.cumsum([0, *map(len, batches)])
    at = int(np.argmin(ends[count:] - ends[:-count]))
    return (*batches[:at], _joined(batches[at : at + count]), *batches[at + count :])
