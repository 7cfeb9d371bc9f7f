"""The example bytes in docs/formats/index.md match the writer and the reader."""

import pyarrow as pa
from fakes.format_pages import hex_example

from loki_py.base.encoding.parquet_check import verify, with_check
from loki_py.index.files import CHECK_MAGIC, WHAT

END = bytes(4) + b"PAR1"


def test_writer_produces_the_documented_checksum_bytes():
    written = with_check(pa.py_buffer(b"PAR1" + END), magic=CHECK_MAGIC, what=WHAT)

    assert written == b"PAR1" + hex_example("index.md", "index-check") + END


def test_reader_accepts_the_documented_checksum_bytes():
    file = b"PAR1" + hex_example("index.md", "index-check") + END

    verify(pa.py_buffer(file), magic=CHECK_MAGIC, what=WHAT)
