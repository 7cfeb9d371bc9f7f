"""Timestamps in block files: they select the rows to read, and are checksummed."""

import numpy as np
import pyarrow as pa
import pytest
from fakes.entry_batches import batch_of, entry_rows, rows_of
from hypothesis import given
from hypothesis import strategies as st

from loki_py.chunks.block import parts as block_parts
from loki_py.chunks.block import rows as block_rows
from loki_py.chunks.block.format import BlockFileHeader
from loki_py.chunks.block.parts import PartSize
from loki_py.chunks.block.reader import BlockFile
from loki_py.chunks.block.writer import encode_block_file
from loki_py.chunks.sorting import sort_and_deduplicate
from loki_py.errors import BadChecksum
from loki_py.scan.spec import Columns, ReadStats

TIMES = Columns(line=False, metadata=frozenset())
ALL_TIME = {"start_ns": -(2**63), "end_ns": 2**63}


def file_of(rows, block_bytes):
    batch = sort_and_deduplicate(batch_of(rows))[0]
    header = BlockFileHeader("ingester-0", generation=1, segment_max=1)
    parts = encode_block_file(header, [("t", batch)], block_bytes=block_bytes)
    return b"".join(map(bytes, parts))


def reader_of(file, part):
    streams = file.streams("t")
    return file.rows(part, streams, np.arange(len(streams), dtype=np.uint32))


def times_of(file, part, columns=TIMES):
    return reader_of(file, part).times(columns, ReadStats())


@pytest.mark.parametrize("alone_max", [0, 1000])
@given(entry_rows, st.integers(1, 60), st.integers(-1, 6), st.integers(1, 7))
def test_selection_across_several_blocks_returns_the_rows_of_the_time_range(
    alone_max, rows, block_bytes, start_ns, length
):
    """The rows are read both as timestamp runs and as full entries.

    `alone_max` sets two thresholds that choose the code path: whether runs are bisected
    one by one or all at once, and whether rows are sliced or gathered.
    """
    file = BlockFile(pa.py_buffer(file_of(rows, block_bytes)))
    span = range(start_ns, start_ns + length)
    stored = rows_of(sort_and_deduplicate(batch_of(rows))[0])
    wanted = [row for row in stored if row[1] in span]
    size = PartSize("rows", 9)
    parts = file.select("t", None, size, start_ns=span.start, end_ns=span.stop)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(block_rows, "BISECTED_RUNS_MAX", alone_max)
        patch.setattr(block_parts, "SPAN_ROWS_MIN", alone_max)
        found = [times_of(file, part) for part in parts]
        for columns in (Columns(), Columns(in_place=True)):
            assert [r for p in parts for r in rows_of(file.read(p, columns))] == wanted

    streams = [r.streams[i].as_dict for r in found for i in r.stream.repeat(r.rows)]
    times = [time for runs in found for array in runs.timestamp_ns for time in array]
    assert list(zip(streams, times, strict=True)) == [row[:2] for row in wanted]


@pytest.mark.parametrize("newest_first", [True, False])
@given(entry_rows, st.integers(1, 60), st.integers(-1, 6), st.integers(1, 9))
def test_keep_first_includes_all_ties_at_the_last_timestamp(
    newest_first, rows, block_bytes, start_ns, count
):
    file = BlockFile(pa.py_buffer(file_of(rows, block_bytes)))
    size = PartSize("rows", 99)
    for part in file.select("t", None, size, start_ns=start_ns, end_ns=start_ns + 4):
        every = rows_of(file.read(part, Columns()))
        first = sorted((row[1] for row in every), reverse=newest_first)[:count]
        reader, stats = reader_of(file, part), ReadStats()

        reader.keep_first(count, newest_first=newest_first)

        batch = reader.batch(Columns(), stats)
        assert rows_of(batch) == [row for row in every if row[1] in first]
        assert stats.block_bytes == batch.total_line_bytes()


def test_timestamp_checksum_is_verified_on_every_read():
    """Bytes that change after a successful read are detected."""
    data = bytearray(file_of([({"app": "a"}, time, "x") for time in range(9)], 1000))
    file = BlockFile(pa.py_buffer(data))
    [part] = file.select("t", None, **ALL_TIME)

    data[data.index(times_of(file, part).timestamp_ns[0].tobytes())] ^= 1

    with pytest.raises(BadChecksum):
        times_of(file, part)


def test_timestamp_only_read_returns_none_if_the_rows_have_requested_metadata():
    data = file_of([({"app": "a"}, 1, "x", {"trace": "1"})], 1000)
    file = BlockFile(pa.py_buffer(data))
    [part] = file.select("t", None, **ALL_TIME)

    assert times_of(file, part, Columns(line=False)) is None
    assert times_of(file, part) is not None
