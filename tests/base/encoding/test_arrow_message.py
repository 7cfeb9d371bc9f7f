"""The concatenated buffers of an IPC message equal Arrow's own serialization."""

import pyarrow as pa
import pytest

from loki_py.base.encoding.arrow_message import buffers_of, message_of


@pytest.mark.parametrize("count", [0, 3, 50_000])
@pytest.mark.parametrize("start", [0, 1])
def test_joined_buffers_equal_the_serialized_batch(count, start):
    lines = pa.array(
        [f"line {n}" if n % 5 else None for n in range(count)], "large_utf8"
    )
    rows = pa.record_batch([pa.array(range(count)), lines], ["n", "line"])[start:]

    for buffers in (buffers_of(rows), message_of(rows)):
        assert b"".join(buffers) == rows.serialize().to_pybytes()
