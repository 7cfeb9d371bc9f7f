"""A head merges short pushed batches, and keeps long batches as they are."""

import numpy as np
import pyarrow as pa

from loki_py.ingester.head.head import (
    LONG_BYTES,
    SECTION_BYTES,
    STAGED_MAX,
    UNMERGED_MAX,
    Head,
    size_of,
)
from loki_py.ingester.head.stream_slots import StreamSlots
from loki_py.ingester.head.stream_table import TenantStreams
from loki_py.model.arrow_batch import ArrowBatch
from loki_py.model.batch import EntryBatch, concat
from loki_py.model.labels import LabelSet


def head_of(*lines_of_pushes, is_read=False):
    """Return a head that received one push per second; each push is a list of lines."""
    head = Head(table := TenantStreams(StreamSlots()))
    table.add_all([LabelSet((("app", "a"),))], now_ns=0)
    for second, lines in enumerate(lines_of_pushes):
        refs = np.zeros(len(lines), np.uint32)
        times = second * 10**9 + np.arange(len(lines))
        column = pa.array(lines, pa.large_string())
        batch = EntryBatch((), refs, times, column)
        head.append((ArrowBatch.of(batch), 0, len(batch)), refs, size_of(batch))
        if is_read:
            head.index_staged()
    head.index_staged()
    return head


def rows_by_batch(head):
    return [[*map(len, section.batches)] for section in head.held().sections]


def test_long_batches_are_not_copied():
    """Long batches stay in their buffer: a request body or a replayed WAL segment."""
    long = ["x" * LONG_BYTES]

    head = head_of(long, *[["a", "b"]] * 30, long, ["c"])

    assert rows_by_batch(head) == [[1, 60, 1, 1]]


def test_query_sees_short_batches_merged_into_one_in_order_of_arrival():
    head = head_of(*[[f"line {n}"] for n in range(UNMERGED_MAX + 5)])

    [section] = head.held().sections
    [batch] = section.batches
    assert batch.line.to_pylist() == [f"line {n}" for n in range(UNMERGED_MAX + 5)]


def test_snapshot_for_a_cut_does_not_merge_short_batches():
    head = head_of(["a"], ["b"], is_read=True)

    assert [len(batch) for batch in head.held(merged=False).after(0)] == [1, 1]
    assert rows_by_batch(head) == [[2]]


def test_short_batches_do_not_pile_up_without_queries():
    head = head_of(*[["a"]] * (3 * UNMERGED_MAX), is_read=True)

    assert len(head._open._batches) == 1


def test_merging_copies_each_row_a_bounded_number_of_times(monkeypatch):
    """Batches that have become long enough are not merged again."""
    copied = []

    def counted(batches):
        copied.extend(map(len, batches if batches[1:] else ()))
        return concat(batches)

    monkeypatch.setattr("loki_py.ingester.head.head.concat", counted)
    count = 6 * UNMERGED_MAX

    head_of(*[["x" * (LONG_BYTES // 8)]] * count, is_read=True).held()

    assert count / 2 < sum(copied) <= 2 * count


def test_small_pushes_are_indexed_in_bounded_batches():
    head = head_of(*[["a"]] * (STAGED_MAX + 1))

    assert [*map(len, head.held(merged=False).after(0))] == [STAGED_MAX, 1]


def test_merged_batches_and_sections_are_bounded_in_bytes():
    per_section = 4 * SECTION_BYTES // LONG_BYTES

    head = head_of(*[["x" * (LONG_BYTES // 4)]] * (per_section + 5))

    assert rows_by_batch(head) == [[4] * (per_section // 4), [4, 1]]
    assert [section.is_closed for section in head.held().sections] == [True, False]
