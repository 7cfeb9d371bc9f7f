"""Partial results of metric queries, kept by the unit that they were made from.

Packs and closed blocks never change, so neither does what a leaf of a plan makes of
one. All grids of one step have their points at its multiples; therefore a result counts
for every range of time whose rows of the unit it contains. A panel that is refreshed
reads only what is new.

A missing or damaged result is computed again. Results also expire; otherwise they would
hide for ever that a unit was damaged later.
"""

import struct
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from itertools import compress, groupby
from typing import Any
from zlib import crc32

import msgspec
import numpy as np

from loki_py.config.units import NS_PER_S
from loki_py.errors import CorruptData
from loki_py.logql.ast import LogQuery, MetricExpr
from loki_py.logql.exec.grid import Windows, range_grid
from loki_py.logql.exec.range_leaf import RangePartial, joined
from loki_py.logql.exec.range_plan import ranges_of, windows_of, with_pushed_groupings
from loki_py.logql.exec.summaries import Block, SampleSummary, summary_of
from loki_py.logql.question import Question
from loki_py.model.batch import EntryBatch
from loki_py.model.scan import Columns, ReadStats
from loki_py.model.units import ScanUnit, UnitGroup, WrappedUnit
from loki_py.replicas.partials import decode_partials, encode_partial
from loki_py.runtime.clock import Clock, SystemClock
from loki_py.runtime.lru import IDLE_S_MAX, Lru
from loki_py.storage.cache import (
    Cache,
    EmbeddedCache,
    TieredCache,
    cache_key,
    decode_value,
    encode_value,
)
from loki_py.wire.messages import MapAnswered, SamplesTold

RESULTS_BYTES_MAX = 64 << 20
"""Memory for the results of all tenants; those used longest ago go first."""

PARTIALS_BYTES_MAX = 32 << 20
"""Memory for results that are also kept decoded."""

RESULT_BYTES_MAX = 1 << 20
"""A larger result is not kept: reading the unit again costs about as much."""

UNITS_LOOKED_UP_MAX = 512
"""Results are looked up before a query runs if it has at most this many units."""

READY_BYTES = 500
"""Approximate overhead of a decoded result, and of each of its series."""

RESULT_AGE_S_MAX = 86_400
"""The units of results are read again after at most this time."""

RESULTS_VERSION = 1
"""Increase this if LogQL's results or the stored format change."""

_LENGTH = struct.Struct("<I")


class _Header(msgspec.Struct, array_like=True):
    """Precedes the columns of a stored result, with the time range that it covers."""

    start_ns: int
    end_ns: int
    samples: SamplesTold


class ResultCache:
    """The results that a process keeps. For any thread.

    Args:
        far: keeps results for all processes; None if there is only this one.
        clock: tells how old results are.
    """

    def __init__(
        self,
        far: Cache | None = None,
        *,
        bytes_max: int = RESULTS_BYTES_MAX,
        clock: Clock | None = None,
    ) -> None:
        self._clock = clock or SystemClock()
        self._near = EmbeddedCache(bytes_max)
        self._ready = Lru[_Ready](
            min(bytes_max, PARTIALS_BYTES_MAX), idle_s_max=IDLE_S_MAX
        )
        self._all: Cache = self._near if far is None else TieredCache(self._near, far)

    def of_leaf(
        self, question: Question, expr: LogQuery | MetricExpr, leaf: int
    ) -> "LeafResults | None":
        """Return the results of one leaf; None if there are none to use or to keep.

        Log queries are not cached, nor are single points, which are rarely repeated.
        """
        if question.afresh or question.instant or isinstance(expr, LogQuery):
            return None
        aggregation = ranges_of(with_pushed_groupings(expr))[leaf]
        grid = range_grid(question.start_ns, question.end_ns, question.step_ns)
        windows = windows_of(aggregation, grid)
        if grid.count == 1:
            return None
        if isinstance(summary_of(aggregation, windows), SampleSummary):
            shift, first, end = 0, windows.start_ns, windows.end_ns
        else:
            edges_ns = np.array([windows.start_ns, windows.end_ns - 1])
            first, last = windows.bucket_of(edges_ns).tolist()
            shift, end = windows.first_bucket, last + 1
        plan = f"{RESULTS_VERSION} {question.step_ns} {aggregation!r}"
        now_s = self._clock.now_ns() // NS_PER_S
        inside = first, end
        caches = self._ready, self._near, self._all
        return LeafResults(*caches, plan, now_s, windows, shift, inside)


@dataclass(frozen=True, slots=True)
class _Ready:
    """A decoded result, and the time range that it covers."""

    start_ns: int
    end_ns: int
    partial: RangePartial


@dataclass(frozen=True, slots=True)
class KnownUnits(UnitGroup[ScanUnit]):
    """Neighbouring units with cached results, joined because that is cheaper to add.

    Attributes:
        partial: their joint result, in the buckets of this query.
    """

    partial: RangePartial

    is_local = True

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Never called: `LeafResults.found` always has the result."""
        del columns, stats
        raise AssertionError("the results of these units are known")


@dataclass(frozen=True, slots=True)
class LeafResults:
    """The results of one leaf of a plan, over one grid.

    Attributes:
        ready: results that need not be decoded.
        near: for units whose name other processes do not know.
        plan: the leaf without its range of time, and the steps of the grid.
        now_s: when the query was asked.
        shift: between the buckets of these windows and those that are stored; 0 if
            samples come with their times instead of buckets.
        inside: the first bucket, or time, of the windows, and the one behind the last.
        kept_from_ns: entries before it are expired, even in the middle of a unit.
    """

    ready: Lru[_Ready]
    near: Cache
    all: Cache
    plan: str
    now_s: int
    windows: Windows
    shift: int
    inside: tuple[int, int]
    kept_from_ns: int = 0
    _keys: dict[int, tuple[ScanUnit, bytes]] = field(default_factory=dict)

    def since(self, start_ns: int) -> "LeafResults":
        """Return a copy that treats entries before `start_ns` as expired."""
        is_cut = start_ns > self.windows.start_ns
        return replace(self, kept_from_ns=start_ns) if is_cut else self

    def joined(self, units: Sequence[ScanUnit]) -> Sequence[ScanUnit]:
        """Return the units, neighbours as one if their results are ready.

        Wrapped units are skipped: naming them is too slow for the event loop.
        """
        if len(units) > UNITS_LOOKED_UP_MAX:
            return units
        found: list[ScanUnit] = []
        pairs = zip(units, map(self._ready_of, units), strict=True)
        for is_missing, group in groupby(pairs, lambda pair: pair[1] is None):
            some, partials = zip(*group, strict=True)
            if is_missing:
                found += some
            else:
                found.append(KnownUnits(some, self._placed(joined(partials))))
        return found

    def _ready_of(self, unit: ScanUnit) -> RangePartial | None:
        key = b"" if isinstance(unit, WrappedUnit) else self._key_of(unit)
        ready = self.ready.get(key) if key else None
        if ready and ready.start_ns <= unit.min_ns <= unit.max_ns < ready.end_ns:
            return ready.partial
        return None

    def missing(self, units: Sequence[ScanUnit]) -> list[ScanUnit]:
        """Return the units whose results are not in this process, and wrapped ones."""
        units = [unit for unit in units if not isinstance(unit, KnownUnits)]
        keys = [
            b"" if isinstance(unit, WrappedUnit) else self._key_of(unit)
            for unit in units
        ]
        known = self.near.get_many([key for key in keys if key])
        return [u for u, key in zip(units, keys, strict=True) if key not in known]

    def _key_of(self, unit: ScanUnit) -> bytes:
        """Return what the unit's result is kept by; b"" if its rows may change."""
        known = self._keys.get(id(unit))
        if known is None:
            is_expiring = self.kept_from_ns and unit.min_ns <= self.kept_from_ns
            name = "" if is_expiring else unit.lasting_name
            # Results grow old at different times: few units are read again at once.
            age = (self.now_s + crc32(name.encode())) // RESULT_AGE_S_MAX
            what = f"{age} {self.plan}"
            key = cache_key(object_key=name, what=what) if name else b""
            # The unit is kept as well, so that its id is not reused.
            known = self._keys[id(unit)] = (unit, key)
        return known[1]

    def found(self, unit: ScanUnit, stats: ReadStats) -> Sequence[Any] | None:
        """Return what the leaf makes of a unit's rows; None if it has to be made."""
        if isinstance(unit, KnownUnits):
            stats.results_asked += len(unit.units)
            stats.results_found += len(unit.units)
            return [(unit.partial,)]
        key = self._key_of(unit)
        if not key:
            return None
        stats.results_asked += 1
        value = self._cache_of(unit).get_many([key]).get(key)
        payload = None if value is None else decode_value(key, value)
        if payload is None:
            return None
        try:
            header, partial = _decoded(payload)
        except (CorruptData, msgspec.MsgspecError, struct.error, ValueError):
            return None
        if unit.min_ns < header.start_ns or unit.max_ns >= header.end_ns:
            return None
        stats.results_found += 1
        self._keep_ready(key, _Ready(header.start_ns, header.end_ns, partial))
        return [(self._placed(partial),)]

    def _keep_ready(self, key: bytes, ready: _Ready) -> None:
        block = ready.partial.block
        columns = block.series, block.when, *block.fields
        size = READY_BYTES * (1 + len(ready.partial.labels))
        self.ready.put(key, ready, size + sum(column.nbytes for column in columns))

    def keep(self, unit: ScanUnit, partials: Sequence[Any], stats: ReadStats) -> None:
        """Keep what the leaf made of all of the unit's rows."""
        key = self._key_of(unit)
        parts = [part for each in partials for part in each]
        if not key or not parts or any(part.failure for part in parts):
            return
        whole = joined(parts)
        if sum(column.nbytes for column in whole.block.fields) > RESULT_BYTES_MAX:
            return
        when = whole.block.when + self.shift
        whole = replace(whole, block=replace(whole.block, when=when))
        payload = _encoded(self.windows.start_ns, self.windows.end_ns, whole)
        if len(payload) <= RESULT_BYTES_MAX:
            self._cache_of(unit).put_many({key: encode_value(key, payload)})
            self._keep_ready(
                key, _Ready(self.windows.start_ns, self.windows.end_ns, whole)
            )
            stats.results_stored += 1

    def _cache_of(self, unit: ScanUnit) -> Cache:
        return self.near if unit.is_local else self.all

    def _placed(self, partial: RangePartial) -> RangePartial:
        """Return the samples that these windows cover, by their buckets."""
        block, (first, end) = partial.block, self.inside
        when = block.when - self.shift
        inside = (when >= first) & (when < end)
        if inside.all():
            return replace(partial, block=replace(block, when=when))
        series, labels = block.series[inside], partial.labels
        is_used = np.bincount(series, minlength=len(labels)) > 0
        if not is_used.all():
            series = (is_used.cumsum() - 1)[series]
            labels = list(compress(labels, is_used))
        fields = tuple(field[inside] for field in block.fields)
        return replace(
            partial, labels=labels, block=Block(series, when[inside], fields)
        )


def _encoded(start_ns: int, end_ns: int, partial: RangePartial) -> bytes:
    ((samples, columns),) = encode_partial((partial,))
    assert isinstance(samples, SamplesTold)
    head = msgspec.msgpack.encode(_Header(start_ns, end_ns, samples))
    return b"".join((_LENGTH.pack(len(head)), head, *columns))


def _decoded(payload: bytes) -> tuple[_Header, RangePartial]:
    """Return a stored result.

    Raises: CorruptData or an error of the decoders if the bytes are invalid.
    """
    (length,) = _LENGTH.unpack_from(payload)
    head, columns = payload[_LENGTH.size :][:length], payload[_LENGTH.size + length :]
    header = msgspec.msgpack.decode(head, type=_Header)
    answer = MapAnswered([header.samples])
    (partials,) = decode_partials(answer, memoryview(columns), ())
    assert isinstance(partials, tuple)
    (partial,) = partials
    return header, partial
