"""Flight's batches are sized before they are decompressed; damage is a client error."""

import contextlib
import weakref

import pyarrow as pa
import pytest

from loki_py.base.encoding.expansion import Expansion
from loki_py.errors import BodyTooLarge, RequestRejected
from loki_py.wire.flight_data import BatchReader, encode_data
from loki_py.wire.proto_parts import bytes_field

LINES = pa.array(["x" * 50_000, None, "y"])


def messages_of(batch, **options):
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(
        sink, batch.schema, options=pa.ipc.IpcWriteOptions(**options)
    ) as writer:
        writer.write_batch(batch)
    return [
        bytes_field(2, bytes(each.metadata))
        + bytes_field(1000, bytes(each.body or b""))
        for each in pa.ipc.MessageReader.open_stream(sink.getvalue())
    ]


def first_batch(messages, bytes_max):
    return BatchReader(iter(messages)).next_batch(Expansion(bytes_max))


@pytest.mark.parametrize("codec", [None, "lz4", "zstd"])
@pytest.mark.parametrize(
    "lines", [LINES, LINES.dictionary_encode(), LINES.cast(pa.string_view())]
)
def test_batch_counts_with_its_decompressed_size(lines, codec):
    batch = pa.record_batch({"line": lines})
    messages = messages_of(batch, compression=codec)

    assert first_batch(messages, 51_000) == batch
    with pytest.raises(BodyTooLarge):
        first_batch(messages, 50_000)


def test_encoded_batches_are_read_back_and_messages_without_one_are_skipped():
    batch = pa.record_batch({"n": [1, 2]})
    messages = [encode_data(batch.schema), bytes_field(3, b"only notes")]
    messages += [encode_data(batch[:0], b"notes"), encode_data(batch)]
    reader = BatchReader(iter(messages))

    assert [reader.next_batch(Expansion()) for _ in range(3)] == [
        batch[:0],
        batch,
        None,
    ]


def test_truncated_or_damaged_message_is_refused_or_stays_within_the_limit():
    schema, data = messages_of(pa.record_batch({"line": LINES}), compression="zstd")

    for at in range(1, len(data)):
        with pytest.raises(RequestRejected):
            first_batch([schema, data[:at]], 1 << 20)
        flipped = data[:at] + bytes([data[at] ^ 0xFF]) + data[at + 1 :]
        with contextlib.suppress(RequestRejected):
            batch = first_batch([schema, flipped], 1 << 20)
            assert batch is None or batch.get_total_buffer_size() <= 1 << 20


def test_closed_reader_is_freed():
    reader = BatchReader(iter(messages_of(pa.record_batch({"line": LINES}))))
    reader.next_batch(Expansion())

    reader.close()
    reader = weakref.ref(reader)

    assert reader() is None
