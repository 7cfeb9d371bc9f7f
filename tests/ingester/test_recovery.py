"""WAL replay: where generations end, and which WAL segments each generation covers."""

import numpy as np
import pyarrow as pa

from loki_py.ingester.head.generation import Generation, IngesterState
from loki_py.ingester.recovery import UNCUT_HEADS_MAX, Replay
from loki_py.ingester.wal.old_records import (
    EntriesRecord,
    SeriesRecord,
)
from loki_py.model.segment_refs import SegmentRef

LINE_BYTES = 10_000
HEAD_BYTES_MAX = 2 * LINE_BYTES
SERIES = SeriesRecord("t", np.zeros(1, np.uint32), ['{app="a"}'])


def segment(number, entries_count, *, is_intact=True):
    """Yield the records that replaying a segment produces."""
    yield SERIES
    for second in range(entries_count):
        line = pa.array(["x" * LINE_BYTES], pa.large_string())
        refs, times = np.zeros(1, np.uint32), np.array([second], np.int64)
        yield EntriesRecord("t", refs, times, line, {}, None)
    yield SegmentRef(number, 0, 0, None if is_intact else 1)


def generations_of(*segments):
    """Return (entries, whole segments, partial segments) for each generation."""
    sealed = []

    def full(generation):
        sealed.append(generation)
        return Generation(generation.number + 1)

    replayed = Replay(IngesterState(), HEAD_BYTES_MAX, full, now_ns=1)
    rest = replayed.run(record for each in segments for record in each)
    return [
        (
            each.bytes // LINE_BYTES,
            [ref.number for ref in each.segments],
            [ref.number for ref in each.partial_segments],
        )
        for each in (*sealed, rest)
    ]


def test_full_generation_is_sealed_at_the_end_of_the_current_segment():
    """The block file then covers the whole segment, which is never replayed again."""
    assert generations_of(segment(4, 2), segment(5, 3), segment(6, 1)) == [
        (2, [4], []),
        (3, [5], []),
        (1, [6], []),
    ]


def test_small_segments_share_a_generation():
    assert generations_of(segment(1, 1), segment(2, 1), segment(3, 1)) == [
        (2, [1, 2], []),
        (1, [3], []),
    ]


def test_segment_much_larger_than_the_head_limit_spans_several_generations():
    """No block file covers the segment, so after a crash it is replayed in full."""
    each = UNCUT_HEADS_MAX * 2

    assert generations_of(segment(1, 2 * each + 1)) == [
        (each, [], []),
        (each, [], []),
        (1, [], [1]),
    ]


def test_damaged_segment_counts_as_only_partly_covered():
    assert generations_of(segment(1, 1, is_intact=False)) == [(1, [], [1])]
