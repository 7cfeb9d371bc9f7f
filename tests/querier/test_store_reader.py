"""Flushed data through index and packs: found, read, bounded, checked."""

import threading
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
from fakes.buckets import Bucket

from loki_py.chunks import pack_order
from loki_py.chunks.bloom_filters import PARTITIONS
from loki_py.chunks.pack_reader import Pack, row_read
from loki_py.errors import DataUnreadable
from loki_py.logql.stages.search import LiteralSearch
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.needles import Needles
from loki_py.model.scan import Columns, ReadStats, Scan, Skipped
from loki_py.model.units import BatchUnit
from loki_py.querier import filter_search, merge
from loki_py.querier import pack_units as units_module
from loki_py.querier import store_reader as reader_module
from loki_py.querier.leaf_run import PIECE_ROWS_MAX
from loki_py.querier.merge import merged
from loki_py.querier.store_reader import StoreReader
from loki_py.runtime.clock import ManualClock

S = 1_000_000_000
NOW = 1_700_000_000 * S
STREAMS = tuple(LabelSet.of({"app": f"app{i}"}) for i in range(4))
ANY = (Matcher("app", MatchType.REGEXP, ".+"),)


def entries(rows, *, start=0, streams=STREAMS):
    """`rows` entries of each stream, one a second."""
    count = rows * len(streams)
    times = np.tile(np.arange(start, start + rows), len(streams)) * S + NOW
    return EntryBatch(
        streams,
        np.repeat(np.arange(len(streams), dtype=np.uint32), rows),
        times.astype(np.int64),
        pa.array([f"line {i} of many" for i in range(count)], pa.large_string()),
        {"trace": pa.array([f"t{i}" for i in range(count)], pa.large_string())},
    )


@pytest.fixture
def bucket():
    return Bucket()


@pytest.fixture
def clock():
    return ManualClock(NOW)


@pytest.fixture
def reader(bucket, clock):
    made = StoreReader(bucket.store, clock)
    yield made
    made.close()


def scan(matchers=ANY, start=0, end=10_000, **more):
    return Scan(matchers, NOW + start * S, NOW + end * S, **more)


def lines_of(units, columns=Columns(), stats=None):  # noqa: B008
    stats = stats or ReadStats()
    batches = [unit.read(columns, stats) for unit in units]
    return sorted(line for batch in batches for line in batch.line.to_pylist())


async def test_what_was_flushed_is_read_back(bucket, reader):
    batch = entries(10)
    bucket.flush(batch)
    stats = ReadStats()

    found = await reader.select("t", scan())

    assert lines_of(found.units, stats=stats) == sorted(batch.line.to_pylist())
    assert stats.block_rows == 40
    assert stats.block_bytes == found.line_bytes
    assert stats.compressed_bytes > 0
    assert (stats.packs_fetched, found.streams_matched) == (1, 4)


async def test_streams_and_times_select(bucket, reader):
    bucket.flush(entries(10))
    one = (Matcher("app", MatchType.EQUAL, "app2"),)

    found = await reader.select("t", scan(one, start=3, end=5))

    assert lines_of(found.units) == ["line 23 of many", "line 24 of many"]


async def test_nothing_of_a_pack_is_fetched_before_a_unit_is_read(bucket, reader):
    bucket.flush(entries(10))
    for key in bucket.keys("packs"):
        bucket.store.delete(key)

    found = await reader.select("t", scan())

    assert [unit.rows_max for unit in found.units] == [40]
    assert found.units[0].max_ns == NOW + 9 * S
    with pytest.raises(DataUnreadable, match=r"t/packs/.* is gone"):
        lines_of(found.units)


async def test_packs_that_another_source_covers_are_skipped(bucket, reader):
    bucket.flush(entries(10))

    found = await reader.select("t", scan(), skip=frozenset(bucket.keys("packs")))

    assert (found.units, found.chunks_matched) == ([], 0)
    assert found.skipped == Skipped(held_locally=4)


@pytest.mark.parametrize("names", ["app2", "app.", "none"])
async def test_chunks_that_do_not_match_are_counted(bucket, reader, names):
    """By stream and by time, each once, however many streams match."""
    bucket.flush(entries(10))
    bucket.flush(entries(10, start=100))
    streams = {"app2": 1, "app.": 4, "none": 0}[names]
    wanted = (Matcher("app", MatchType.REGEXP, names),)

    skipped = (await reader.select("t", scan(wanted, start=3, end=5))).skipped

    assert skipped == Skipped(outside_time=streams, other_streams=2 * (4 - streams))


async def test_store_whose_chunks_all_match_skips_none(bucket, reader):
    bucket.flush(entries(10))

    assert (await reader.select("t", scan())).skipped == Skipped()


async def test_tenants_do_not_see_each_other(bucket, reader):
    bucket.flush(entries(10), tenant="other")

    assert (await reader.select("t", scan())).units == []


async def test_a_new_index_file_is_seen_after_the_refresh(bucket, reader, clock):
    assert (await reader.select("t", scan())).units == []
    bucket.flush(entries(1))

    before = await reader.select("t", scan())
    clock.advance(reader_module.INDEX_REFRESH_NS + 1)
    after = await reader.select("t", scan())

    assert (before.units, len(after.units)) == ([], 1)


async def test_an_index_is_prepared_until_its_listing_is_old(bucket, reader, clock):
    bucket.flush(entries(10))
    before = reader.is_prepared("t")

    await reader.prepare("t")

    for key in bucket.keys("index"):
        bucket.store.delete(key)
    found = await reader.select("t", scan())
    assert (before, reader.is_prepared("t")) == (False, True)
    assert len(found.units) == 1, "nothing is listed again"
    clock.advance(reader_module.INDEX_REFRESH_NS + 1)
    assert not reader.is_prepared("t")


@pytest.mark.parametrize("at_once", [0, 10_000])
async def test_long_and_short_indices_are_looked_through_alike(
    bucket, reader, monkeypatch, at_once
):
    monkeypatch.setattr(reader_module, "CHUNKS_AT_ONCE_MAX", at_once)
    batch = entries(10)
    bucket.flush(batch)
    none = (Matcher("app", MatchType.EQUAL, "none"),)

    found = await reader.select("t", scan())
    skipped = await reader.select("t", scan(), skip=frozenset(bucket.keys("packs")))

    assert lines_of(found.units) == sorted(batch.line.to_pylist())
    assert (len(skipped.units), skipped.skipped) == (0, Skipped(held_locally=4))
    assert (await reader.select("t", scan(none))).skipped == Skipped(other_streams=4)


async def test_what_this_process_flushes_is_seen_at_once(bucket, reader):
    await reader.select("t", scan())

    reader.index_added("t", *bucket.flush(entries(1)))

    assert len((await reader.select("t", scan())).units) == 1


async def test_a_deleted_index_file_is_forgotten(bucket, reader, clock):
    key, _ = bucket.flush(entries(1))
    assert len((await reader.select("t", scan())).units) == 1
    bucket.store.delete(key)
    clock.advance(reader_module.INDEX_REFRESH_NS + 1)

    assert (await reader.select("t", scan())).units == []


async def test_a_damaged_index_file_is_made_up_for_by_its_packs(bucket, reader, clock):
    """Packs tell their own chunks; the damaged file is not read again."""
    key, _ = bucket.flush(entries(1))
    bucket.flush(entries(1, start=5))
    bucket.damage(key, 40)

    found = await reader.select("t", scan())
    clock.advance(reader_module.INDEX_REFRESH_NS + 1)
    again = await reader.select("t", scan())

    assert len(lines_of(found.units)) == len(lines_of(again.units)) == 8
    assert found.missing == again.missing == ()


async def test_a_pack_that_only_a_damaged_index_file_names_is_named(bucket, reader):
    """What cannot be found any more is said, and the rest is served."""
    key, _ = bucket.flush(entries(1))
    bucket.flush(entries(1, start=5))
    pack = bucket.keys("packs")[0]
    bucket.damage(key, 40)
    bucket.damage(pack, -6)

    found = await reader.select("t", scan())

    assert len(lines_of(found.units)) == 4
    assert any(key in problem for problem in found.missing)
    assert any(pack in problem for problem in found.missing)
    with pytest.raises(DataUnreadable, match=key):
        await reader.series("t", ANY, start_ns=0, end_ns=NOW * 2)


async def test_a_damaged_pack_is_named_and_the_rest_is_served(bucket, reader):
    bucket.flush(entries(2))
    bucket.flush(entries(2, start=5))
    first, second = bucket.keys("packs")
    found = await reader.select("t", scan())
    (damaged,) = [unit for unit in found.units if unit.origin == first]
    ranges = row_read(damaged.pieces()[0].selection, Columns()).ranges
    bucket.damage(first, ranges[-1][0] + 40)
    reader._packs = reader_module._OpenPacks(bucket.store, ManualClock(NOW))
    found = await reader.select("t", scan())

    with pytest.raises(DataUnreadable, match=f"pack {first} is damaged"):
        lines_of(unit for unit in found.units if unit.origin == first)
    assert len(lines_of(u for u in found.units if u.origin == second)) == 8


async def test_a_pack_of_another_length_is_damaged(bucket, reader):
    bucket.flush(entries(2))
    (key,) = bucket.keys("packs")
    bucket.store.put(key, bucket.store.get(key)[:-1])

    found = await reader.select("t", scan())

    with pytest.raises(DataUnreadable, match="the index says"):
        lines_of(found.units)


async def test_many_chunks_become_units_of_bounded_size(bucket, reader, monkeypatch):
    monkeypatch.setattr(units_module, "UNIT_LINE_BYTES", 300)
    batch = entries(20)
    bucket.flush(batch)

    found = await reader.select("t", scan())

    assert len(found.units) > 1
    assert lines_of(found.units) == sorted(batch.line.to_pylist())


async def test_a_unit_in_pieces_holds_the_same_rows(bucket, reader):
    batch = entries(20_000)
    bucket.flush(batch)
    (unit,) = (await reader.select("t", scan(end=30_000), stops_early=True)).units

    pieces = unit.pieces()

    assert len(pieces) > 1
    assert lines_of(pieces) == sorted(batch.line.to_pylist())
    assert {piece.origin for piece in pieces} == {unit.origin}
    assert max(piece.max_ns for piece in pieces) == unit.max_ns
    assert all(piece.rows_max >= len(lines_of([piece])) for piece in pieces)


async def test_a_narrowed_unit_holds_the_rows_of_that_time(bucket, reader):
    bucket.flush(entries(10, streams=STREAMS[:1]))
    (unit,) = (await reader.select("t", scan(start=2))).units

    narrowed = unit.narrowed(start_ns=0, end_ns=NOW + 4 * S)

    assert lines_of([narrowed]) == ["line 2 of many", "line 3 of many"]


async def test_entries_in_two_packs_come_out_once(bucket, reader):
    """A flush that was interrupted after its pack is done again."""
    batch = entries(50)
    bucket.flush(batch)
    bucket.flush(batch)
    found = await reader.select("t", scan())
    stats = ReadStats()

    assert lines_of(merged(found.units, scan()), stats=stats) == sorted(
        batch.line.to_pylist()
    )
    assert stats.duplicates == 200


@pytest.mark.parametrize("newest_first", [True, False])
async def test_units_of_many_packs_are_made_when_they_are_needed(
    bucket, reader, monkeypatch, newest_first
):
    """Those of which other packs may repeat entries are compared, as always."""
    monkeypatch.setattr(merge, "MADE_AT_ONCE_MAX", 1)
    for start in (0, 50, 100, 150, 150, 200):
        bucket.flush(entries(50, start=start))
    asked = scan(newest_first=newest_first)
    found = await reader.select("t", asked, stops_early=True)
    local = BatchUnit(entries(20, start=240), origin="head")

    units = merge.merged_with_packs([local], found.units, asked)
    made = len(found.units._units)
    expected = merged([local, *found.units], asked)

    assert made == 3
    assert [unit.min_ns for unit in units] == [unit.min_ns for unit in expected]
    assert lines_of(units) == lines_of(expected)
    assert len(lines_of(units)) == 4 * 270


async def test_open_packs_are_bounded(bucket, reader, monkeypatch):
    monkeypatch.setattr(reader_module, "PACKS_OPEN_MAX", 1)
    bucket.flush(entries(1))
    bucket.flush(entries(1, start=5))
    found = await reader.select("t", scan())
    stats = ReadStats()

    lines_of([*found.units, *found.units], stats=stats)

    assert stats.packs_fetched == 4
    assert len(reader._packs._kept) == 1


@pytest.mark.parametrize("bound", ["FOOTER_BYTES_MAX", "PARSED_BYTES_MAX"])
async def test_kept_footers_are_bounded(bucket, reader, monkeypatch, bound):
    monkeypatch.setattr(reader_module, bound, 1)
    bucket.flush(entries(1))
    found = await reader.select("t", scan())

    assert len(lines_of(found.units)) == 4
    assert not reader._packs._kept


async def test_chunk_tables_are_bounded(bucket, reader, monkeypatch):
    monkeypatch.setattr("loki_py.querier.store_index.INDEX_BYTES_MAX", 1)
    bucket.flush(entries(1))
    await reader.select("t", scan())
    await reader.select("u", scan())

    assert list(reader.index._tenants) == ["u"]
    assert len((await reader.select("t", scan())).units) == 1


async def test_labels_and_series_come_from_the_index(bucket, reader):
    bucket.flush(entries(1))
    times = {"start_ns": NOW, "end_ns": NOW + S}
    one = (Matcher("app", MatchType.EQUAL, "app2"),)

    assert list(await reader.labels("t", (), name=None, **times)) == ["app"]
    assert list(await reader.labels("t", one, name="app", **times)) == ["app2"]
    assert list(await reader.series("t", one, **times)) == [STREAMS[2]]


async def test_row_groups_without_the_text_are_not_read(bucket, reader, monkeypatch):
    """Packs tell which have it; where that is damaged, all are read."""
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 50)
    batch = entries(400)
    bucket.flush(batch, is_merged=True)
    needles = Needles((("line 1234 of",),))

    found = await reader.select("t", scan(needles=needles))
    stats = ReadStats()
    some = lines_of(found.units, stats=stats)
    [key] = bucket.keys("packs")
    footer = Pack.open(pa.py_buffer(bucket.store.get(key))).footer
    pieces = [piece for unit in found.units for piece in unit.pieces()]

    assert "line 1234 of many" in some
    assert stats.groups_without > 0
    assert len(some) + stats.rows_without == len(batch)
    assert lines_of(pieces) == some
    for number in range(PARTITIONS):
        bucket.damage(
            key,
            footer.filters.start + number * int(footer.filters.partition_bytes.sum()),
        )
    fresh = StoreReader(bucket.store, ManualClock(NOW))
    found = await fresh.select("t", scan(needles=needles))
    assert lines_of(found.units) == sorted(batch.line.to_pylist())
    fresh.close()


@pytest.mark.parametrize(
    ("text", "rows"), [("line 1234 of", 1), ("nowhere", 0), ("of many", 4000)]
)
async def test_lines_far_from_the_text_are_left_out(bucket, reader, text, rows):
    """Row groups may seem to have it by their filters; that is seen before rows are."""
    batch = entries(4000, streams=STREAMS[:1])
    bucket.flush(batch)
    search = LiteralSearch([text])

    [unit] = (await reader.select("t", scan())).units
    found = lines_of([unit], Columns(search=search))

    assert len(found) == rows
    assert {line for line in batch.line.to_pylist() if text in line} <= set(found)


async def test_packs_far_away_are_searched_at_once(bucket, reader, monkeypatch):
    """Else an id over a month on S3 would wait for one pack after the other."""
    monkeypatch.setattr(filter_search, "FAR_NS", -1)
    for _ in range(4):
        bucket.flush(entries(5))
    at_once = threading.Barrier(3, timeout=10)
    is_first, opened = iter([True]), bucket.store.open_input

    def open_input(key):
        if not next(is_first, False):
            at_once.wait()
        return opened(key)

    monkeypatch.setattr(bucket.store, "open_input", open_input)
    found = await reader.select(
        "t", scan(needles=Needles((("nobody wrote this, here or elsewhere",),)))
    )
    stats = ReadStats()

    assert lines_of(found.units, stats=stats) == []
    assert stats.groups_without == stats.packs_fetched == 4


COMMON = "what all of these lines have"


async def test_few_long_lines_are_read_in_pieces(bucket, reader):
    """A search looks at a pack as a whole first, which may be too much at once."""
    batch = entries(100)
    lines = [f"{COMMON} {line} " * 500 for line in batch.line.to_pylist()]
    bucket.flush(replace(batch, line=pa.array(lines, pa.large_string())))

    [unit] = (await reader.select("t", scan(needles=Needles(((COMMON,),))))).units

    assert unit.rows_max > PIECE_ROWS_MAX
    assert len(unit.pieces()) > 1


async def test_log_queries_keep_what_they_read_last(bucket, reader):
    """The next one may ask for other streams, which then have other numbers."""
    bucket.flush(entries(10))
    some = (Matcher("app", MatchType.REGEXP, "app[23]"),)
    stats = ReadStats()
    found = [await reader.select("t", scan(some), stops_early=True) for _ in range(2)]
    other = await reader.select("t", scan(some, end=5), stops_early=True)

    first = lines_of(found[0].units, stats=stats)
    fetched_bytes = stats.compressed_bytes
    again = lines_of(found[1].units, stats=stats)

    assert fetched_bytes == stats.compressed_bytes > 0
    assert first == again
    assert len(lines_of(other.units)) == 10


@pytest.mark.parametrize(("is_merged", "fetched"), [(False, 1), (True, 0)])
async def test_idle_pack_of_a_flush_is_closed_when_another_is_opened(
    bucket, reader, clock, is_merged, fetched
):
    bucket.flush(entries(2), is_merged=is_merged)
    bucket.flush(entries(2, start=5))
    early, late = [
        (await reader.select("t", scan(start=s, end=s + 2))).units for s in (0, 5)
    ]
    lines_of(early)
    clock.advance(reader_module.IDLE_S_MAX * S)
    lines_of(late)
    stats = ReadStats()

    assert len(lines_of(early, stats=stats)) == 8
    assert stats.packs_fetched == fetched
