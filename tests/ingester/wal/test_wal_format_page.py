"""The hex examples in docs/formats/wal.md match what we write and read."""

import pytest
from fakes.format_pages import hex_example
from fakes.ingesters import batch_of, batches_of, group_of, rows_of

from loki_py.ingester.wal.records import record_of
from loki_py.ingester.wal.segment import (
    SEGMENT_HEADER_BYTES,
    SegmentHeader,
    decode,
    decode_header,
    encode_header,
    iter_records_or_damage,
)
from loki_py.model.labels import LabelSet

HEADER = SegmentHeader(number=1, seed=0x01020304, ingester="ingester-0")
API = LabelSet.of({"app": "api"})
NOW_NS = 1_700_000_000_000_000_000


def test_group_record_shown_in_the_docs_is_what_we_write_and_read():
    """Arrow's own metadata is not compared, because pyarrow chooses its bytes."""
    batch = batch_of([({"app": "api"}, NOW_NS, "hi")])
    example = hex_example("wal.md", "wal-group")
    head, message, labels = record_of(group_of("acme", batch)).payload
    (frame,) = iter_records_or_damage(example)
    payload, [(tenant, read)] = frame.payload.to_pybytes(), batches_of(decode(frame))

    assert example[:SEGMENT_HEADER_BYTES] == encode_header(HEADER)
    assert payload.startswith(head)
    assert payload.endswith(message.to_pybytes()[-40:] + labels)
    assert (tenant, rows_of(read)) == ("acme", rows_of(batch))


@pytest.mark.parametrize("name", ["wal-series", "wal-old-series"])
def test_series_record_shown_in_the_docs_decodes_to_the_described_values(name):
    example = encode_header(HEADER) + hex_example("wal.md", name)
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
