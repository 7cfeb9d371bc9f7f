"""Packs are standard Parquet files that we verify before reading."""

import gc
import hashlib
import io
import tarfile
from pathlib import Path

import numpy as np
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from fakes.attack import assert_cuts_are_noticed
from fakes.entry_batches import batch_of, entry_rows, rows_of
from fakes.packs import selection_of
from fakes.rigs.pack_files import (
    SMALL,
    SMALL_SUMMARY,
    A,
    B,
    opened,
    rows_read,
    sorted_batch,
    written,
)
from hypothesis import given, settings
from hypothesis import strategies as st

from loki_py.chunks.pack import format as pack_format
from loki_py.chunks.pack import order as pack_order
from loki_py.chunks.pack.footer import PackFooter
from loki_py.chunks.pack.parquet_footer import ParquetFooter
from loki_py.chunks.pack.reader import Pack, filter_read, row_read
from loki_py.chunks.pack.selection import PackSelection
from loki_py.chunks.pack.writer import PackWriter
from loki_py.errors import BadMagic, CorruptData, TruncatedData, UnknownVersion
from loki_py.logql.parser import parse
from loki_py.logql.prefilter import prefilter_of
from loki_py.model.batch import METADATA_COLUMNS_MAX
from loki_py.model.chunk_refs import CHUNK_COLUMNS
from loki_py.scan.spec import Columns


@settings(max_examples=50)
@given(entry_rows, st.integers(1, 200), st.integers(1, 30))
def test_any_batch_round_trips(rows, row_group_bytes, append_rows):
    """Rows and order do not depend on the sizes of appends and row groups."""
    batch = sorted_batch(rows)
    slices = [batch.slice(i, min(i + append_rows, len(batch)))
              for i in range(0, len(batch), append_rows)]  # fmt: skip

    data, summary = written(*slices, row_group_bytes=row_group_bytes)

    assert rows_read(opened(data)) == rows_of(batch)
    assert summary.rows == len(batch)
    assert summary.line_bytes == int(batch.line_bytes().sum())
    assert summary.object_bytes == len(data)
    assert summary.sha256 == hashlib.sha256(data).hexdigest()


@settings(max_examples=50)
@given(entry_rows, st.integers(-1, 6), st.integers(0, 7), st.data())
def test_select_returns_exactly_the_wanted_chunks_and_time(
    rows, start_ns, length_ns, data
):
    batch = sorted_batch(rows)
    pack = opened(written(batch, row_group_bytes=40)[0])
    chunks = pack.footer.chunks
    wanted = data.draw(
        st.lists(st.booleans(), min_size=len(chunks), max_size=len(chunks))
    )
    chunks = chunks.filter(pl.Series(wanted, dtype=pl.Boolean))
    end_ns = start_ns + length_ns
    expected = [
        row
        for row in rows_of(batch)
        if start_ns <= row[1] < end_ns
        and sorted_batch([row]).streams[0].text in set(chunks["labels"])
    ]

    time = {"start_ns": start_ns, "end_ns": end_ns}

    assert rows_read(pack, chunks=chunks, **time) == expected
    for part in selection_of(pack, chunks, **time).split(1):
        read = pack.run(row_read(part, Columns()))
        assert len(read) <= part.rows_max
        assert int(read.line_bytes().sum()) <= part.line_bytes_max
        assert all(part.min_ns <= t <= part.max_ns for t in read.timestamp_ns)


def test_read_fetches_only_its_declared_byte_ranges():
    """The footer is decoded from the tail alone, without the rest of the pack."""
    fetched = []

    def read(offset, length):
        fetched.append((offset, length))
        return pa.py_buffer(SMALL[offset : offset + length])

    tail = pa.py_buffer(SMALL[-SMALL_SUMMARY.footer_bytes :])
    footer = PackFooter.decode(tail, object_bytes=len(SMALL))
    pack = Pack(footer, read)

    assert rows_read(pack) == rows_read(opened(SMALL))
    assert fetched == row_read(selection_of(pack), Columns()).ranges


def test_tail_shorter_than_the_footer_is_refused():
    tail = pa.py_buffer(SMALL[-SMALL_SUMMARY.footer_bytes + 1 :])

    with pytest.raises(TruncatedData):
        PackFooter.decode(tail, object_bytes=len(SMALL))


def test_only_wanted_columns_are_read():
    data, _ = written(sorted_batch([(A, 1, "x", {"trace": "7", "span": "8"})]))
    columns = Columns(line=False, metadata=frozenset({"span"}))

    assert rows_read(opened(data), columns) == [(A, 1, None, {"span": "8"}, {})]


def test_reading_a_metadata_name_does_not_read_names_with_it_as_dotted_prefix():
    """Parquet treats a dot as a path separator; our names must stay literal."""
    row = (A, 1, "x", {"http": "1", "http.code": "2"})
    pack = opened(written(batch_of([row]))[0])

    assert rows_read(pack)[0][3] == row[3]
    assert rows_read(pack, Columns(metadata=frozenset({"http"})))[0][3] == {"http": "1"}


def test_chunk_table_lists_each_stream_once_across_appends():
    batch = sorted_batch([(labels, t, "x" * 30) for labels in (A, B) for t in range(9)])
    _, summary = written(batch.slice(0, 5), batch.slice(5, 18), row_group_bytes=100)

    chunks = summary.chunks

    assert dict(chunks.schema) == CHUNK_COLUMNS
    assert chunks["labels"].to_list() == [s.text for s in _in_order(batch)]
    assert chunks["row_first"].to_list() == [0, 9]
    assert chunks["rows"].to_list() == chunks["entries"].to_list() == [9, 9]
    assert chunks["bytes"].to_list() == [270, 270]
    assert chunks["from"].to_list() == [0, 0]
    assert chunks["through"].to_list() == [8, 8]


def test_chunk_table_in_the_footer_equals_the_writer_summary():
    """An index can be rebuilt from packs alone."""
    assert opened(SMALL).footer.chunks.equals(SMALL_SUMMARY.chunks)


def test_row_groups_of_a_chunk_hold_its_rows():
    groups = opened(SMALL).footer.row_groups["rows"].to_numpy()
    ends = np.cumsum(groups)

    for chunk in SMALL_SUMMARY.chunks.iter_rows(named=True):
        first = chunk["row_group_first"]
        last = first + chunk["row_groups"] - 1
        assert ends[first] - groups[first] <= chunk["row_first"] < ends[first]
        assert (
            ends[last] - groups[last] < chunk["row_first"] + chunk["rows"] <= ends[last]
        )


def test_row_groups_end_at_a_nearby_stream_boundary():
    rows = [(A, t, "x" * 11) for t in range(10)] + [(B, t, "x" * 11) for t in range(10)]
    data, _ = written(sorted_batch(rows), row_group_bytes=100)

    assert opened(data).footer.row_groups["rows"].to_list() == [10, 10]


def test_row_groups_have_a_row_limit(monkeypatch):
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 3)
    data, _ = written(sorted_batch([(A, t, "") for t in range(8)]))

    assert opened(data).footer.row_groups["rows"].to_list() == [3, 3, 2]


def test_metadata_beyond_the_column_limit_goes_to_the_map():
    metadata = {f"name{i:03}": str(i) for i in range(METADATA_COLUMNS_MAX + 1)}
    pack = opened(written(batch_of([(A, 1, "x", metadata)]))[0])

    [row] = rows_read(pack)

    assert {**row[3], **row[4]} == metadata
    assert list(row[4]) == [f"name{METADATA_COLUMNS_MAX:03}"]


def test_repeated_metadata_is_dictionary_encoded_and_unique_ids_mostly_are_not():
    rows = [(A, t, "x", {"level": "info", "trace": f"{t:032x}"}) for t in range(5000)]
    data, _ = written(sorted_batch(rows))
    group = pq.read_metadata(io.BytesIO(data)).row_group(0)
    chunks = {group.column(i).path_in_schema: group.column(i)
              for i in range(group.num_columns)}  # fmt: skip

    assert chunks["level"].total_uncompressed_size < 100
    # Dictionary indices for all rows would add 13 bits to each trace id.
    assert chunks["trace"].total_uncompressed_size < 5000 * (4 + 32 + 0.5)
    assert "DELTA_BINARY_PACKED" in chunks["timestamp"].encodings


def test_pack_without_entries_is_valid():
    pack = opened(written()[0])

    assert pack.footer.rows == 0
    assert len(pack.footer.chunks) == 0
    assert rows_read(pack) == []


def test_pack_of_version_1_reads_as_it_was_written():
    """Nothing rewrites packs that were stored before version 2."""
    archive = Path(__file__).parents[2] / "stored" / "6e3e39f.tar.gz"
    with tarfile.open(archive) as stored:
        [name] = [
            n for n in stored.getnames() if "chunks/shop/packs/" in n and ".p" in n
        ]
        data = stored.extractfile(name).read()
    plain = pl.read_parquet(io.BytesIO(data))
    assert plain.schema["timestamp"] == pl.Datetime("ns", "UTC")
    names = [name for name in plain.columns if name.startswith("md:")]

    rows = rows_read(opened(data))

    assert [row[1:3] for row in rows] == list(
        zip(plain["timestamp"].to_physical(), plain["line"], strict=True)
    )
    assert names
    for name in names:
        found = [row[3].get(name.removeprefix("md:")) for row in rows]
        assert found == plain[name].to_list()


def test_pyarrow_reads_a_pack_with_its_page_checksums():
    table = pq.read_table(io.BytesIO(SMALL), page_checksum_verification=True)

    assert table.num_rows == 16


def test_pack_truncated_anywhere_is_refused():
    assert_cuts_are_noticed(SMALL, opened, CorruptData)


def test_truncated_tail_is_refused_despite_a_correct_object_size():
    for length in range(len(SMALL)):
        with pytest.raises(CorruptData):
            PackFooter.decode(pa.py_buffer(SMALL[:length]), object_bytes=len(SMALL))


def test_file_with_wrong_magic_bytes_is_refused():
    with pytest.raises(BadMagic):
        opened(b"LOKI" + SMALL[4:])


def test_foreign_parquet_file_is_refused():
    sink = io.BytesIO()
    pq.write_table(pa.table({"line": ["x"]}), sink)

    with pytest.raises(CorruptData):
        opened(sink.getvalue())


def test_unknown_version_is_refused(monkeypatch):
    monkeypatch.setattr(pack_format, "FORMAT_VERSION", 4)
    data, _ = written(batch_of([(A, 1, "x")]))
    monkeypatch.undo()

    with pytest.raises(UnknownVersion, match="version 4; supported are 1 to 3"):
        opened(data)


def test_flipped_bit_in_the_footer_rejects_the_pack(nightly):
    start = len(SMALL) - SMALL_SUMMARY.footer_bytes
    for position in range(start, len(SMALL)):
        for bit in range(8) if nightly else (position % 8,):
            changed = bytearray(SMALL)
            changed[position] ^= 1 << bit
            with pytest.raises(CorruptData):
                opened(bytes(changed))


def test_flipped_bit_in_a_row_group_affects_only_that_group(nightly):
    whole = opened(SMALL)
    reads = [row_read(part, Columns()) for part in selection_of(whole).split(1)]
    expected = [rows_of(whole.run(read)) for read in reads]
    end = len(SMALL) - SMALL_SUMMARY.footer_bytes
    for position in range(4, end, 1 if nightly else 11):
        changed = bytearray(SMALL)
        changed[position] ^= 1 << position % 8
        pack = opened(bytes(changed))
        served = []
        for read in reads:
            try:
                served.append(rows_of(pack.run(read)))
            except CorruptData:
                served.append(None)
        refused = [i for i, rows in enumerate(served) if rows is None]
        assert len(refused) <= 1, f"flip in byte {position}"
        # No read fails if the flip is in a column that is not read (stream, labels).
        assert [r for r in served if r is not None] == [
            r for i, r in enumerate(expected) if i not in refused
        ]


def test_chunk_with_rows_beyond_the_end_of_the_pack_is_refused():
    pack = opened(SMALL)

    with pytest.raises(CorruptData, match="row 99 of 16"):
        PackSelection.of(
            pack.footer, [A], np.array([0], np.uint32), np.array([[0], [9], [90], [9]])
        )


def test_abandoned_writer_writes_nothing_more():
    """The inner Parquet writer closes on garbage collection; its output is dropped."""
    sink = io.BytesIO()
    writer = PackWriter(sink, tenant="t", writer="w", metadata_names=[],
                        row_group_bytes=1)  # fmt: skip
    writer.append(batch_of([(A, 1, "x")]))
    size = len(sink.getvalue())

    del writer

    assert len(sink.getvalue()) == size


def _in_order(batch):
    return [batch.streams[s] for s in dict.fromkeys(batch.stream.tolist())]


def test_entry_longer_than_a_row_group_gets_its_own_row_group():
    rows = [(A, 1, "x" * 3_000_000, {"trace": "y" * 200_000}), (A, 2, "")]
    pack = opened(written(sorted_batch(rows))[0])

    assert [row[2:4] for row in rows_read(pack)] == [(rows[0][2], rows[0][3]), ("", {})]
    assert pack.footer.row_groups["rows"].to_list() == [1, 1]


def test_footer_is_freed_with_its_pack_without_garbage_collection():
    def footers():
        return sum(type(each) is ParquetFooter for each in gc.get_objects())

    data, _ = written(sorted_batch([(A, 1, "one"), (B, 2, "two")]))
    gc.disable()
    try:
        before = footers()
        pack = opened(data)
        assert len(rows_read(pack)) == 2
        assert footers() == before + 1
        del pack
        assert footers() == before
    finally:
        gc.enable()


@pytest.mark.parametrize(
    ("stages", "lines"),
    [
        ("| trace=`3`", "3"),
        ("|= `x` | trace >= 2 and trace != `5` | json | a=`b`", "23467"),
        ("| app=`c` or trace=`none`", ""),
    ],
)
def test_metadata_filter_does_not_read_lines_or_timestamps(stages, lines):
    pack = opened(SMALL)
    whole = selection_of(pack, start_ns=1)
    row_filter = prefilter_of(parse(f'{{a="b"}} {stages}').stages).row_filter
    read = filter_read(whole, row_filter)

    found = pack.run(row_read(pack.run(read), Columns()))

    assert "".join(line[0] for line in found.line.to_pylist()) == 2 * lines
    unread = pack.footer.parquet.excerpt(whole.row_groups, ["line", "timestamp"])
    assert not any(at <= line < at + size for at, size in read.ranges
                   for line, _ in unread.ranges())  # fmt: skip


def test_time_bounds_in_a_shared_row_group_are_narrowed_by_adjacent_groups(monkeypatch):
    """A row group has the newest rows of one stream and the oldest of the next."""
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 4)
    rows = [(labels, t, "x") for labels in (A, B) for t in range(0, 100, 10)]
    selection = selection_of(opened(written(sorted_batch(rows))[0]))

    bounds = list(zip(selection.from_ns, selection.through_ns, strict=True))

    assert bounds == [(0, 30), (40, 70), (70, 90), (0, 20), (20, 50), (60, 90)]


def test_metadata_column_is_not_read_in_row_groups_where_it_is_all_null():
    rows = [(A, 1, "x" * 99, {"trace": "1"}), (A, 2, "y" * 99, {"user": "2"})]
    pack = opened(written(sorted_batch(rows), row_group_bytes=100)[0])

    parts = selection_of(pack).split(1)

    assert [list(part.metadata_columns) for part in parts] == [["trace"], ["user"]]
    found = [rows_of(pack.run(row_read(part, Columns())))[0][3] for part in parts]
    assert found == [row[3] for row in rows]


@pytest.mark.parametrize("is_merged", [False, True])
def test_row_groups_end_at_service_boundaries_except_for_tiny_services(is_merged):
    sizes = {"a": 300, "b": 200, "c": 2, "d": 2}
    rows = [
        ({"service_name": name}, t, "x" * 1_000)
        for name, count in sizes.items()
        for t in range(count)
    ]

    pack = opened(written(batch_of(rows), is_merged=is_merged)[0])

    assert pack.footer.row_groups["rows"].to_list() == [300, 200, 4]
