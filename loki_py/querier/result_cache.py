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
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import compress
from typing import Any, NamedTuple
from zlib import crc32

import msgspec
import numpy as np

from loki_py.base.encoding.typed_json import unpacked
from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.clock import Clock, SystemClock
from loki_py.base.runtime.lru import Lru
from loki_py.base.time_units import DAY_S, NS_PER_S
from loki_py.cluster.replicas.partials import decode_partials, encode_partial
from loki_py.errors import CorruptData
from loki_py.logql.exec.grid import Windows, range_grid
from loki_py.logql.exec.label_keys import KeyedLabels, keys_of
from loki_py.logql.exec.range_leaf import RangePartial, joined
from loki_py.logql.exec.range_plan import windows_of
from loki_py.logql.exec.summaries import SampleBlock, SampleSummary, summary_of
from loki_py.logql.plan import LogPlan, Plan
from loki_py.logql.query_spec import QuerySpec
from loki_py.querier.plan.tasks import ScanTask
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import ReadStats
from loki_py.storage.cache.abc import (
    ENTRY_BYTES,
    Cache,
    EmbeddedCache,
    TieredCache,
    cache_key,
    decode_value,
    encode_value,
)
from loki_py.wire.messages import MapResponse, SamplesHeader

RESULTS_BYTES_MAX = 128 << 20
"""The cache size for all tenants; the least recently used results are evicted first.

One half is for the results of packs, the other for all that stay in this process.
"""

RESULT_BYTES_MAX = 1 << 20
"""The size of the largest cached result. For a larger result, reading the fragment
again costs about as much as using the cache."""

RESULT_AGE_S_MAX = DAY_S
"""The maximum age of a cached result; after that, the fragment is read again."""

RESULTS_VERSION = 4
"""Increase this if LogQL's results or the stored format change."""

OBJECT_BYTES, KEY_BYTES = 1_024, 48
"""About how much memory a result takes besides its data, and the key of a series."""

_LENGTH = struct.Struct("<I")


class _Header(msgspec.Struct, array_like=True):
    """The header of a cached result, with the time range that the result covers."""

    start_ns: int
    end_ns: int
    samples: SamplesHeader | None


class _Cached(NamedTuple):
    """A result and the time range that it covers; `partial` is None without a match."""

    start_ns: int
    end_ns: int
    partial: RangePartial | None


class ResultCache:
    """The result cache of a process. Thread-safe.

    Args:
        far: the cache shared by all processes; None if there is only this one.
        clock: for the age of results.

    Attributes:
        objects: the results of local fragments, which other processes cannot use, and
            those of whole queries; see `refreshes`.
    """

    def __init__(
        self,
        far: Cache | None = None,
        *,
        bytes_max: int = RESULTS_BYTES_MAX,
        clock: Clock | None = None,
    ) -> None:
        self._clock = clock or SystemClock()
        half_bytes = CACHES.scaled(bytes_max) // 2
        self.objects = Lru[Any](half_bytes, name="results")
        self._near = EmbeddedCache(half_bytes, name="results", entry_bytes=ENTRY_BYTES)
        self._all: Cache = self._near if far is None else TieredCache(self._near, far)

    @property
    def size_bytes(self) -> int:
        """The size of the results cached in this process."""
        return self._near.size + self.objects.size

    def of_leaf(self, query: QuerySpec, plan: Plan, leaf: int) -> LeafResults | None:
        """Return the cache for one leaf; None if its results are not cached.

        Log queries are not cached. Neither are metric queries with a single evaluation
        point, because they are rarely repeated.
        """
        if query.afresh or query.instant or isinstance(plan, LogPlan):
            return None
        aggregation = plan.ranges[leaf]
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
        name = f"{RESULTS_VERSION} {query.step_ns} {plan.names[leaf]}"
        now_s = self._clock.now_ns() // NS_PER_S
        inside = first, end
        caches = self.objects, self._all
        return LeafResults(*caches, name, now_s, windows, shift, inside)


@dataclass(frozen=True, slots=True)
class LeafResults:
    """The cached results of one leaf for one query; a `plan.planner.LeafCache`.

    Attributes:
        objects, all: the caches for local fragments, and for packs.
        plan: part of the cache key: the step and the leaf, without its time range.
        now_s: when the query started.
        shift: the offset from this query's bucket numbers to the cached bucket numbers;
            0 if samples have timestamps instead of buckets.
        inside: the half-open range of buckets, or timestamps, that the query's range
            aggregation reads.
    """

    objects: Lru[Any]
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
        shared = [key for key, fragment in fragments.items() if not fragment.is_local]
        values = self.all.get_many(shared) if shared else {}
        found: dict[bytes, object] = {}
        for key, fragment in fragments.items():
            cached: _Cached | None = None
            if fragment.is_local:
                cached = self.objects.get(key)
            elif key in values:
                with suppress(
                    CorruptData, msgspec.MsgspecError, struct.error, ValueError
                ):
                    cached = _decoded(decode_value(key, values[key]) or b"")
            if (
                cached
                and cached.start_ns
                <= fragment.min_ns
                <= fragment.max_ns
                < cached.end_ns
            ):
                partial = cached.partial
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
            series, when = merged.block.series, merged.block.when + self.shift
            fields = tuple(map(np.array, merged.block.fields))  # they may be views
            merged = replace(merged, block=SampleBlock(series, when, fields))
        cached = _Cached(self.windows.start_ns, self.windows.end_ns, merged)
        if task.fragment.is_local:
            self.objects.put(task.cache_key, cached, _size_bytes_of(cached))
        elif len(payload := _encoded(cached)) <= RESULT_BYTES_MAX:
            self.all.put_many({task.cache_key: encode_value(task.cache_key, payload)})
        else:
            return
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
            labels = KeyedLabels([*compress(keys_of(labels), is_used)])
        fields = tuple(field[inside] for field in block.fields)
        return replace(
            partial, labels=labels, block=SampleBlock(series, when[inside], fields)
        )


def _size_bytes_of(cached: _Cached) -> int:
    if (partial := cached.partial) is None:
        return OBJECT_BYTES
    block, keys = partial.block, keys_of(partial.labels)
    size_bytes = sum(each.nbytes for each in (block.series, block.when, *block.fields))
    return OBJECT_BYTES + size_bytes + sum(map(len, keys)) + KEY_BYTES * len(keys)


def _encoded(cached: _Cached) -> bytes:
    start_ns, end_ns, partial = cached
    ((samples, columns),) = encode_partial((partial,)) if partial else [(None, ())]
    assert samples is None or isinstance(samples, SamplesHeader)
    head = msgspec.msgpack.encode(_Header(start_ns, end_ns, samples))
    return b"".join((_LENGTH.pack(len(head)), head, *columns))


def _decoded(payload: bytes) -> _Cached:
    """Return a stored result.

    Raises: CorruptData or an error of the decoders if the bytes are invalid.
    """
    (length,) = _LENGTH.unpack_from(payload)
    head, columns = payload[_LENGTH.size :][:length], payload[_LENGTH.size + length :]
    header = unpacked(head, _Header)
    if header.samples is None:
        return _Cached(header.start_ns, header.end_ns, None)
    response = MapResponse([header.samples])
    (partials,) = decode_partials(response, memoryview(columns), ())
    assert isinstance(partials, tuple)
    (partial,) = partials
    return _Cached(header.start_ns, header.end_ns, partial)
