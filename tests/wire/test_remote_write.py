"""Remote write requests, as decoded by the protobuf runtime."""

import math
import struct

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from loki_py.wire.remote_write import compressed, decompressed, encode_samples

SCHEMA = {
    "WriteRequest": [("timeseries", "TimeSeries", True)],
    "TimeSeries": [("labels", "Label", True), ("samples", "Sample", True)],
    "Label": [("name", "STRING", False), ("value", "STRING", False)],
    "Sample": [("value", "DOUBLE", False), ("timestamp", "INT64", False)],
}


@pytest.fixture(scope="module")
def request_class():
    """Return the WriteRequest class, built from its protobuf definition."""
    kinds = descriptor_pb2.FieldDescriptorProto
    file = descriptor_pb2.FileDescriptorProto(name="p.proto", package="p")
    for name, fields in SCHEMA.items():
        message = file.message_type.add(name=name)
        for number, (part, kind, is_repeated) in enumerate(fields, start=1):
            field = message.field.add(name=part, number=number)
            field.label = kinds.LABEL_REPEATED if is_repeated else kinds.LABEL_OPTIONAL
            if kind in SCHEMA:
                field.type, field.type_name = kinds.TYPE_MESSAGE, f".p.{kind}"
            else:
                field.type = getattr(kinds, f"TYPE_{kind}")
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    found = pool.FindMessageTypeByName("p.WriteRequest")
    return message_factory.GetMessageClass(found)


def read(message):
    return [
        (
            tuple((label.name, label.value) for label in series.labels),
            [(sample.value, sample.timestamp) for sample in series.samples],
        )
        for series in message.timeseries
    ]


def test_requests_are_read_as_they_were_written(request_class):
    """Covers a label whose length is a multi-byte varint, and concatenated requests."""
    one = (("__name__", "a:b"), ("app", "shöp"))
    long = (("__name__", "x" * 20_000),)
    first = encode_samples([(one, 1.5), (long, float("inf"))], at_ms=1_797_558_445_052)
    second = encode_samples([(one, -0.0)], at_ms=0)

    message = request_class.FromString(decompressed(compressed(first + second)))

    assert read(message) == [
        (one, [(1.5, 1_797_558_445_052)]),
        (long, [(float("inf"), 1_797_558_445_052)]),
        (one, [(0.0, 0)]),
    ]


def test_ended_series_gets_the_prometheus_stale_marker(request_class):
    data = encode_samples([((("__name__", "a"),), None)], at_ms=1)

    assert struct.pack("<Q", 0x7FF0000000000002) in data
    [(_, [(value, time)])] = read(request_class.FromString(data))
    assert math.isnan(value)
    assert time == 1
