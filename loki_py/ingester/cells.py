"""Compute and cache the cells of heads and block files.

Queries compare replicas by cells (`model.cells`). They are computed when they are first
requested: once for a file, and for a head whenever it has new entries.

Blocking, for several worker threads at once. The cache is bounded.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt

from loki_py.errors import CorruptData
from loki_py.ingester.blockstore import LocalFile, TenantPart
from loki_py.ingester.head_rows import HeadRows
from loki_py.ingester.selection import FIRST_NS, LAST_NS, Wanted
from loki_py.ingester.stream_table import Refs
from loki_py.model.batch import EntryBatch, concat
from loki_py.model.cells import SHIFT_MIN, Cells, added, at_most, cells_of, shift_of
from loki_py.model.scan import Columns
from loki_py.runtime.lru import Lru

KEPT_CELLS_MAX = 2_000_000
"""Cells in the cache, 28 bytes each."""

SELECTED_CELLS_MAX = 200_000
"""The same for the cells of selections, which dashboards and paging ask for again."""

ENTRY_CELLS = 40
"""Each cached head or file counts as this many cells more, for its own memory."""

ROWS_PER_CELL = 16
"""If a file's cells have fewer entries on average, longer time slices are used."""

BATCH_ROWS_MIN = 4_096
"""Smaller pieces of a head are joined before their cells are computed."""

CELLS_AT_ONCE_MAX = 100_000
"""Up to this many cells are searched on the event loop: a thread costs more."""

FEW_STREAMS_MAX = 64
"""Up to this many streams are looked up one by one; for more, all cells are read."""

_Key = tuple[str, str, int | tuple[int, ...]]


@dataclass(frozen=True, slots=True)
class Held:
    """A snapshot of what a selection found.

    Attributes:
        heads: generation and rows of each head.
        files: block files, with what of them is the tenant's.
    """

    tenant: str
    wanted: Wanted
    heads: Sequence[tuple[int, HeadRows]]
    files: Sequence[tuple[LocalFile, TenantPart]]


class CellBook:
    """The cells of one ingester."""

    def __init__(self) -> None:
        self._kept = Lru[tuple[int, Cells]](KEPT_CELLS_MAX)
        self._selected = Lru[Cells](SELECTED_CELLS_MAX)
        self._joined: dict[str, _Key] = {}

    def cells_of(self, held: Held, cells_max: int) -> Cells | None:
        """Return the cells of what was found; streams are positions in `wanted`.

        Slices at the edges of the scan are counted whole. Slices are made longer until
        there are at most `cells_max` cells, if possible. Returns None if a block is
        damaged; the query reports that when it reads the block.
        """
        try:
            found = [self._of_files(held)]
        except CorruptData:
            return None
        for number, head in held.heads:
            found.append(self._of_head(("head", held.tenant, number), head))
        wanted = held.wanted
        shift = _shift_of(found, wanted, cells_max)
        key = _files_key(held), shift, wanted.refs.tobytes()
        if (stored := self._selected.get(key)) is None:
            stored = _of_streams(found[0], wanted, shift)
            self._selected.put(
                key, stored, len(stored) + len(wanted.refs) + ENTRY_CELLS
            )
        recent = [_of_streams(cells, wanted, shift) for cells in found[1:]]
        return added([_in_time(cells, wanted) for cells in (stored, *recent)])

    def has_counted(self, held: Held) -> bool:
        """Return whether the cells are in the cache already, and few."""
        sought: list[tuple[_Key, int | None]] = [(_files_key(held), None)]
        for number, head in held.heads:
            if len(head):
                sought.append((("head", held.tenant, number), len(head)))
        cells_count = 0
        for key, rows in sought:
            kept = self._kept.get(key)
            if kept is None or rows not in {None, kept[0]}:
                return False
            cells_count += len(kept[1])
        return cells_count <= CELLS_AT_ONCE_MAX

    def _of_files(self, held: Held) -> Cells:
        """Return the cells of all files together, by ref; the last ones are kept."""
        key = _files_key(held)
        kept = self._kept.get(key)
        if kept is not None:
            return kept[1]
        parts = []
        for local, part in held.files:
            cells = self._of_file(held.tenant, local)
            parts.append(replace(cells, stream=part.refs[cells.stream]))
        cells = _by_stream(added(parts))
        self._kept.drop(self._joined.get(held.tenant))
        self._joined[held.tenant] = key
        self._keep(key, len(cells), cells)
        return cells

    def _of_file(self, tenant: str, local: LocalFile) -> Cells:
        """Return the cells of a tenant's part of a file, by position there."""
        key = ("file", tenant, local.generation)
        kept = self._kept.get(key)
        if kept is not None:
            return kept[1]
        parts = local.file.select(tenant, None, start_ns=FIRST_NS, end_ns=LAST_NS)
        rows = sum(part.rows_max for part in parts)
        cells = added([cells_of(local.file.read(part, Columns())) for part in parts])
        streams = local.file.streams_count(tenant)
        cells = at_most(cells, max(rows // ROWS_PER_CELL, streams))
        self._keep(key, rows, cells)
        return cells

    def _of_head(self, key: _Key, held: HeadRows) -> Cells:
        """Return the cells of a head's first rows, by ref.

        A head only grows at its end, so its cached cells stay valid.
        """
        rows = len(held)
        kept = self._kept.get(key)
        if kept is not None and kept[0] > rows:
            # Another query came later and was faster; its count is too high.
            return added([cells_of(batch) for batch in _behind(held, 0)])
        counted, cells = kept or (0, added([]))
        if counted == rows:
            return cells
        news = [cells_of(batch) for batch in _behind(held, counted)]
        cells = added([cells, *news])
        self._keep(key, rows, cells)
        return cells

    def _keep(self, key: _Key, rows: int, cells: Cells) -> None:
        self._kept.put(key, (rows, cells), len(cells) + ENTRY_CELLS)


def _files_key(held: Held) -> _Key:
    return "files", held.tenant, tuple(local.generation for local, _ in held.files)


def _shift_of(found: Sequence[Cells], wanted: Wanted, cells_max: int) -> int:
    """Return how long slices must be so that the scan has few cells."""
    held = [cells for cells in found if len(cells)]
    if not held:
        return SHIFT_MIN
    first = min(int(cells.slice.min()) << cells.shift for cells in held)
    last = max(int(cells.slice.max()) << cells.shift for cells in held)
    return shift_of(
        max(first, wanted.start_ns),
        min(last, wanted.end_ns),
        slices_max=cells_max // max(len(wanted.streams), 1),
    )


def _of_streams(cells: Cells, wanted: Wanted, shift: int) -> Cells:
    """Return the cells of wanted streams, by position in `wanted`.

    Args:
        cells: by ref, in its order.
        shift: slices are at least so long.
    """
    if len(wanted.refs) <= FEW_STREAMS_MAX:
        rows = _rows_of(wanted.refs, cells)
        cells, local = cells.take(rows), wanted.local_of_ref[cells.stream[rows]]
    else:
        local = wanted.local_of_ref[cells.stream]
        chosen = local >= 0
        if not chosen.all():
            cells, local = cells.take(chosen), local[chosen]
    cells = replace(cells, stream=local.astype(np.uint32))
    return cells.coarser(max(shift, cells.shift))


def _in_time(cells: Cells, wanted: Wanted) -> Cells:
    first = wanted.start_ns >> cells.shift
    last = (wanted.end_ns - 1) >> cells.shift
    inside = (cells.slice >= first) & (cells.slice <= last)
    return cells if inside.all() else cells.take(inside)


def _by_stream(cells: Cells) -> Cells:
    """Return the cells in the order of their streams."""
    stream = cells.stream
    if (stream[1:] >= stream[:-1]).all():
        return cells
    return cells.take(np.argsort(stream, kind="stable"))


def _rows_of(refs: Refs, cells: Cells) -> npt.NDArray[np.intp]:
    """Return where cells of some streams are, in order of the refs."""
    first = np.searchsorted(cells.stream, refs, "left")
    counts = np.searchsorted(cells.stream, refs, "right") - first
    skipped = first - (np.cumsum(counts) - counts)
    rows: npt.NDArray[np.intp] = np.arange(counts.sum()) + np.repeat(skipped, counts)
    return rows


def _behind(held: HeadRows, rows: int) -> list[EntryBatch]:
    """Return the rows behind the first `rows`, in few pieces."""
    found: list[EntryBatch] = []
    group: list[EntryBatch] = []
    for piece in held.behind(rows):
        group.append(piece)
        if sum(map(len, group)) >= BATCH_ROWS_MIN:
            found.append(concat(group))
            group = []
    if group:
        found.append(concat(group))
    return found
