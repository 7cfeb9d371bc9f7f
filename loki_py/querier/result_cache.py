"""Partial results of metric queries, cached by the fragment that they came from.

Packs, blocks and the closed sections of heads never change, so a leaf's partial result
for such a fragment never changes either. Evaluation points are always multiples of the
step, so a cached result serves any query, provided that it covers the fragment's rows
in the query's time range. A refreshed dashboard panel reads only new data.

A missing or damaged result is computed again. Results also expire; otherwise later
damage to a fragment would never be noticed.
"""

import struct
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import compress
from typing import Any
from zlib import crc32

import msgspec
import numpy as np

from loki_py.base.encoding.typed_json import unpacked
from loki_py.base.runtime.clock import Clock, SystemClock
from loki_py.cluster.replicas.partials import decode_partials, encode_partial
from loki_py.config.units import NS_PER_S
from loki_py.errors import CorruptData
from loki_py.logql.ast import LogQuery, MetricExpr
from loki_py.logql.exec.grid import Windows, range_grid
from loki_py.logql.exec.range_leaf import RangePartial, joined
from loki_py.logql.exec.range_plan import ranges_of, windows_of, with_pushed_groupings
from loki_py.logql.exec.summaries import SampleBlock, SampleSummary, summary_of
from loki_py.logql.query_spec import QuerySpec
from loki_py.querier.plan.tasks import ScanTask
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import ReadStats
from loki_py.storage.cache import (
    Cache,
    EmbeddedCache,
    TieredCache,
    cache_key,
    decode_value,
    encode_value,
)
from loki_py.wire.messages import MapResponse, SamplesHeader

RESULTS_BYTES_MAX = 64 << 20
"""The cache size for all tenants; the least recently used results are evicted first."""

RESULT_BYTES_MAX = 1 << 20
"""The size of the largest cached result. For a larger result, reading the fragment
again costs about as much as using the cache."""

RESULT_AGE_S_MAX = 86_400
"""The maximum age of a cached result; after that, the fragment is read again."""

RESULTS_VERSION = 3
"""Increase this if LogQL's results or the stored format change."""

_LENGTH = struct.Struct("<I")


class _Header(msgspec.Struct, array_like=True):
    """The header of a cached result, with the time range that the result covers."""

    start_ns: int
    end_ns: int
    samples: SamplesHeader | None


class ResultCache:
    """The result cache of a process. Thread-safe.

    Args:
        far: the cache shared by all processes; None if there is only this one.
        clock: for the age of results.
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
        self._all: Cache = self._near if far is None else TieredCache(self._near, far)

    @property
    def size_bytes(self) -> int:
        """The size of the results cached in this process."""
        return self._near.size

    def of_leaf(
        self, query: QuerySpec, expr: LogQuery | MetricExpr, leaf: int
    ) -> "LeafResults | None":
        """Return the cache for one leaf; None if its results are not cached.

        Log queries are not cached. Neither are metric queries with a single evaluation
        point, because they are rarely repeated.
        """
        if query.afresh or query.instant or isinstance(expr, LogQuery):
            return None
        aggregation = ranges_of(with_pushed_groupings(expr))[leaf]
        grid = range_grid(query.start_ns, query.end_ns, query.step_ns)
        windows = windows_of(aggregation, grid)
        if grid.count == 1:
            return None
        if isinstance(summary_of(aggregation, windows), SampleSummary):
            shift, first, end = 0, windows.start_ns, windows.end_ns
        else:
            edges_ns = np.array([windows.start_ns, windows.end_ns - 1])
            first, last = windows.bucket_of(edges_ns).tolist()
            shift, end = windows.first_bucket, last + 1
        plan = f"{RESULTS_VERSION} {query.step_ns} {aggregation!r}"
        now_s = self._clock.now_ns() // NS_PER_S
        inside = first, end
        caches = self._near, self._all
        return LeafResults(*caches, plan, now_s, windows, shift, inside)


@dataclass(frozen=True, slots=True)
class LeafResults:
    """The cached results of one leaf for one query; a `plan.planner.LeafCache`.

    Attributes:
        near: the in-process cache. Local fragments use only this cache, because other
            processes do not share their keys.
        plan: part of the cache key: the step and the leaf, without its time range.
        now_s: when the query started.
        shift: the offset from this query's bucket numbers to the cached bucket numbers;
            0 if samples have timestamps instead of buckets.
        inside: the half-open range of buckets, or timestamps, that the query's range
            aggregation reads.
    """

    near: Cache
    all: Cache
    plan: str
    now_s: int
    windows: Windows
    shift: int
    inside: tuple[int, int]

    def key_of(self, fragment_key: str) -> bytes:
        # The key changes every RESULT_AGE_S_MAX, which expires the result. The checksum
        # staggers these changes, so that few fragments are read again at once.
        age = (self.now_s + crc32(fragment_key.encode())) // RESULT_AGE_S_MAX
        return cache_key(object_key=fragment_key, what=f"{age} {self.plan}")

    def find(
        self, fragments: dict[bytes, Fragment], stats: ReadStats
    ) -> dict[bytes, object]:
        local = [key for key, fragment in fragments.items() if fragment.is_local]
        shared = [key for key, fragment in fragments.items() if not fragment.is_local]
        values = {
            **self.near.get_many(local),
            **(self.all.get_many(shared) if shared else {}),
        }
        found: dict[bytes, object] = {}
        for key, value in values.items():
            try:
                header, partial = _decoded(decode_value(key, value) or b"")
            except (CorruptData, msgspec.MsgspecError, struct.error, ValueError):
                continue
            fragment = fragments[key]
            if header.start_ns <= fragment.min_ns and fragment.max_ns < header.end_ns:
                found[key] = () if partial is None else (self._rebased(partial),)
        stats.results_asked += len(fragments)
        stats.results_found += len(found)
        return found

    def store(self, task: ScanTask, partials: Sequence[Any], stats: ReadStats) -> None:
        parts = [part for each in partials for part in each]
        if any(part.failure for part in parts):
            return
        merged = None  # no line matched, which is worth caching too
        if parts:
            merged = joined(parts)
            if sum(column.nbytes for column in merged.block.fields) > RESULT_BYTES_MAX:
                return
            when = merged.block.when + self.shift
            merged = replace(merged, block=replace(merged.block, when=when))
        payload = _encoded(self.windows.start_ns, self.windows.end_ns, merged)
        if len(payload) <= RESULT_BYTES_MAX:
            cache = self.near if task.fragment.is_local else self.all
            cache.put_many({task.cache_key: encode_value(task.cache_key, payload)})
            stats.results_stored += 1

    def _rebased(self, partial: RangePartial) -> RangePartial:
        """Return the samples within this query's windows, with its bucket numbers."""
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
            partial, labels=labels, block=SampleBlock(series, when[inside], fields)
        )


def _encoded(start_ns: int, end_ns: int, partial: RangePartial | None) -> bytes:
    ((samples, columns),) = encode_partial((partial,)) if partial else [(None, ())]
    assert samples is None or isinstance(samples, SamplesHeader)
    head = msgspec.msgpack.encode(_Header(start_ns, end_ns, samples))
    return b"".join((_LENGTH.pack(len(head)), head, *columns))


def _decoded(payload: bytes) -> tuple[_Header, RangePartial | None]:
    """Return a stored result.

    Raises: CorruptData or an error of the decoders if the bytes are invalid.
    """
    (length,) = _LENGTH.unpack_from(payload)
    head, columns = payload[_LENGTH.size :][:length], payload[_LENGTH.size + length :]
    header = unpacked(head, _Header)
    if header.samples is None:
        return header, None
    response = MapResponse([header.samples])
    (partials,) = decode_partials(response, memoryview(columns), ())
    assert isinstance(partials, tuple)
    (partial,) = partials
    return header, partial
