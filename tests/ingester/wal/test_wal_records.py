"""WAL records: groups, and the series and entries of earlier releases."""

import struct

import numpy as np
import pyarrow as pa
import pytest
from fakes.attack import assert_cuts_are_noticed
from fakes.entry_batches import batch_of, entry_rows, label_sets, rows_of, texts
from fakes.ingesters import batches_of, group_of, group_of_all
from fakes.old_wal import encode_entries, encode_series
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from loki_py.errors import BodyTooLarge, CorruptData, TruncatedData
from loki_py.ingester.wal import records
from loki_py.ingester.wal.old_records import (
    decode_entries,
    decode_old_series,
    decode_series,
)
from loki_py.ingester.wal.records import RecordKind, decode_group_record, record_of
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet

refs = st.integers(0, 2**32 - 1)


def payload_of(record):
    return b"".join(bytes(memoryview(part)) for part in record.payload)


def batch_in(payload, streams):
    """Decode a payload whose refs are positions in `streams`."""
    entries = decode_entries(payload)
    return EntryBatch(
        streams,
        entries.ref,
        entries.timestamp_ns,
        entries.line,
        entries.metadata,
        entries.metadata_rest,
    )


@given(texts, st.lists(st.tuples(refs, label_sets.map(LabelSet.of)), max_size=5))
def test_series_come_back_as_they_were_written(tenant, series):
    given_refs = np.array([ref for ref, _ in series], np.uint32)
    labels = [labels.text for _, labels in series]
    record = encode_series(tenant, given_refs, labels)
    read = decode_series(payload_of(record))

    assert record.kind is RecordKind.SERIES
    assert (read.tenant, read.ref.tolist(), read.labels) == (
        tenant,
        given_refs.tolist(),
        labels,
    )


@given(texts, entry_rows)
def test_entries_come_back_as_they_were_written(tenant, rows):
    batch = batch_of(rows)
    record = encode_entries(tenant, batch.stream, batch)
    payload = payload_of(record)

    assert record.kind is RecordKind.ENTRIES
    assert decode_entries(payload).tenant == tenant
    assert rows_of(batch_in(payload, batch.streams)) == rows_of(batch)


@given(entry_rows.filter(len), entry_rows.filter(len))
def test_group_comes_back_with_the_entries_of_each_tenant(first, second):
    batches = {"t": batch_of(first), "u": batch_of(second)}

    read = decode_group_record(payload_of(record_of(group_of_all(**batches))))

    assert {tenant: rows_of(batch) for tenant, batch in batches_of(read)} == {
        tenant: rows_of(batch) for tenant, batch in batches.items()
    }


def test_slice_of_a_batch_is_encoded_without_the_other_rows():
    """Sliced columns carry their own rows only, however large their buffers are."""
    whole = batch_of([({"app": "a"}, n, f"line {n}", {"t": "x"}) for n in range(1000)])
    part = whole.slice(500, 503)
    payload = payload_of(record_of(group_of("t", part)))

    assert rows_of(decode_group_record(payload).rows.entries()) == rows_of(part)
    assert len(payload) < 1000


def test_replica_logs_the_bytes_that_it_received_and_does_not_copy_its_lines():
    batch = batch_of([({"app": "a"}, 1, "x" * 1000)])
    payload = pa.py_buffer(payload_of(record_of(group_of("t", batch))))
    group = decode_group_record(payload)
    data = group.rows.entries().line.buffers()[2]

    assert [each.address for each in record_of(group).payload] == [payload.address]
    assert payload.address <= data.address < payload.address + payload.size
    assert data.address % 8 == payload.address % 8


@pytest.mark.parametrize(
    "fields",
    [
        {"row_edges": [0, 1, 4]},
        {"row_edges": [0, 3, 4]},
        {"row_edges": [0, 4, 4]},
        {"row_edges": [0, 2, 5]},
        {"stream_edges": [0, 2]},
        {"tenants": ["t", "t"]},
        {"shard_sizes": [0]},
        {"shard_sizes": [0, -1]},
    ],
)
def test_group_is_refused_if_a_row_could_reach_another_tenant(fields):
    batch = batch_of([({"app": "a"}, 1, "x")] * 2)
    wrong = replace(group_of_all(t=batch, u=batch), **fields)

    with pytest.raises(CorruptData):
        decode_group_record(payload_of(record_of(wrong)))


LABELS = LabelSet.of({"app": "a", "env": "ü"})
SERIES = payload_of(encode_series("acme", np.array([3], np.uint32), [LABELS.text]))
OLD_SERIES = (
    struct.pack("<II4s6I", 4, 1, b"acme", 3, 4, 3, 1, 3, 2) + "appaenvü".encode()
)
ENTRIES_BATCH = batch_of([({"app": "a"}, 5, "line", {"trace": "1"}, {"more": "2"})])
ENTRIES = payload_of(encode_entries("acme", ENTRIES_BATCH.stream, ENTRIES_BATCH))


def test_series_payload_truncated_anywhere_is_rejected():
    assert_cuts_are_noticed(SERIES, decode_series, CorruptData)
    assert_cuts_are_noticed(OLD_SERIES, decode_old_series, TruncatedData)


def test_series_of_earlier_versions_are_read():
    read = decode_old_series(OLD_SERIES)

    assert (read.tenant, read.ref.tolist(), read.labels) == ("acme", [3], [LABELS.text])


def test_entries_payload_truncated_anywhere_is_rejected():
    assert_cuts_are_noticed(ENTRIES, decode_entries, CorruptData)


def test_labels_with_an_odd_number_of_strings_are_rejected():
    odd = bytearray(OLD_SERIES)
    odd[16] = 3  # the string count of the only series

    with pytest.raises(
        CorruptData, match="series 3 has 3 label strings, which is an odd number"
    ):
        decode_old_series(bytes(odd))


def test_labels_that_are_not_utf8_are_refused():
    with pytest.raises(CorruptData, match="labels of series 3 are not UTF-8"):
        decode_old_series(OLD_SERIES.replace("ü".encode(), b"\xff\xff"))
    with pytest.raises(CorruptData, match="not UTF-8"):
        decode_series(SERIES.replace("ü".encode(), b"\xff\xff"))


def test_payload_without_a_record_batch_is_refused():
    with pytest.raises(CorruptData, match="no record batch"):
        decode_entries(bytes(12) + bytes(100))


def test_batch_over_the_record_size_limit_is_rejected(monkeypatch):
    monkeypatch.setattr(records, "RECORD_BYTES_MAX", 500)
    batch = batch_of([({"app": "a"}, 1, "x" * 500)])

    with pytest.raises(BodyTooLarge, match="limit is 500"):
        record_of(group_of("acme", batch))
