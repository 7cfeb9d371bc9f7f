"""Compute and cache the range digests of heads and block files.

Queries use range digests to compare replicas (`scan/range_digests.py`). Digests are
computed on first use: once for a file, and for a head whenever it has new entries.

Blocking, for several pool threads at once. The cache is bounded.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.lru import Lru
from loki_py.errors import CorruptData
from loki_py.ingester.blocks.store import LocalFile, TenantPart
from loki_py.ingester.head.fragments import FIRST_NS, LAST_NS, SelectedStreams
from loki_py.ingester.head.rows import HeadRows
from loki_py.ingester.head.stream_table import Refs
from loki_py.model.batch import EntryBatch, concat
from loki_py.scan.range_digests import (
    ARRIVALS_MAX,
    NO_DIGESTS,
    SHIFT_MIN,
    RangeDigests,
    added,
    at_most,
    entry_digests_of,
    joined,
    range_digests_of,
    shift_of,
    summed,
)
from loki_py.scan.spec import Columns

CACHED_DIGESTS_MAX = 2_000_000
"""The maximum number of cached digests of files, and of heads."""

DIGEST_BYTES = 28

SELECTED_DIGESTS_MAX = 200_000
"""The maximum number of digests that are cached for particular sets of streams.

Dashboards and paged queries select the same streams repeatedly.
"""

TENANTS_MAX = 10_000
"""For this many tenants, new combined digests of files replace the earlier ones."""

ENTRY_DIGESTS = 40
"""The overhead of each cached head or file, counted as this many digests."""

ROWS_PER_DIGEST = 16
"""The minimum average number of entries per digest of a block file.

Time slices are lengthened to reach it.
"""

BATCH_ROWS_MIN = 4_096
"""A head's batches are joined up to this many rows before digests are computed."""

INLINE_DIGESTS_MAX = 100_000
"""Up to this many digests are searched on the event loop: a thread costs more."""

INLINE_ROWS_MAX = 2_000
"""Up to this many new entries of a head are hashed on the event loop."""

HEAD_STATES_MAX = 4
"""Digests are cached for this many sizes of a head: concurrent queries have different
snapshots, and need their digests in any order."""

HEAD_IDLE_S_MAX = 300
"""How long the unused digests of a head are kept; most such heads have been cut."""

LATEST_ROWS_MAX = 2_048
"""A selection's arrivals are taken from this many of the latest rows of a head."""

FEW_STREAMS_MAX = 64
"""Up to this many streams are looked up one by one; for more, all digests are read."""

_Key = tuple[str, str, int | tuple[int, ...]]


class _HeadDigests(NamedTuple):
    """The digests of a head's first rows, and one for each of the latest of them."""

    summed: RangeDigests = NO_DIGESTS
    latest: RangeDigests = NO_DIGESTS


_States = dict[int, _HeadDigests]
"""By the number of rows; only the largest state keeps its latest rows."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A snapshot of the heads and block files of a selection.

    Attributes:
        heads: generation and rows of each head.
        files: block files, each with the tenant's part.
    """

    tenant: str
    wanted: SelectedStreams
    heads: Sequence[tuple[int, HeadRows]]
    files: Sequence[tuple[LocalFile, TenantPart]]


class DigestCache:
    """The digests of one ingester."""

    def __init__(self) -> None:
        self._cached = Lru[RangeDigests](
            CACHES.scaled(CACHED_DIGESTS_MAX), name="digests", unit_bytes=DIGEST_BYTES
        )
        self._heads = Lru[_States](
            CACHES.scaled(CACHED_DIGESTS_MAX),
            name="digests",
            unit_bytes=DIGEST_BYTES,
            idle_s_max=HEAD_IDLE_S_MAX,
        )
        self._selected = Lru[RangeDigests](
            CACHES.scaled(SELECTED_DIGESTS_MAX), name="digests", unit_bytes=DIGEST_BYTES
        )
        self._joined = Lru[_Key](TENANTS_MAX)

    def range_digests_of(
        self, snapshot: Snapshot, count_max: int
    ) -> RangeDigests | None:
        """Return a snapshot's digests; `stream` holds positions in `snapshot.wanted`.

        Time slices that only partly overlap the scan's range are included in full.
        Slices are made longer until there are at most `count_max` digests, if possible.
        Returns None if a block is damaged; the query reports that when it reads the
        block.
        """
        try:
            found = [self._of_files(snapshot)]
        except CorruptData:
            return None
        for number, head in snapshot.heads:
            found.append(self._of_head((snapshot.tenant, number), head).summed)
        wanted = snapshot.wanted
        # One length for all, so that it does not matter which rows are in files yet.
        shift = max(_shift_of(found, wanted, count_max), found[0].shift)
        key = _files_key(snapshot), shift, wanted.refs.tobytes()
        if (stored := self._selected.get(key)) is None:
            stored = _of_streams(found[0], wanted, shift)
            self._selected.put(
                key, stored, len(stored) + len(wanted.refs) + ENTRY_DIGESTS
            )
        recent = [_of_streams(digests, wanted, shift) for digests in found[1:]]
        return added([_in_time(digests, wanted) for digests in (stored, *recent)])

    def arrivals_of(self, snapshot: Snapshot) -> RangeDigests:
        """Return `Selection.arrivals`, as far as they are cached; never hashes."""
        wanted, parts = snapshot.wanted, [NO_DIGESTS]
        for number, head in snapshot.heads:
            states = self._heads.get((snapshot.tenant, number)) or {}
            parts.append(states.get(len(head), _HeadDigests()).latest)
        rows = joined(parts)
        local = wanted.local_of_ref.take(rows.stream)
        rows = replace(rows, stream=local.astype(np.uint32)).take(local >= 0)
        return _in_time(rows, wanted).last(ARRIVALS_MAX)

    def has_cached(self, snapshot: Snapshot) -> bool:
        """Return whether the digests are cheap enough for the event loop."""
        if (of_files := self._cached.get(_files_key(snapshot))) is None:
            return False
        digests_count, new_rows = len(of_files), 0
        for number, head in snapshot.heads:
            states = self._heads.get((snapshot.tenant, number))
            counted, digests = _latest_up_to(len(head), states or {})
            digests_count += len(digests.summed)
            new_rows += len(head) - counted
        return digests_count <= INLINE_DIGESTS_MAX and new_rows <= INLINE_ROWS_MAX

    def _of_files(self, snapshot: Snapshot) -> RangeDigests:
        """Return the combined digests of all files; their `stream` column holds refs.

        Only the latest result is cached for each tenant.
        """
        key = _files_key(snapshot)
        if (cached := self._cached.get(key)) is not None:
            return cached
        parts = []
        for local, part in snapshot.files:
            digests = self._of_file(snapshot.tenant, local)
            parts.append(replace(digests, stream=part.refs[digests.stream]))
        digests = _by_stream(added(parts))
        self._cached.drop(self._joined.get(snapshot.tenant))
        self._joined.put(snapshot.tenant, key)
        self._cached.put(key, digests, _size_of(digests))
        return digests

    def _of_file(self, tenant: str, local: LocalFile) -> RangeDigests:
        """Return a tenant's digests of one file, with the file's stream numbers."""
        key = ("file", tenant, local.generation)
        if (cached := self._cached.get(key)) is not None:
            return cached
        parts = local.file.select(tenant, None, start_ns=FIRST_NS, end_ns=LAST_NS)
        rows = sum(part.rows_max for part in parts)
        digests = added(
            [range_digests_of(local.file.read(part, Columns())) for part in parts]
        )
        streams = local.file.streams_count(tenant)
        digests = at_most(digests, max(rows // ROWS_PER_DIGEST, streams))
        self._cached.put(key, digests, _size_of(digests))
        return digests

    def _of_head(self, key: tuple[str, int], head: HeadRows) -> _HeadDigests:
        """Return the digests of a head snapshot; their `stream` column holds refs.

        A head only grows at its end, so its cached digests stay valid.
        """
        rows, states = len(head), self._heads.get(key) or {}
        counted, found = _latest_up_to(rows, states)
        if counted == rows:
            return found
        parts, latest = [found.summed], found.latest
        for new in map(entry_digests_of, _after(head, counted)):
            parts.append(summed(new))
            latest = joined([latest, new]).last(LATEST_ROWS_MAX)
        found = _HeadDigests(added(parts), latest)
        count = HEAD_STATES_MAX if len(found.summed) <= INLINE_DIGESTS_MAX else 1
        *earlier, last = sorted((states | {rows: found}).items())[-count:]
        states = dict([*((n, _HeadDigests(each.summed)) for n, each in earlier), last])
        size = sum(_size_of(each.summed) + len(each.latest) for each in states.values())
        self._heads.put(key, states, size)
        return found


def _size_of(digests: RangeDigests) -> int:
    return len(digests) + ENTRY_DIGESTS


def _latest_up_to(rows: int, states: _States) -> tuple[int, _HeadDigests]:
    counted = max((each for each in states if each <= rows), default=0)
    return counted, states.get(counted, _HeadDigests())


def _files_key(snapshot: Snapshot) -> _Key:
    return (
        "files",
        snapshot.tenant,
        tuple(local.generation for local, _ in snapshot.files),
    )


def _shift_of(
    found: Sequence[RangeDigests], wanted: SelectedStreams, count_max: int
) -> int:
    """Return log2 of the time slice length that yields about `count_max` digests."""
    non_empty = [digests for digests in found if len(digests)]
    if not non_empty:
        return SHIFT_MIN
    first = min(int(digests.slice.min()) << digests.shift for digests in non_empty)
    last = max(int(digests.slice.max()) << digests.shift for digests in non_empty)
    return shift_of(
        max(first, wanted.start_ns),
        min(last, wanted.end_ns),
        slices_max=count_max // max(len(wanted.streams), 1),
    )


def _of_streams(
    digests: RangeDigests, wanted: SelectedStreams, shift: int
) -> RangeDigests:
    """Return the digests of the selected streams, renumbered as in `wanted`.

    Args:
        digests: sorted by their `stream` column, which holds refs.
        shift: the resulting time slices are at least 2^shift ns long.
    """
    if len(wanted.refs) <= FEW_STREAMS_MAX:
        rows = _rows_of(wanted.refs, digests)
        digests, local = digests.take(rows), wanted.local_of_ref[digests.stream[rows]]
    else:
        local = wanted.local_of_ref[digests.stream]
        chosen = local >= 0
        if not chosen.all():
            digests, local = digests.take(chosen), local[chosen]
    digests = replace(digests, stream=local.astype(np.uint32))
    return digests.coarser(max(shift, digests.shift))


def _in_time(digests: RangeDigests, wanted: SelectedStreams) -> RangeDigests:
    first = wanted.start_ns >> digests.shift
    last = (wanted.end_ns - 1) >> digests.shift
    inside = (digests.slice >= first) & (digests.slice <= last)
    return digests if inside.all() else digests.take(inside)


def _by_stream(digests: RangeDigests) -> RangeDigests:
    """Return the digests in the order of their streams."""
    stream = digests.stream
    if (stream[1:] >= stream[:-1]).all():
        return digests
    return digests.take(np.argsort(stream, kind="stable"))


def _rows_of(refs: Refs, digests: RangeDigests) -> npt.NDArray[np.intp]:
    """Return the row positions of these streams' digests, in the order of `refs`."""
    first = np.searchsorted(digests.stream, refs, "left")
    counts = np.searchsorted(digests.stream, refs, "right") - first
    skipped = first - (np.cumsum(counts) - counts)
    rows: npt.NDArray[np.intp] = np.arange(counts.sum()) + np.repeat(skipped, counts)
    return rows


def _after(head: HeadRows, rows: int) -> list[EntryBatch]:
    """Skip a head's first `rows` rows; return the rest, joined into larger batches."""
    found: list[EntryBatch] = []
    group: list[EntryBatch] = []
    for batch in head.after(rows):
        group.append(batch)
        if sum(map(len, group)) >= BATCH_ROWS_MIN:
            found.append(concat(group))
            group = []
    if group:
        found.append(concat(group))
    return found
