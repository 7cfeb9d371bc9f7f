"""A message in pieces has the bytes that Arrow serializes."""

import pyarrow as pa
import pytest

from loki_py.base.encoding.arrow_message import buffers_of, message_of


@pytest.mark.parametrize("count", [0, 3, 50_000])
@pytest.mark.parametrize("start", [0, 1])
def test_pieces_put_together_are_the_message(count, start):
    lines = pa.array(
        [f"line {n}" if n % 5 else None for n in range(count)], "large_utf8"
    )
    rows = pa.record_batch([pa.array(range(count)), lines], ["n", "line"])[start:]

    for pieces in (buffers_of(rows), message_of(rows)):
        assert b"".join(pieces) == rows.serialize().to_pybytes()
