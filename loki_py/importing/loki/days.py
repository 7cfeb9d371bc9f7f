"""Turn the chunks of a tenant's day into batches, deduplicating replicas.

Owns a few threads while it is iterated. Blocking.
"""

from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace

import numpy as np

from loki_py.base.time_units import NS_PER_MS
from loki_py.chunks.sorting import sort_and_deduplicate
from loki_py.importing.loki.bucket import ChunkReader, keys_of
from loki_py.importing.loki.catalog import DayChunks
from loki_py.importing.loki.chunks import batch_of_chunk
from loki_py.importing.loki.index import ChunkRef
from loki_py.importing.notes import Notes
from loki_py.importing.options import Unreadable
from loki_py.model.batch import EntryBatch, concat

DOWNLOADS_MAX = 8

BATCH_BYTES = 4 << 20
BATCH_CHUNKS_MAX = 1_000
"""A batch ends when it reaches BATCH_BYTES or BATCH_CHUNKS_MAX."""

_DERIVED_STREAM_LABELS = "__aggregated_metric__", "__pattern__"
"""Labels that mark the streams that Loki derives from other streams."""


def batches_of_day(
    reader: ChunkReader, day: DayChunks, notes: Notes
) -> Iterator[EntryBatch]:
    """Yield the day's entries; a chunk that cannot be read is noted and left out.

    Chunks are sorted by stream and start time. So when a batch is full, only entries in
    the next chunk's stream, at or after that chunk's start, can still have duplicates.
    These entries are deferred to the next batch.

    Raises: OSError.
    """
    gathered: list[EntryBatch] = []
    size_bytes = 0
    for ref, batch in _chunks_of(reader, day, notes):
        if size_bytes >= BATCH_BYTES or len(gathered) >= BATCH_CHUNKS_MAX:
            merged = _merged(gathered)
            is_next = np.array([each == batch.streams[0] for each in merged.streams])
            waits = merged.timestamp_ns >= ref.from_ms * NS_PER_MS
            waits &= is_next[merged.stream]
            if not waits.all():
                yield merged.filter(~waits)
            deferred = merged.filter(waits)
            deferred = replace(
                deferred, streams=batch.streams, stream=deferred.stream * 0
            )
            gathered, size_bytes = [deferred], 0
        gathered.append(batch)
        size_bytes += batch.held_bytes
    if gathered:
        yield _merged(gathered)


def _merged(batches: list[EntryBatch]) -> EntryBatch:
    """Merge single-stream batches into one, without duplicates."""
    places = dict.fromkeys(batch.streams[0] for batch in batches)
    streams = list(places)
    place_of = {labels: np.uint32(at) for at, labels in enumerate(streams)}
    placed = [
        replace(each, streams=streams, stream=each.stream + place_of[each.streams[0]])
        for each in batches
    ]
    ranks = np.arange(len(streams), dtype=np.uint32)
    return sort_and_deduplicate(concat(placed), ranks=ranks)[0]


def _chunks_of(
    reader: ChunkReader, day: DayChunks, notes: Notes
) -> Iterator[tuple[ChunkRef, EntryBatch]]:
    """Yield each chunk's entries of the day, if it has any."""
    for ref, download in _downloads_of(reader, day):
        notes.read_bytes += ref.size_bytes
        try:
            batch = batch_of_chunk(download.result())
        except Unreadable as error:
            notes.fail(f"chunk {keys_of(day.tenant, ref)[0]}: {error}")
            continue
        times = batch.timestamp_ns
        batch = batch.filter((day.start_ns <= times) & (times < day.end_ns))
        if len(batch) and not any(map(batch.streams[0].get, _DERIVED_STREAM_LABELS)):
            yield ref, batch


def _downloads_of(
    reader: ChunkReader, day: DayChunks
) -> Iterator[tuple[ChunkRef, Future[bytes]]]:
    started: deque[tuple[ChunkRef, Future[bytes]]] = deque()
    with ThreadPoolExecutor(DOWNLOADS_MAX, thread_name_prefix="download") as pool:
        for ref in day.refs():
            started.append((ref, pool.submit(reader.read, day.tenant, ref)))
            if len(started) > DOWNLOADS_MAX:
                yield started.popleft()
        yield from started
