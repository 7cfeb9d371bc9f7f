"""Inspecting a WAL segment: records, torn tails, damage and non-segment files."""

import numpy as np
import pyarrow as pa
import pytest
from fakes.ingesters import batch_of, group_of_all
from fakes.old_wal import encode_entries, encode_record, encode_series

from loki_py.cli.admin.inspect_wal import wal_rows
from loki_py.errors import CorruptData
from loki_py.ingester.wal.records import record_of
from loki_py.ingester.wal.segment import SegmentHeader, encode_header
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet

T = 1_767_225_600_000_000_000
STREAM = LabelSet.of({"app": "a"})
HEADER = SegmentHeader(number=7, seed=5, ingester="i-1")


def segment():
    batch = EntryBatch(
        [STREAM],
        np.zeros(2, np.uint32),
        np.array([T, T + 1]),
        pa.array(["one", "two"], pa.large_string()),
    )
    records = [
        encode_series("t1", np.array([3], np.uint32), [STREAM.text]),
        encode_entries("t1", np.array([3, 3], np.uint32), batch),
    ]
    buffers = [buffer for record in records for buffer in encode_record(record, HEADER)]
    return encode_header(HEADER) + b"".join(bytes(buffer) for buffer in buffers)


def rows(data):
    return list(wal_rows(pa.py_buffer(data)))


def test_header_and_records_are_listed():
    listed = [(row["kind"], row["detail"]) for row in rows(segment())]

    assert listed[0] == ("header", "segment 7 of i-1")
    assert ("series", 't1 3={app="a"}') in listed
    assert listed[-1] == (
        "entries",
        "t1 2 entries 2026-01-01T00:00:00Z to 2026-01-01T00:00:00.000000001Z",
    )


def test_torn_tail_is_listed_after_the_valid_records():
    listed = [row["kind"] for row in rows(segment()[:-1])]

    assert listed[-1] == "torn"
    assert "series" in listed


def test_changed_byte_is_listed_as_a_damaged_range():
    data = bytearray(segment())
    data[-5] ^= 1

    last = rows(bytes(data))[-1]

    assert last["kind"] == "damaged"
    assert last["bytes"] > 0


def test_file_that_is_not_a_segment_is_refused():
    with pytest.raises(CorruptData):
        rows(b"no segment" * 100)


def test_group_record_lists_each_tenant_with_its_streams():
    group = group_of_all(**{t: batch_of([({"app": t}, T, "x")]) for t in "ab"})
    data = b"".join([encode_header(HEADER), *encode_record(record_of(group), HEADER)])

    times = "2026-01-01T00:00:00Z to 2026-01-01T00:00:00Z"
    assert rows(data)[-1]["detail"] == (
        f'a 1 entries {times} {{app="a"}}; b 1 entries {times} {{app="b"}}'
    )
