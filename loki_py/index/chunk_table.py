"""All flushed chunks of one tenant, found by labels and time.

Chunks are columns; matchers are tried on distinct label sets only. A change puts a new
state in the place of the old one, so that readers on other threads see the table before
or after it, without a lock.

What decides whether a chunk is wanted is looked at as arrays, and rows are put
together of the wanted ones only: mostly all of them are in packs that are skipped.
"""

from collections.abc import Collection, Sequence
from typing import Any

import numpy as np
import numpy.typing as npt

from loki_py.index.files import IndexFile, PackRef
from loki_py.index.series import SeriesMask, SeriesTable, SomeSeries
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher
from loki_py.model.stream_list import LISTED_MIN
from loki_py.model.values import dataclass, replace

PIECES_MAX = 8
"""Beyond, pieces are joined: a look-up costs some 20 µs a piece."""

SPARE_MIN = 10_000
"""So many series without a chunk are kept, or as many as there are with some."""

_FEW_SERIES_SHARE = 0.2

_Rows = npt.NDArray[np.int64]
_Numbers = npt.NDArray[np.uint32]

__all__ = ["CHUNK_NUMBERS", "ChunkSelection", "ChunkTable", "FoundChunks", "PackRef"]

CHUNK_NUMBERS = ("from", "through", "row_first", "rows", "bytes")
"""What is known of a chunk, in the order of the rows of `ChunkSelection.numbers`."""

_FROM, _THROUGH, _ROW_FIRST = range(3)


@dataclass(frozen=True, slots=True)
class ChunkSelection:
    """The chunks that match, as columns, sorted by (pack, row_first).

    Attributes:
        streams: the label sets that `stream` refers to, each with a chunk or more.
        stream: of each chunk, its position in `streams`.
        pack: of each chunk, its position in `packs`.
        numbers: int64, a row for each of CHUNK_NUMBERS; `from` and `through` in ns,
            inclusive. The caller must not change it.
        packs: the packs that chunks are in.
        outside_time, other_streams, held: how many chunks are not among them, and
            why; `held` are those that match, of packs that are not wanted.
    """

    streams: Sequence[LabelSet]
    stream: _Numbers
    pack: _Numbers
    numbers: _Rows
    packs: Sequence[PackRef]
    outside_time: int = 0
    other_streams: int = 0
    held: int = 0

    def __len__(self) -> int:
        """How many chunks there are."""
        return len(self.pack)


@dataclass(frozen=True, slots=True)
class FoundChunks:
    """The chunks that match, as far as it is cheap to tell.

    Attributes:
        outside_time, other_streams, held: see `ChunkSelection`.
    """

    state: "_State"
    pieces: "Sequence[_Piece]"
    outside_time: int
    other_streams: int
    held: int


@dataclass(frozen=True, slots=True)
class _Piece:
    """Chunks of one index file, or of some.

    Attributes:
        files: the number of each file, and how many chunks it has, in order.
        series, pack, numbers: the columns, see `ChunkSelection`.
        all_series, all_packs: which occur, ascending.
        min_ns, max_ns: bounds of all times.
        is_in_order: whether chunks are sorted by (pack, row_first).
        rows: those that a look-up found; None for all. Mostly they are neighbours, and
            nothing is copied then.
    """

    files: Sequence[tuple[int, int]]
    series: _Numbers
    pack: _Numbers
    numbers: _Rows
    all_series: _Numbers
    all_packs: _Numbers
    min_ns: int
    max_ns: int
    is_in_order: bool
    rows: _Rows | slice | None = None

    @classmethod
    def of(
        cls,
        files: Sequence[tuple[int, int]],
        series: _Numbers,
        pack: _Numbers,
        numbers: _Rows,
    ) -> "_Piece":
        """Return a piece of one chunk or more."""
        return cls(
            files,
            series,
            pack,
            numbers,
            _distinct(series),
            _distinct(pack),
            int(numbers[_FROM].min()),
            int(numbers[_THROUGH].max()),
            _is_in_order(numbers[_ROW_FIRST], pack),
        )

    def __len__(self) -> int:
        match self.rows:
            case None:
                return len(self.pack)
            case slice(start=start, stop=stop):
                return int(stop - start)
            case rows:
                return len(rows)

    @property
    def nbytes(self) -> int:
        """The memory of all columns."""
        columns = self.series, self.pack, self.numbers, self.all_series
        return sum(column.nbytes for column in columns)

    def found(self, column: npt.NDArray[Any]) -> npt.NDArray[Any]:
        """Return what a column has of the rows."""
        match self.rows:
            case None:
                return column
            case slice() as rows:
                return column[..., rows]
            case rows:
                return column.take(rows, axis=-1)

    def used(self, every: _Numbers, column: _Numbers) -> _Numbers:
        """Return which numbers occur in the rows, some perhaps more than once."""
        return every if self.rows is None else self.found(column)

    def without_packs(self, skipped: npt.NDArray[np.bool_]) -> "_Piece":
        """Return the piece without the rows of some packs.

        Args:
            skipped: bool by number of the pack.
        """
        if not skipped[self.all_packs].any():
            return self
        kept = ~skipped.take(self.found(self.pack))
        return replace(self, rows=self.found(np.arange(len(self.pack)))[kept])

    def without_files(self, numbers: Collection[int]) -> "_Piece | None":
        """Return the piece without the chunks of some files; None if that is all."""
        files = [file for file in self.files if file[0] not in numbers]
        if len(files) == len(self.files):
            return self
        if not files:
            return None
        stays = [number not in numbers for number, _ in self.files]
        kept = np.repeat(stays, [count for _, count in self.files])
        columns = self.series[kept], self.pack[kept], self.numbers[:, kept]
        return _Piece.of(files, *columns)


@dataclass(frozen=True, slots=True)
class _State:
    """Everything that a look-up needs; the numbers in it belong together.

    Attributes:
        packs, pack_numbers: of all packs; later states may share them and add more.
    """

    series: SeriesTable
    packs: list[PackRef]
    pack_numbers: dict[str, int]
    pieces: Sequence[_Piece]


class ChunkTable:
    """Chunks of many index files; files come and go.

    One writer at a time, readers whenever they like.
    """

    def __init__(self) -> None:
        self._file_numbers: dict[str, int] = {}
        self._replaced: set[str] = set()
        self._state = _State(SeriesTable(), [], {}, ())
        self._files_seen = 0

    def add(self, key: str, file: IndexFile) -> None:
        """Take the file's chunks in, and ignore the files it replaces from now on.

        A file that another one replaces stays ignored, in whatever order they
        come. Adding a key twice changes nothing.
        """
        if key in self._file_numbers:
            return
        replaced = self._numbers_of(file.replaces)
        self._replaced.update(file.replaces)
        self._file_numbers[key] = self._files_seen
        self._files_seen += 1
        state = self._without_files(replaced)
        if key not in self._replaced and len(file.chunks):
            state = self._with_file(state, file, self._file_numbers[key])
        self._state = self._without_spare(state)

    def remove(self, key: str) -> None:
        """Forget the file; unknown keys are fine.

        What the file replaced stays replaced: a file that is gone was itself
        replaced by one that holds the same chunks.
        """
        number = self._file_numbers.pop(key, None)
        if number is not None:
            self._replaced.discard(key)
            self._state = self._without_spare(self._without_files([number]))

    def __len__(self) -> int:
        """How many chunks there are."""
        return sum(map(len, self._state.pieces))

    @property
    def keys(self) -> frozenset[str]:
        """The files taken in, replaced ones included."""
        return frozenset(self._file_numbers)

    @property
    def nbytes(self) -> int:
        """The memory of all columns."""
        state = self._state
        return state.series.nbytes + sum(piece.nbytes for piece in state.pieces)

    def select(
        self,
        matchers: Sequence[Matcher],
        *,
        start_ns: int,
        end_ns: int,
        skip: Collection[str] = (),
    ) -> ChunkSelection:
        """Return the chunks of matching streams with entries in [start, end).

        Args:
            skip: keys of packs of which nothing is wanted.
        """
        found = self.find(matchers, start_ns=start_ns, end_ns=end_ns, skip=skip)
        return self.selection_of(found)

    def find(
        self,
        matchers: Sequence[Matcher],
        *,
        start_ns: int,
        end_ns: int,
        skip: Collection[str] = (),
    ) -> FoundChunks:
        """Return the same, for `selection_of`."""
        found = _found(self._state, matchers, start_ns=start_ns, end_ns=end_ns)
        number_of = found.state.pack_numbers
        numbers = [number_of[key] for key in skip if key in number_of]
        if not numbers or not found.pieces:
            return found
        skipped = np.zeros(len(found.state.packs), np.bool_)
        skipped[numbers] = True
        kept = [piece.without_packs(skipped) for piece in found.pieces]
        held = sum(map(len, found.pieces)) - sum(map(len, kept))
        return replace(found, pieces=[piece for piece in kept if len(piece)], held=held)

    @staticmethod
    def selection_of(found: FoundChunks) -> ChunkSelection:
        """Return what was found, put together."""
        counts = found.outside_time, found.other_streams, found.held
        pieces, state = found.pieces, found.state
        if not pieces:
            nothing = np.zeros(0, np.uint32)
            no_numbers = np.zeros((len(CHUNK_NUMBERS), 0), np.int64)
            return ChunkSelection((), nothing, nothing, no_numbers, (), *counts)
        series, stream = _used(
            [piece.used(piece.all_series, piece.series) for piece in pieces],
            _joined_columns([piece.found(piece.series) for piece in pieces]),
            len(state.series),
        )
        packs, pack = _used(
            [piece.used(piece.all_packs, piece.pack) for piece in pieces],
            _joined_columns([piece.found(piece.pack) for piece in pieces]),
            len(state.packs),
        )
        numbers = _joined_columns([piece.found(piece.numbers) for piece in pieces])
        is_sorted = all(piece.is_in_order for piece in pieces)
        if not is_sorted or (
            len(pieces) > 1 and not _is_in_order(numbers[_ROW_FIRST], pack)
        ):
            order = np.lexsort((numbers[_ROW_FIRST], pack))
            stream, pack, numbers = stream[order], pack[order], numbers[:, order]
        streams: Sequence[LabelSet] = SomeSeries(state.series, series)
        if len(series) < LISTED_MIN:
            streams = state.series.labels(series.tolist())
        refs = tuple([state.packs[number] for number in packs.tolist()])
        return ChunkSelection(streams, stream, pack, numbers, refs, *counts)

    def label_names(
        self, matchers: Sequence[Matcher], *, start_ns: int, end_ns: int
    ) -> list[str]:
        """Return names of labels on matching streams with chunks in the time."""
        table, wanted = self._series_found(matchers, start_ns, end_ns)
        return table.names(wanted)

    def label_values(
        self, name: str, matchers: Sequence[Matcher], *, start_ns: int, end_ns: int
    ) -> list[str]:
        """Return the label's values on matching streams with chunks in the time."""
        table, wanted = self._series_found(matchers, start_ns, end_ns)
        return table.values(name, wanted)

    def series(
        self, matchers: Sequence[Matcher], *, start_ns: int, end_ns: int
    ) -> list[LabelSet]:
        """Return the label sets of matching streams with chunks in the time."""
        table, wanted = self._series_found(matchers, start_ns, end_ns)
        return list(table.labels(np.flatnonzero(wanted).tolist()))

    def _series_found(
        self, matchers: Sequence[Matcher], start_ns: int, end_ns: int
    ) -> tuple[SeriesTable, SeriesMask]:
        found = _found(self._state, matchers, start_ns=start_ns, end_ns=end_ns)
        mask = np.zeros(len(found.state.series), dtype=np.bool_)
        for piece in found.pieces:
            mask[piece.used(piece.all_series, piece.series)] = True
        return found.state.series, mask

    @staticmethod
    def _with_file(state: _State, file: IndexFile, number: int) -> _State:
        table, series = state.series.with_texts(file.labels)
        for ref in file.packs:
            if ref.key not in state.pack_numbers:
                # The pack first: a reader that finds its number looks it up.
                state.packs.append(ref)
                state.pack_numbers[ref.key] = len(state.packs) - 1
        packs = np.array([state.pack_numbers[ref.key] for ref in file.packs], np.uint32)
        chunks = file.chunks
        piece = _Piece.of(
            ((number, len(chunks)),),
            series[chunks["series"].to_numpy()],
            packs[chunks["pack"].to_numpy()],
            np.stack([chunks[name].to_numpy() for name in CHUNK_NUMBERS]),
        )
        return replace(state, series=table, pieces=_few((*state.pieces, piece)))

    def _without_files(self, numbers: Sequence[int]) -> _State:
        if not numbers:
            return self._state
        kept = (piece.without_files(numbers) for piece in self._state.pieces)
        return replace(self._state, pieces=tuple(piece for piece in kept if piece))

    @staticmethod
    def _without_spare(state: _State) -> _State:
        """Return the state without series and packs of no chunk, if they are many."""
        series = np.zeros(len(state.series), np.bool_)
        packs = np.zeros(len(state.packs), np.bool_)
        for piece in state.pieces:
            series[piece.all_series] = True
            packs[piece.all_packs] = True
        used = np.count_nonzero(series), np.count_nonzero(packs)
        if all(
            len(every) <= 2 * some + SPARE_MIN
            for every, some in zip((series, packs), used, strict=True)
        ):
            return state
        series_at = np.cumsum(series, dtype=np.uint32) - np.uint32(1)
        packs_at = np.cumsum(packs, dtype=np.uint32) - np.uint32(1)
        refs = [state.packs[number] for number in np.flatnonzero(packs).tolist()]
        numbers = {ref.key: number for number, ref in enumerate(refs)}
        pieces = [
            replace(
                piece,
                series=series_at[piece.series],
                pack=packs_at[piece.pack],
                all_series=series_at[piece.all_series],
                all_packs=packs_at[piece.all_packs],
            )
            for piece in state.pieces
        ]
        return _State(state.series.only(series), refs, numbers, pieces)

    def _numbers_of(self, keys: Sequence[str]) -> list[int]:
        held = self._file_numbers
        return [held[key] for key in keys if key in held]


def _found(
    state: _State, matchers: Sequence[Matcher], *, start_ns: int, end_ns: int
) -> FoundChunks:
    """Return the chunks that match, and how many are of another time or stream."""
    wanted = state.series.select(matchers)
    share = np.count_nonzero(wanted) / max(len(wanted), 1)
    if not share:
        return FoundChunks(state, (), 0, sum(map(len, state.pieces)), 0)
    found = []
    outside = others = 0
    for piece in state.pieces:
        rows, late, other = _rows_found(
            piece, wanted, share, start_ns=start_ns, end_ns=end_ns
        )
        outside += late
        others += other
        some = piece if rows is None else replace(piece, rows=rows)
        if len(some):
            found.append(some)
    return FoundChunks(state, found, outside, others, 0)


def _rows_found(
    piece: _Piece,
    wanted: SeriesMask,
    share: float,
    *,
    start_ns: int,
    end_ns: int,
) -> tuple[_Rows | slice | None, int, int]:
    """Return the rows of wanted series with entries in [start, end), None for all.

    Beside them: how many rows are of another time, and how many of other series.

    Args:
        share: how large a part of all series is wanted; where it is small, times
            are only looked at for their chunks.
    """
    is_inside = start_ns <= piece.min_ns and piece.max_ns < end_ns
    if share == 1 and is_inside:
        return None, 0, 0
    oldest, newest = piece.numbers[_FROM], piece.numbers[_THROUGH]
    if share < _FEW_SERIES_SHARE or is_inside:
        rows = np.flatnonzero(wanted.take(piece.series))
        others = len(piece) - len(rows)
        if is_inside:
            return rows, 0, others
        hit = (newest.take(rows) >= start_ns) & (oldest.take(rows) < end_ns)
        inside = rows[hit]
        return inside, len(rows) - len(inside), others
    hit = (newest >= start_ns) & (oldest < end_ns)
    others = 0
    if share < 1:
        picked = wanted.take(piece.series)
        others = len(piece) - int(np.count_nonzero(picked))
        hit &= picked
    count = int(np.count_nonzero(hit))
    first = int(hit.argmax()) if count else 0
    last = len(hit) - int(hit[::-1].argmax()) if count else 0
    outside = len(piece) - others - count
    if last - first == count:
        return slice(first, last), outside, others
    return np.flatnonzero(hit), outside, others


def _distinct(numbers: _Numbers) -> _Numbers:
    """Return which numbers occur, ascending; they are dense."""
    occurs = np.zeros(int(numbers.max()) + 1, np.bool_)
    occurs[numbers] = True
    return np.flatnonzero(occurs).astype(np.uint32)


def _used(
    used: Sequence[_Numbers], numbers: _Numbers, count: int
) -> tuple[_Rows, _Numbers]:
    """Return which numbers occur, and the position of each in those.

    Args:
        used: those that occur, perhaps more than once.
        numbers: all of them, below `count`.
    """
    is_used = np.zeros(count, np.bool_)
    for each in used:
        is_used[each] = True
    if is_used.all():
        return np.arange(count), numbers
    position = np.cumsum(is_used, dtype=np.uint32) - np.uint32(1)
    return np.flatnonzero(is_used), position.take(numbers)


def _is_in_order(row_first: _Rows, pack: _Numbers) -> bool:
    """Return whether chunks are sorted by these, as those of whole files mostly are."""
    follows = (pack[1:] > pack[:-1]) | (
        (pack[1:] == pack[:-1]) & (row_first[1:] >= row_first[:-1])
    )
    return bool(follows.all())


def _joined_columns(columns: Sequence[npt.NDArray[Any]]) -> npt.NDArray[Any]:
    return columns[0] if len(columns) == 1 else np.concatenate(columns, axis=-1)


def _few(pieces: Sequence[_Piece]) -> Sequence[_Piece]:
    """Return pieces, some neighbours joined where they are too many: the smallest.

    Neighbours, so that packs stay in their order and chunks need not be sorted.
    """
    if len(pieces) <= PIECES_MAX:
        return pieces
    count = PIECES_MAX // 2
    ends = np.cumsum([0, *map(len, pieces)])
    at = int(np.argmin(ends[count:] - ends[:-count]))
    some = pieces[at : at + count]
    joined = _Piece.of(
        [file for piece in some for file in piece.files],
        _joined_columns([piece.series for piece in some]),
        _joined_columns([piece.pack for piece in some]),
        _joined_columns([piece.numbers for piece in some]),
    )
    return (*pieces[:at], joined, *pieces[at + count :])
