"""The hex examples in docs/formats/blocks.md and pack.md match our code."""

import numpy as np
import pyarrow as pa
from fakes.format_pages import hex_example

from loki_py.chunks.block import format as blocks
from loki_py.chunks.block.format import BlockFileHeader
from loki_py.chunks.pack import format as pack_format
from loki_py.model.segment_refs import SegmentRef

HEADER = BlockFileHeader(
    "ingester-0",
    generation=7,
    segment_max=42,
    file_id="01M7XPMZ4KB3T6Q9V2W5X8YDEF",
    segments=(SegmentRef(number=42, seed=0x01020304, size_bytes=1000),),
)


def test_block_file_header_example_matches_the_writer():
    assert blocks.encode_header(HEADER)[0] == hex_example("blocks.md", "blocks-head")


def test_block_file_header_example_decodes():
    example = pa.py_buffer(hex_example("blocks.md", "blocks-head"))

    seed = blocks.encode_header(HEADER)[1]
    assert blocks.decode_header(example) == (HEADER, seed)


def test_block_file_trailer_example_matches_the_writer():
    trailer = blocks.encode_trailer(footer_offset=1000, footer_end=2000)

    assert trailer == hex_example("blocks.md", "blocks-trailer")


def test_block_file_trailer_example_decodes():
    example = hex_example("blocks.md", "blocks-trailer")

    assert blocks.decode_trailer(pa.py_buffer(bytes(2000) + example)) == 1000


FOOTER = b"\x15\x04\x00" + (3).to_bytes(4, "little") + b"PAR1"


def test_pack_end_example_matches_the_writer():
    end, _ = pack_format.encode_end(FOOTER, {}, [4, 100], [1, 2])

    assert end == hex_example("pack.md", "pack-end")


def test_pack_end_example_decodes():
    tail = pa.py_buffer(hex_example("pack.md", "pack-end"))

    summary = pack_format.decode_end(tail, object_bytes=104 + len(tail))

    assert np.array_equal(summary.checksums.ends, [4, 104, 110])
    assert summary.checksums.crcs.tolist()[:2] == [1, 2]
    assert bytes(summary.footer) == FOOTER
