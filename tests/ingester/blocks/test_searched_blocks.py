"""Searching blocks before reading rows gives the same entries with less work."""

import random
import types
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
from fakes.entry_batches import rows_of
from fakes.searches import search_for

from loki_py.chunks.block.format import BlockFileHeader
from loki_py.chunks.block.reader import BlockFile
from loki_py.chunks.block.writer import encode_block_file
from loki_py.errors import DataUnreadable
from loki_py.ingester.blocks.fragments import SIZE_FOR_LINES, fragments_of_files
from loki_py.ingester.blocks.store import BlockStore, TenantPart
from loki_py.ingester.head.fragments import SelectedStreams
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.scan.scopes import ALWAYS, Scope
from loki_py.scan.spec import Columns, ReadStats

STREAMS = tuple(
    sorted(
        (LabelSet.of({"app": f"a{i}"}) for i in range(4)), key=lambda s: s.fingerprint
    )
)
ROWS = 5000
"""Rows per stream; enough that readers search a block's lines in bulk for a string."""


def line_of(stream, row):
    if row == 4321:
        return f"{stream} needle of é"
    if row % 50 == 7:
        return ""
    return f"{stream} some line that is {row} as it comes"


def file_of_streams():
    lines = [line_of(s, r) for s in range(len(STREAMS)) for r in range(ROWS)]
    batch = EntryBatch(
        STREAMS,
        np.repeat(np.arange(len(STREAMS), dtype=np.uint32), ROWS),
        np.tile(np.arange(ROWS, dtype=np.int64), len(STREAMS)),
        pa.array(lines, pa.large_string()),
        {"row": pa.array([str(r % 9) for r in range(len(lines))], pa.large_string())},
    )
    header = BlockFileHeader("i-0", generation=1, segment_max=1)
    buffers = encode_block_file(header, [("t", batch)], block_bytes=150_000)
    return b"".join(map(bytes, buffers))


DATA = file_of_streams()


def local_of(tmp_path, data):
    file = BlockFile(pa.py_buffer(data))
    return types.SimpleNamespace(
        generation=1, file=file, path=tmp_path / "1.blocks", parts={}
    )


def fragments_of(
    tmp_path, *, data=DATA, local=None, streams=(0, 1, 2, 3), start_ns=0, end_ns=ROWS
):
    local = local or local_of(tmp_path, data)
    refs = np.arange(len(STREAMS), dtype=np.uint32)
    local_of_ref = np.full(len(STREAMS), -1, np.int32)
    local_of_ref[list(streams)] = np.arange(len(streams))
    wanted = SelectedStreams(
        tuple(STREAMS[s] for s in streams),
        np.array(streams, np.uint32),
        local_of_ref,
        start_ns,
        end_ns,
    )
    part = TenantPart(refs, line_bytes=0, min_ns=0, max_ns=ROWS - 1, chunks=0)
    files = [(local, part)]
    return fragments_of_files(BlockStore(tmp_path), files, "t", wanted, SIZE_FOR_LINES)[
        0
    ]


def rows_containing(batches, text):
    return [row for batch in batches for row in rows_of(batch) if text in row[2]]


@pytest.mark.parametrize("streams", [(0, 1, 2, 3), (0, 2), (3,)])
@pytest.mark.parametrize("times", [(0, ROWS), (4000, 4400), (0, 4322), (4322, ROWS)])
@pytest.mark.parametrize("in_place", [True, False])
def test_search_finds_the_same_rows_as_a_full_read(tmp_path, streams, times, in_place):
    fragments = fragments_of(
        tmp_path, streams=streams, start_ns=times[0], end_ns=times[1]
    )
    columns = Columns(in_place=in_place, search=search_for("needle"))

    found = [fragment.read(columns, ReadStats()) for fragment in fragments]

    whole = [fragment.read(Columns(), ReadStats()) for fragment in fragments]
    assert rows_containing(found, "needle") == rows_containing(whole, "needle")
    if times == (0, ROWS):
        assert sum(map(len, found)) < sum(map(len, whole)) / 4


@pytest.mark.parametrize("streams", [(0, 1, 2, 3), (0, 2), (3,)])
@pytest.mark.parametrize("times", [(0, ROWS), (3_000, 3_900), (5_000, 6_000)])
@pytest.mark.parametrize("in_place", [True, False])
def test_shorter_string_is_searched_if_the_longer_one_matches_most_lines(
    tmp_path, streams, times, in_place
):
    fragments = fragments_of(
        tmp_path, streams=streams, start_ns=times[0], end_ns=times[1]
    )
    search = search_for("some line", "is 3")
    fragments_of(tmp_path)[0].read(Columns(search=search), ReadStats())
    columns = Columns(in_place=in_place, search=search)
    stats, plain = ReadStats(), ReadStats()

    found = [fragment.read(columns, stats) for fragment in fragments]

    whole = [fragment.read(Columns(), plain) for fragment in fragments]
    if times == (0, ROWS):
        rows = [row for batch in found for row in rows_of(batch)]
        assert rows == rows_containing(whole, "some line that is 3")
    else:
        assert rows_containing(found, "is 3") == rows_containing(whole, "is 3")
    assert (stats.block_rows, stats.block_bytes) == (
        plain.block_rows,
        plain.block_bytes,
    )


def test_blocks_without_a_match_are_searched_but_not_read(tmp_path):
    (fragment,) = fragments_of(tmp_path)
    stats, plain = ReadStats(), ReadStats()

    batch = fragment.read(Columns(search=search_for("needle of é")), stats)

    fragment.read(Columns(), plain)
    assert len(rows_containing([batch], "needle")) == 4
    assert 0 < stats.blocks_without < stats.blocks_searched == len(fragment.part.blocks)
    assert (stats.block_rows, stats.block_bytes) == (
        plain.block_rows,
        plain.block_bytes,
    )


@pytest.mark.parametrize("times", [(0, 2_500), (4_000, 4_400), (6_000, 6_001)])
def test_only_lines_in_the_time_range_are_searched(tmp_path, times):
    """The read statistics equal those of a read without search."""
    found, plain = ReadStats(), ReadStats()
    for fragment in fragments_of(tmp_path, start_ns=times[0], end_ns=times[1]):
        fragment.read(Columns(search=search_for("needle")), found)
        fragment.read(Columns(), plain)

    assert (found.block_rows, found.block_bytes) == (
        plain.block_rows,
        plain.block_bytes,
    )


def test_blocks_without_a_row_in_the_time_range_yield_no_rows(tmp_path):
    """A time range may fall between a run's first and last entry and be empty."""
    (whole,) = fragments_of(tmp_path)
    cut = replace(whole, part=replace(whole.part, min_ns=9_000, is_cut=True))

    batch = cut.read(Columns(search=search_for("x")), ReadStats())

    assert len(batch) == 0


def test_search_without_a_match_returns_an_empty_batch(tmp_path):
    (fragment,) = fragments_of(tmp_path)
    stats = ReadStats()

    batch = fragment.read(Columns(search=search_for("not there")), stats)

    assert len(batch) == len(batch.line) == 0
    assert batch.streams is fragment.streams
    assert stats.blocks_without == stats.blocks_searched


def test_search_is_abandoned_for_a_string_that_is_in_almost_every_line(tmp_path):
    (fragment,) = fragments_of(tmp_path)
    stats = ReadStats()
    search = search_for("some line")

    batch = fragment.read(Columns(search=search), stats)

    assert search.needle_for(STREAMS, ()) is None
    assert len(batch) == len(STREAMS) * ROWS
    assert stats.blocks_searched == 0


def test_the_longest_of_several_strings_is_searched(tmp_path):
    (fragment,) = fragments_of(tmp_path)

    batch = fragment.read(Columns(search=search_for("needle", "1 needle")), ReadStats())

    assert "1 needle of é" in {row[2] for row in rows_containing([batch], "needle")}
    assert len(rows_containing([batch], "needle")) < len(STREAMS)


def test_damage_is_detected_in_blocks_that_are_searched_but_not_read(tmp_path):
    at = DATA.index(b"2 some line that is 77 ")
    damaged = bytearray(DATA)
    damaged[at] ^= 1
    (fragment,) = fragments_of(tmp_path, data=bytes(damaged))

    with pytest.raises(DataUnreadable, match=r"block \d+ of 1\.blocks is damaged"):
        fragment.read(Columns(search=search_for("needle")), ReadStats())


@pytest.mark.parametrize(
    "spans", [ALWAYS, ((10, 20), (4_000, 4_500)), ((16, 16), (99, 99))]
)
@pytest.mark.parametrize("mine", [(1, 0, 1), (0, 1, 0), (1, 1, 1), (0, 0, 0)])
def test_restricted_fragment_has_the_rows_of_its_scope(tmp_path, mine, spans):
    (fragment,) = fragments_of(tmp_path, streams=(0, 2, 3), start_ns=15)
    scope = Scope(np.array(mine, np.bool_), spans)

    restricted = fragment.restrict(scope)

    found = rows_of(restricted.read(Columns(), ReadStats())) if restricted else []
    assert found == rows_of(scope.rows_of(fragment.read(Columns(), ReadStats())))


@pytest.mark.parametrize("seed", range(30))
def test_only_the_rows_within_several_windows_are_read(tmp_path, seed):
    (fragment,) = fragments_of(tmp_path, streams=(0, 2, 3), start_ns=15)
    chosen = random.Random(seed)
    times = range(chosen.choice((100, fragment.max_ns)))
    edges = sorted(chosen.sample(times, chosen.choice((4, 10, 80))))
    spans = (*zip(edges[::2], edges[1::2], strict=True),)
    scope = Scope(np.ones(3, np.bool_), spans)
    stats = ReadStats()

    restricted = fragment.restrict(scope)

    wanted = scope.rows_of(fragment.read(Columns(), ReadStats()))
    assert rows_of(restricted.read(Columns(), stats)) == rows_of(wanted)
    assert stats.block_rows == len(wanted)
    searched = restricted.read(Columns(search=search_for("needle")), stats)
    assert rows_containing([searched], "needle") == rows_containing([wanted], "needle")
