"""The hex examples in docs/formats/wal.md match what we write and read."""

import numpy as np
import pyarrow as pa
import pytest
from fakes.format_pages import hex_example

from loki_py.base.encoding.framing import FRAME_HEADER_BYTES
from loki_py.ingester.wal.records import encode_entries, encode_series
from loki_py.ingester.wal.segment import (
    SEGMENT_HEADER_BYTES,
    SegmentHeader,
    decode,
    decode_header,
    encode_header,
    encode_record,
    iter_records_or_damage,
)
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet

HEADER = SegmentHeader(number=1, seed=0x01020304, ingester="ingester-0")
API = LabelSet.of({"app": "api"})
NOW_NS = 1_700_000_000_000_000_000


def bytes_of(buffers):
    return b"".join(bytes(memoryview(buffer)) for buffer in buffers)


def test_series_record_shown_in_the_docs_equals_the_writers_output():
    """Arrow's own metadata is not compared, because pyarrow chooses its bytes."""
    record = encode_series("acme", np.zeros(1, np.uint32), [API.text])
    example = hex_example("wal.md", "wal-series")
    head, message = record.payload
    data_at = SEGMENT_HEADER_BYTES + FRAME_HEADER_BYTES

    assert example[:SEGMENT_HEADER_BYTES] == encode_header(HEADER)
    assert example[data_at : data_at + len(head)] == head
    assert example[-40:] == message.to_pybytes()[-40:]
    assert len(encode_record(record, HEADER)) % 2 == 0  # each frame is stored twice


@pytest.mark.parametrize("name", ["wal-series", "wal-old-series"])
def test_series_record_shown_in_the_docs_decodes_to_the_described_values(name):
    example = hex_example("wal.md", name)
    if name == "wal-old-series":
        example = encode_header(HEADER) + example
    (frame,) = iter_records_or_damage(example)
    series = decode(frame)

    assert decode_header(example) == HEADER
    assert (series.tenant, series.ref.tolist()) == ("acme", [0])
    assert series.labels == [API.text]


def test_entries_record_shown_in_the_docs_decodes_to_the_described_values():
    segment = encode_header(HEADER) + hex_example("wal.md", "wal-entries")
    (frame,) = iter_records_or_damage(segment)
    entries = decode(frame)

    assert frame.offset == SEGMENT_HEADER_BYTES
    assert entries.tenant == "acme"
    assert entries.ref.tolist() == [0]
    assert entries.timestamp_ns.tolist() == [NOW_NS]
    assert entries.line.to_pylist() == ["hi"]


def test_entries_record_shown_in_the_docs_equals_the_writers_output():
    """Arrow's own metadata is not compared, because pyarrow chooses its bytes."""
    batch = EntryBatch(
        (API,),
        np.array([0], np.uint32),
        np.array([NOW_NS], np.int64),
        pa.array(["hi"], pa.large_string()),
    )
    example = hex_example("wal.md", "wal-entries")
    head, message = encode_entries("acme", batch.stream, batch).payload

    assert example[16 : 16 + len(head)] == head
    assert example[-40:] == message.to_pybytes()[-40:]
