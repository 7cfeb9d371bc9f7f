"""Volumes: bytes and entries per stream and time interval, summed as columns.

Bytes are those of lines and of structured metadata. Pure.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.model.batch import EntryBatch, StreamIndex, Timestamps
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.results import Labels
from loki_py.model.rollups import Rollups
from loki_py.querier.limits import QueryLimitExceeded
from loki_py.scan.evaluators import Shortcuts
from loki_py.scan.fragments import Fragment
from loki_py.scan.stream_numbers import StreamNumbers

DENSE_MAX = 1 << 18
"""The maximum number of (stream, interval) pairs whose sums are stored in dense arrays.
With a single interval, the arrays are always dense."""

type _Ints = npt.NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Volumes:
    """Bytes and entries, as columns of equal length.

    Attributes:
        stream: each row's position in `streams`; not every stream has a row.
        bucket: number of the time interval.
    """

    streams: Sequence[LabelSet]
    stream: _Ints
    bucket: _Ints
    size_bytes: _Ints
    entries: _Ints

    @property
    def used(self) -> _Ints:
        """The positions of the streams that have entries."""
        return np.bincount(self.stream).nonzero()[0]


class VolumePartial(NamedTuple):
    """Byte and entry counts per cell; a cell is `stream * intervals + interval`."""

    streams: Sequence[LabelSet]
    cell: _Ints
    size_bytes: _Ints
    entries: _Ints | int

    def folded(self) -> VolumePartial:
        """Return a copy in which the rows of equal cells are summed."""
        cell, at = np.unique(self.cell, return_inverse=True)
        sums = VolumePartial.zeros(self.streams, cell)
        sums.add_at(at, self)
        return sums

    @classmethod
    def zeros(cls, streams: Sequence[LabelSet], cell: _Ints) -> VolumePartial:
        return cls(streams, cell, *np.zeros((2, len(cell)), np.int64))

    def add_at(self, at: _Ints, other: VolumePartial) -> None:
        np.add.at(self.size_bytes, at, other.size_bytes)
        if np.any(other.entries):
            np.add.at(np.asarray(self.entries), at, other.entries)


class VolumeCounter:
    """The evaluator of a scan for volumes.

    Args:
        edges_ns: start of each time interval, ascending.
        with_metadata: whether the bytes of structured metadata count.
    """

    by_line = False
    rollup_metadata: frozenset[str] = frozenset()

    def __init__(self, edges_ns: Timestamps, *, with_metadata: bool = True) -> None:
        self.held_bytes = 0
        self._edges_ns, self._with_metadata = edges_ns, with_metadata
        self._dense: dict[int, VolumePartial] = {}  # keyed by id(streams)
        self._sparse: list[VolumePartial] = []

    @property
    def shortcuts(self) -> Shortcuts[VolumePartial]:
        return Shortcuts(from_runs=self.map_runs, from_rollups=self)

    def map(self, batch: EntryBatch) -> VolumePartial:
        """Return the volumes of a batch; line bytes count if lines were read."""
        sizes = batch.metadata_bytes() * self._with_metadata
        if batch.line is not None:
            sizes += batch.line_bytes()
        return self._part(batch.streams, batch.stream, batch.timestamp_ns, sizes, 1)

    def are_in_one_bucket(self, min_ns: _Ints, max_ns: _Ints) -> npt.NDArray[np.bool_]:
        """Return which time ranges fall within a single interval."""
        if len(self._edges_ns) == 1:
            return np.ones(len(min_ns), np.bool_)
        return np.equal(self._bucket_of(min_ns), self._bucket_of(max_ns))

    def map_rollups(
        self, streams: Sequence[LabelSet], rollups: Rollups
    ) -> VolumePartial:
        """Return the volumes of the entries that the rollups count."""
        sizes = rollups.line_bytes + rollups.metadata_bytes * self._with_metadata
        return self._part(
            streams, rollups.stream, rollups.min_ns, sizes, rollups.entries
        )

    def add(self, partial: VolumePartial) -> None:
        streams = partial.streams
        if not self._is_dense(streams):
            self._sparse.append(partial)
            self.held_bytes += self.bytes_of(partial)
            return
        if id(streams) not in self._dense:
            cells = np.arange(len(streams) * len(self._edges_ns))
            self._dense[id(streams)] = VolumePartial.zeros(streams, cells)
        self._dense[id(streams)].add_at(partial.cell, partial)

    def bytes_of(self, partial: VolumePartial) -> int:
        return 3 * partial.cell.nbytes

    def map_runs(self, fragment: Fragment) -> VolumePartial | None:
        """Return a fragment's line bytes without reading lines; None if not known."""
        sizes, runs = fragment.run_bytes, fragment.runs
        if sizes is None or not self.are_in_one_bucket(runs.min_ns, runs.max_ns).all():
            return None
        return self._part(fragment.streams, runs.stream, runs.min_ns, sizes, 0)

    def volumes(self) -> Volumes:
        """Sum all partial results into one row per stream and interval."""
        parts = self._sparse.copy()
        for streams, _, sizes, entries in self._dense.values():
            used = np.flatnonzero(entries)
            parts.append(
                VolumePartial(streams, used, sizes[used], np.take(entries, used))
            )
        spans = len(self._edges_ns)
        whole = parts[0] if len(parts) == 1 else _joined(parts, spans).folded()
        stream, bucket = np.divmod(whole.cell, spans)
        entries = np.asarray(whole.entries)
        return Volumes(whole.streams, stream, bucket, whole.size_bytes, entries)

    def _is_dense(self, streams: Sequence[LabelSet]) -> bool:
        spans = len(self._edges_ns)
        return spans == 1 or len(streams) * spans <= DENSE_MAX

    def _part(
        self,
        streams: Sequence[LabelSet],
        stream: StreamIndex,
        timestamp_ns: Timestamps,
        sizes: _Ints,
        entries: _Ints | int,
    ) -> VolumePartial:
        cell = stream.astype(np.int64)
        if len(self._edges_ns) > 1:
            cell = cell * len(self._edges_ns) + self._bucket_of(timestamp_ns)
        part = VolumePartial(streams, cell, sizes, entries)
        return part if self._is_dense(streams) else part.folded()

    def _bucket_of(self, timestamp_ns: Timestamps) -> _Ints:
        return self._edges_ns[1:].searchsorted(timestamp_ns, "right")


def _joined(parts: Sequence[VolumePartial], spans: int) -> VolumePartial:
    """Concatenate partial results, giving equal streams the same stream number."""
    if not parts:
        return VolumePartial.zeros((), np.zeros(0, np.int64))
    streams, cells = parts[0].streams, [part.cell for part in parts]
    if any(part.streams is not streams for part in parts):
        numbers = StreamNumbers((part.streams, part.cell // spans) for part in parts)
        cells = [
            numbers.of(part.streams, part.cell // spans) * spans + part.cell % spans
            for part in parts
        ]
        streams = numbers.streams()
    sizes = np.concatenate([part.size_bytes for part in parts])
    entries = np.concatenate([part.entries for part in parts])
    return VolumePartial(streams, np.concatenate(cells), sizes, entries)


@dataclass(frozen=True, slots=True)
class VolumeGrouping:
    """How streams are grouped into the series of a response.

    Attributes:
        names: the labels of a series; None for all labels of a stream.
        by_label: whether there is one series per label name.
    """

    names: frozenset[str] | None
    by_label: bool


def grouping_of(
    matchers: Sequence[Matcher], targets: Sequence[str], *, by_label: bool
) -> tuple[VolumeGrouping, tuple[Matcher, ...]]:
    """Return how a request groups streams, and the matchers for them.

    Streams that lack a target label do not match.
    """
    if targets:
        named = {matcher.name for matcher in matchers}
        added = tuple(
            Matcher(name, MatchType.REGEXP, ".+")
            for name in dict.fromkeys(targets)
            if name not in named
        )
        return VolumeGrouping(frozenset(targets), by_label), (*matchers, *added)
    if by_label or not matchers:
        return VolumeGrouping(None, by_label), tuple(matchers)
    names = frozenset(matcher.name for matcher in matchers)
    return VolumeGrouping(names, by_label), tuple(matchers)


@dataclass(frozen=True, slots=True)
class SeriesVolumes:
    """The bytes of each series, the largest series first.

    Attributes:
        size_bytes: int64[series, intervals].
    """

    labels: Sequence[tuple[tuple[str, str], ...]]
    size_bytes: npt.NDArray[np.int64]


def series_volumes(
    volumes: Volumes, grouping: VolumeGrouping, *, spans: int, series_max: int
) -> SeriesVolumes:
    """Return each series' volume, largest first; ties are sorted by labels.

    Raises: QueryLimitExceeded if there are more than `series_max`; 0 means no limit.
    """
    names: list[Labels] = []
    sums = [np.zeros((0, spans), np.int64)]
    for labels_of, rows, code in _series_of(volumes, grouping):
        is_used = np.bincount(code) > 0
        count = np.count_nonzero(is_used)
        if 0 < series_max < len(names) + count:
            raise QueryLimitExceeded(
                "the query hit the max number of series limit "
                f"(limit: {series_max} series)"
            )
        names += labels_of(is_used.nonzero()[0])
        cell = (is_used.cumsum() - 1).take(code) * spans + volumes.bucket[rows]
        sums.append(np.zeros((count, spans), np.int64))
        np.add.at(sums[-1].ravel(), cell, volumes.size_bytes[rows])
    sizes = np.concatenate(sums)
    total = sizes.sum(axis=1)
    order = sorted(range(len(names)), key=lambda i: (-total[i], names[i]))
    return SeriesVolumes([names[i] for i in order], sizes[order])


def _series_of(
    volumes: Volumes, grouping: VolumeGrouping
) -> Iterator[tuple[Callable[[_Ints], Sequence[Labels]], _Ints | slice, _Ints]]:
    """Yield batches of series as (labels of series, rows, series index of each row).

    The rows are the rows of `volumes` that count towards the series in the batch. The
    labels are a function, because there may be far more series than the limit allows.
    """
    table, stream = StreamTable(volumes.streams), volumes.stream
    names = tuple(sorted(table.names() if grouping.names is None else grouping.names))
    if not grouping.by_label:
        code = table.codes(names)[0].take(stream)
        yield partial(table.labels_of_codes, names), slice(None), code
        return
    for name in names:
        checkpoint()
        if (has := table.has(name)) is not None:
            rows = has.take(stream).nonzero()[0]
            yield partial(_named, name), rows, np.zeros_like(rows)


def _named(name: str, series: _Ints) -> Sequence[Labels]:
    return [((name, ""),)] * len(series)


def edges_of(*, start_ns: int, end_ns: int, step_ns: int) -> Timestamps:
    """Return the start of each interval: `start_ns`, then multiples of the step."""
    first = start_ns - start_ns % step_ns + step_ns
    return np.array([start_ns, *range(first, end_ns, step_ns)], np.int64)
