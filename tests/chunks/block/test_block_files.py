"""Block files: round trips, partial reads, and damage confined to one block."""

import numpy as np
import pyarrow as pa
import pytest
from fakes.attack import assert_cuts_are_noticed
from fakes.entry_batches import batch_of, entry_rows, rows_of
from fakes.rigs.block_files import HEADER, SMALL, A, B, encoded
from fakes.searches import search_for
from hypothesis import given
from hypothesis import strategies as st

from loki_py.chunks.block import format as blocks
from loki_py.chunks.block import line_checks
from loki_py.chunks.block import rows as block_rows
from loki_py.chunks.block.format import BlockFileHeader
from loki_py.chunks.block.reader import BlockFile
from loki_py.chunks.block.sections import InMemory
from loki_py.chunks.block.writer import encode_block_file
from loki_py.chunks.sorting import sort_and_deduplicate
from loki_py.errors import (
    BadChecksum,
    BadMagic,
    CorruptData,
    TruncatedData,
    UnknownVersion,
)
from loki_py.model.batch import METADATA_COLUMNS_MAX
from loki_py.scan.spec import Columns

NO_METADATA = frozenset()
ALL_TIME = {"start_ns": -(2**63), "end_ns": 2**63}


def opened(data):
    return BlockFile(pa.py_buffer(data))


def rows_read(file, tenant, columns=Columns(), wanted=None, **time):  # noqa: B008
    parts = file.select(tenant, wanted, **(time or ALL_TIME))
    return [row for part in parts for row in rows_of(file.read(part, columns))]


@given(st.lists(entry_rows, max_size=3), st.integers(1, 60))
def test_any_batches_round_trip(parts, block_bytes):
    """For any block size, each tenant reads back its rows in order."""
    batches = [(f"tenant-{i}", batch_of(rows)) for i, rows in enumerate(parts)]

    file = opened(encoded(batches, block_bytes=block_bytes))

    assert file.header == HEADER
    assert file.tenants == tuple(t for t, batch in batches if len(batch))
    for tenant, batch in batches:
        assert rows_read(file, tenant) == rows_of(sort_and_deduplicate(batch)[0])


@given(entry_rows, st.integers(1, 60), st.integers(-1, 6), st.integers(0, 7), st.data())
def test_select_returns_exactly_the_wanted_streams_and_time(
    rows, block_bytes, start_ns, length_ns, data
):
    file = opened(encoded([("t", batch_of(rows))], block_bytes=block_bytes))
    streams = file.streams("t")
    wanted = np.array(data.draw(st.lists(st.booleans(), min_size=len(streams),
                      max_size=len(streams))), dtype=np.bool_)  # fmt: skip
    end_ns = start_ns + length_ns
    expected = [
        row
        for row in rows_read(file, "t")
        if start_ns <= row[1] < end_ns
        and wanted[[dict(s.pairs) for s in streams].index(row[0])]
    ]

    parts = file.select("t", wanted, start_ns=start_ns, end_ns=end_ns)
    batches = [file.read(part, Columns()) for part in parts]

    assert [row for batch in batches for row in rows_of(batch)] == expected
    for part, batch in zip(parts, batches, strict=True):
        assert len(batch) <= part.rows_max
        assert part.is_cut or len(batch) == part.rows_max
        assert all(part.min_ns <= t <= part.max_ns for t in batch.timestamp_ns)
        assert batch.streams is streams


def test_lines_are_not_copied():
    """A whole block is read in place (zero-copy)."""
    buffer = pa.py_buffer(encoded([("t", batch_of([(A, 1, "x"), (B, 1, "y")]))]))
    file = BlockFile(buffer)

    [part] = file.select("t", None, **ALL_TIME)
    batch = file.read(part, Columns())

    for address in (batch.line.buffers()[2].address, batch.timestamp_ns.ctypes.data):
        assert buffer.address <= address < buffer.address + buffer.size


def test_unrequested_columns_are_not_read():
    """A bit flip in the lines does not affect reading timestamps and metadata."""
    data = encoded([("t", batch_of([(A, 1, "needle", {"trace": "7", "span": "8"})]))])
    file = opened(data.replace(b"needle", b"needlE"))

    read = rows_read(file, "t", Columns(line=False, metadata=frozenset({"span"})))

    assert read == [({"app": "a"}, 1, None, {"span": "8"}, {})]
    with pytest.raises(BadChecksum):
        rows_read(file, "t", Columns(metadata=NO_METADATA))


def test_metadata_beyond_the_column_limit_is_read_from_the_map():
    rest = {f"name{i}": str(i) for i in range(METADATA_COLUMNS_MAX)}
    rows = [(A, 1, "x", {"trace": "1"}, rest), (A, 2, "y")]

    file = opened(encoded([("t", batch_of(rows))]))

    assert [row[4] for row in rows_read(file, "t")] == [rest, {}]
    assert file.has_rest("t")
    assert file.metadata_names("t") == ["trace"]


def test_blocks_are_cut_by_bytes_and_by_rows(monkeypatch):
    monkeypatch.setattr(blocks, "BLOCK_ROWS_MAX", 3)
    rows = [(A, t, "") for t in range(7)] + [(B, t, "x" * 50) for t in range(3)]

    file = opened(encoded([("t", batch_of(rows))], block_bytes=100))
    parts = file.select("t", None, **ALL_TIME)

    assert max(part.rows_max for part in parts) == 3
    assert max(part.line_bytes for part in parts) <= 150
    assert file.extent("t").blocks == len(parts)


def test_extent_reports_a_tenants_counts_bytes_and_time_range():
    extent = opened(SMALL).extent("t1")

    assert (extent.streams, extent.rows) == (2, 12)
    assert (extent.min_ns, extent.max_ns) == (0, 5)
    assert extent.line_bytes == sum(len(f"{t} {A}") for t in range(6)) * 2
    assert extent.metadata_bytes == 12 * len("trace0")


def test_runs_have_the_time_bounds_of_the_streams():
    runs = opened(SMALL).stream_runs("t1")

    assert set(runs.stream.tolist()) == {0, 1}
    assert runs.min_ns.min() == 0
    assert runs.max_ns.max() == 5


def test_unknown_tenant_has_no_rows_or_streams():
    file = opened(SMALL)

    assert file.select("nobody", None, **ALL_TIME) == ()
    assert file.streams("nobody") == ()


def test_file_without_entries_is_valid():
    assert opened(encoded([])).tenants == ()


def test_file_truncated_anywhere_is_refused():
    assert_cuts_are_noticed(SMALL, opened, TruncatedData)


def test_file_with_trailing_bytes_is_refused():
    with pytest.raises(TruncatedData):
        opened(SMALL + bytes(8))


def test_unknown_version_is_refused():
    preamble = blocks._PREAMBLE.pack(blocks.MAGIC, 5)
    crc = blocks._U32.pack(blocks.crc32c(preamble))

    with pytest.raises(UnknownVersion, match="version 5; supported is 4"):
        opened(preamble + crc + SMALL[blocks.PREAMBLE_BYTES :])


def test_file_with_wrong_magic_bytes_is_refused():
    with pytest.raises(BadMagic):
        opened(b"PAR1" * 4 + SMALL[blocks.PREAMBLE_BYTES :])


def test_bytes_copied_from_another_block_file_fail_the_checksum():
    """Checksums are seeded per file, so bytes of another file do not verify."""
    other = b"".join(
        bytes(b)
        for b in encode_block_file(
            BlockFileHeader("ingester-1", generation=7, segment_max=42),
            [("t1", sort_and_deduplicate(batch_of([(A, 1, "x")]))[0])],
        )
    )
    start = SMALL.index(b"ingester-0") + 16
    mixed = SMALL[:start] + other[start : start + 64] + SMALL[start + 64 :]

    with pytest.raises(BadChecksum):
        rows_read(opened(mixed), "t1")


def test_flipped_bit_is_detected_and_other_blocks_are_served(nightly):
    """Either the file or one block is rejected; wrong data is never returned."""
    whole = opened(SMALL)
    expected = [rows_of(batch) for batch in _readable(whole)]
    for position in range(0, len(SMALL), 1 if nightly else 5):
        for bit in range(8) if nightly else (position // 5 % 8,):
            changed = bytearray(SMALL)
            changed[position] ^= 1 << bit
            try:
                file = opened(bytes(changed))
            except CorruptData:
                continue
            served = [rows_of(batch) for batch in _readable(file)]
            lost = [rows for rows in expected if rows not in served]
            assert len(lost) == 1, f"flip in byte {position}"
            assert [rows for rows in expected if rows in served] == served


def test_flipped_bit_in_header_footer_or_trailer_rejects_the_file(nightly):
    footer = blocks.decode_trailer(pa.py_buffer(SMALL))
    header = range(blocks.PREAMBLE_BYTES + 48)
    for position in [*header, *range(footer, len(SMALL))]:
        for bit in range(8) if nightly else (position % 8,):
            changed = bytearray(SMALL)
            changed[position] ^= 1 << bit
            with pytest.raises(CorruptData):
                opened(bytes(changed))


LONG = [(A, t, f"line {t} of a") for t in range(40)] + [
    (B, t, f"b's line {t}") for t in range(40)
]


def file_of_long_runs(monkeypatch):
    """Return a block file with a separate checksum for each stream's lines."""
    monkeypatch.setattr(blocks, "RUN_CHECKED_BYTES", 1)
    monkeypatch.setattr(line_checks, "CHECK_COST_BYTES", -1000)
    return encoded([("t1", batch_of(LONG))])


def only(file, labels):
    return np.array([dict(s.pairs) == labels for s in file.streams("t1")])


def test_stream_is_readable_when_lines_of_another_are_damaged(monkeypatch):
    """Streams are verified separately: a read is either correct or rejected."""
    data = file_of_long_runs(monkeypatch)
    start = int(opened(data)._blocks[0].lines_offset)
    served = dict.fromkeys("ab", 0)
    for position in range(start, blocks.decode_trailer(pa.py_buffer(data))):
        changed = bytearray(data)
        changed[position] ^= 1 << position % 8
        file = opened(bytes(changed))
        for labels in (A, B):
            try:
                found = rows_read(file, "t1", wanted=only(file, labels))
            except BadChecksum:
                continue
            assert [row[2] for row in found] == [r[2] for r in LONG if r[0] == labels]
            served[labels["app"]] += 1

    total = {a: sum(len(r[2]) for r in LONG if r[0]["app"] == a) for a in "ab"}
    assert total["b"] <= served["a"] < total["b"] + 16
    assert total["a"] <= served["b"] < total["a"] + 16


def test_damaged_line_that_is_only_searched_is_detected(monkeypatch):
    data = bytearray(file_of_long_runs(monkeypatch))
    data[data.index(b"line 7 of a")] ^= 1
    file = opened(bytes(data))
    a, b = (file.select("t1", only(file, x), **ALL_TIME)[0] for x in (A, B))
    monkeypatch.setattr(block_rows, "SEARCHED_ROWS_MIN", 1)
    searched = Columns(search=search_for("line 39"))

    with pytest.raises(BadChecksum, match="lines from row"):
        file.read(a, searched)
    assert len(file.read(b, searched)) == 1


def test_damage_is_detected_on_every_read_and_spares_other_streams(monkeypatch):
    """This holds even if the file appears unchanged since its last verification."""
    data = bytearray(file_of_long_runs(monkeypatch))
    data[data.index(b"line 7 of a")] ^= 1
    monkeypatch.setattr(InMemory, "state", lambda _: 1)
    file = opened(bytes(data))

    for _ in range(3):
        found = rows_read(file, "t1", wanted=only(file, B))
        assert [row[2] for row in found] == [r[2] for r in LONG if r[0] == B]
        with pytest.raises(BadChecksum):
            rows_read(file, "t1", wanted=only(file, A))


def test_short_runs_have_no_checksums_of_their_own():
    """Checksums for short runs would cost more to compute than they save."""
    file = opened(encoded([("t1", batch_of(LONG))]))

    assert [block.lines_head_bytes for block in file._blocks] == [0]
    assert not file._runs["lines_crc"].any()


def _readable(file):
    for tenant in file.tenants:
        for part in file.select(tenant, None, **ALL_TIME):
            try:
                yield file.read(part, Columns())
            except BadChecksum:
                continue


def test_entry_longer_than_a_block_gets_its_own_block():
    rows = [(A, 1, "x" * 3_000_000, {"trace": "y" * 200_000}), (A, 2, "")]

    file = opened(encoded([("t" * 150, batch_of(rows))]))

    assert [row[2:4] for row in rows_read(file, "t" * 150)] == [
        (rows[0][2], rows[0][3]),
        ("", {}),
    ]
    assert file.extent("t" * 150).blocks == 2


def test_time_ranges_that_cover_the_file_share_a_cached_selection():
    """Users repeat a query with a later end time; the file has not changed."""
    file = opened(SMALL)

    first = file.select("t1", None, start_ns=0, end_ns=100)

    assert file.select("t1", None, start_ns=-5, end_ns=2**63) is first
    assert file.select("t1", None, start_ns=0, end_ns=3) is not first
    assert file.select("t2", None, start_ns=0, end_ns=100) is not first


def test_selection_cache_is_bounded():
    file = opened(SMALL)
    first = file.select("t1", None, start_ns=0, end_ns=1)

    for mask in range(1, 4):
        wanted = np.array([mask & 1, mask & 2], np.bool_)
        for end_ns in range(2, 6):
            file.select("t1", wanted, start_ns=0, end_ns=end_ns)

    again = file.select("t1", None, start_ns=0, end_ns=1)
    assert again is not first
    assert [part.blocks for part in again] == [part.blocks for part in first]
