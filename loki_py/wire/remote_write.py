"""Encode samples for Prometheus's remote write, version 1.0.

    WriteRequest := series=1: TimeSeries*
    TimeSeries   := labels=1: Label*  samples=2: Sample*
    Label        := name=1: text  value=2: text
    Sample       := value=1: f64le  timestamp=2: varint            milliseconds

Two concatenated requests are a valid request with the series of both. They are sent
compressed by snappy, as blocks without frames.
"""

import struct
from collections.abc import Iterable
from functools import lru_cache

import cramjam

from loki_py.base.encoding.varint import varint
from loki_py.model.results import Labels
from loki_py.wire.proto_parts import bytes_field

_STALE = 0x7FF0000000000002.to_bytes(8, "little")
"""Prometheus's staleness marker, which ends a series."""

_LABELS_CACHED_MAX = 16_384
_SERIES, _SAMPLE, _NUMBER, _TIME = b"\x0a", b"\x12", b"\x09", b"\x10"
_F64 = struct.Struct("<d")


def encode_samples(
    samples: Iterable[tuple[Labels, float | None]], *, at_ms: int
) -> bytes:
    """Return a request with one sample per series; a value of None ends its series."""
    time = _TIME + varint(at_ms)
    head = _SAMPLE + varint(1 + _F64.size + len(time)) + _NUMBER
    rest_bytes = len(head) + _F64.size + len(time)
    parts: list[bytes] = []
    for labels, value in samples:
        encoded = _encoded(labels)
        number = _STALE if value is None else _F64.pack(value)
        size = varint(len(encoded) + rest_bytes)
        parts += (_SERIES, size, encoded, head, number, time)
    return b"".join(parts)


def compressed(request: bytes) -> bytes:
    """Compress an encoded request with snappy, to be sent as the HTTP body."""
    return bytes(cramjam.snappy.compress_raw(request))


def decompressed(body: bytes) -> bytes:
    return bytes(cramjam.snappy.decompress_raw(body))


@lru_cache(maxsize=_LABELS_CACHED_MAX)
def _encoded(labels: Labels) -> bytes:
    return b"".join(
        bytes_field(1, bytes_field(1, name.encode()) + bytes_field(2, value.encode()))
        for name, value in labels
    )
