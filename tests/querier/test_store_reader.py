"""Reading flushed data through the index and packs: selection, limits and damage."""

import threading
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
from fakes.buckets import Bucket
from fakes.rigs.stored_entries import ANY, NOW, STREAMS, S, entries, lines_of, scan
from fakes.scans import Batches, batches_of, inline_threads, opened, run_leaf
from fakes.searches import prefilter_with

from loki_py.base.runtime.clock import ManualClock
from loki_py.chunks.pack import order as pack_order
from loki_py.chunks.pack.bloom_filters import PARTITIONS
from loki_py.chunks.pack.reader import Pack, row_read
from loki_py.errors import DataUnreadable, Unavailable
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of
from loki_py.model.matchers import Matcher, MatchType
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.memory import QueryMemory, Reservation
from loki_py.querier.plan import pack_caches, pack_fragments, sizes
from loki_py.querier.sources import index as store_index
from loki_py.querier.sources import packs as reader_module
from loki_py.querier.sources.packs import StoreReader
from loki_py.scan.spec import Columns, ReadStats, Skipped
from loki_py.storage.fetch import REQUESTS_MAX
from loki_py.storage.inventory import keys_of


@pytest.fixture
def bucket():
    return Bucket()


@pytest.fixture
def clock():
    return ManualClock(NOW)


@pytest.fixture
def reader(bucket, clock):
    reader = StoreReader(bucket.store, clock)
    yield reader
    reader.close()


def scanned(fragments, scan, stats=None):
    batches = batches_of(fragments, scan, stats)
    return sorted(line for batch in batches for line in batch.line.to_pylist())


async def test_flushed_entries_are_read_back(bucket, reader):
    batch = entries(10)
    bucket.flush(batch)
    stats = ReadStats()

    found = await reader.select("t", scan())

    assert lines_of(found.fragments, stats=stats) == sorted(batch.line.to_pylist())
    assert stats.block_rows == 40
    assert stats.block_bytes == found.line_bytes
    assert stats.compressed_bytes > 0
    assert (stats.packs_fetched, found.streams_matched) == (1, 4)


async def test_select_filters_by_stream_and_time(bucket, reader):
    bucket.flush(entries(10))
    one = (Matcher("app", MatchType.EQUAL, "app2"),)

    found = await reader.select("t", scan(one, start=3, end=5))

    assert lines_of(found.fragments) == ["line 23 of many", "line 24 of many"]


async def test_nothing_of_a_pack_is_fetched_before_a_fragment_is_read(bucket, reader):
    bucket.flush(entries(10))
    for key in bucket.keys("packs"):
        bucket.store.delete(key)

    found = await reader.select("t", scan())

    assert [fragment.rows_max for fragment in found.fragments] == [40]
    assert found.fragments[0].max_ns == NOW + 9 * S
    with pytest.raises(DataUnreadable, match=r"t/packs/.* is gone"):
        lines_of(found.fragments)


async def test_packs_that_another_source_covers_are_skipped(bucket, reader):
    bucket.flush(entries(10))

    found = await reader.select("t", scan(), skip=frozenset(bucket.keys("packs")))

    assert (found.fragments, found.chunks_matched) == ([], 0)
    assert found.skipped == Skipped(held_locally=4)


@pytest.mark.parametrize("names", ["app2", "app.", "none"])
async def test_skipped_chunks_are_counted_by_reason(bucket, reader, names):
    """A skipped chunk is counted once: as another stream, or as outside the time.

    This holds however many streams match.
    """
    bucket.flush(entries(10))
    bucket.flush(entries(10, start=100))
    streams = {"app2": 1, "app.": 4, "none": 0}[names]
    wanted = (Matcher("app", MatchType.REGEXP, names),)

    skipped = (await reader.select("t", scan(wanted, start=3, end=5))).skipped

    assert skipped == Skipped(outside_time=streams, other_streams=2 * (4 - streams))


async def test_no_chunks_are_counted_as_skipped_if_all_match(bucket, reader):
    bucket.flush(entries(10))

    assert (await reader.select("t", scan())).skipped == Skipped()


async def test_tenants_do_not_see_each_other(bucket, reader):
    bucket.flush(entries(10), tenant="other")

    assert (await reader.select("t", scan())).fragments == []


async def test_a_new_index_file_is_seen_after_the_refresh(bucket, reader, clock):
    assert (await reader.select("t", scan())).fragments == []
    bucket.flush(entries(1))

    before = await reader.select("t", scan())
    clock.advance(store_index.INDEX_REFRESH_NS + 1)
    after = await reader.select("t", scan())

    assert (before.fragments, len(after.fragments)) == ([], 1)


async def test_index_is_not_listed_again_until_the_refresh_interval_passes(
    bucket, reader, clock
):
    bucket.flush(entries(10))
    before = reader.index.is_prepared("t", 0)

    await reader.index.get("t", 0)

    for key in bucket.keys("index"):
        bucket.store.delete(key)
    found = await reader.select("t", scan())
    assert (before, reader.index.is_prepared("t", 0)) == (False, True)
    assert len(found.fragments) == 1, "nothing is listed again"
    clock.advance(store_index.INDEX_REFRESH_NS + 1)
    assert not reader.index.is_prepared("t", 0)


@pytest.mark.parametrize("at_once", [0, 10_000])
async def test_index_search_gives_the_same_result_inline_and_on_a_thread(
    bucket, reader, monkeypatch, at_once
):
    monkeypatch.setattr(reader_module, "INLINE_CHUNKS_MAX", at_once)
    batch = entries(10)
    bucket.flush(batch)
    none = (Matcher("app", MatchType.EQUAL, "none"),)

    found = await reader.select("t", scan())
    skipped = await reader.select("t", scan(), skip=frozenset(bucket.keys("packs")))

    assert lines_of(found.fragments) == sorted(batch.line.to_pylist())
    assert (len(skipped.fragments), skipped.skipped) == (0, Skipped(held_locally=4))
    assert (await reader.select("t", scan(none))).skipped == Skipped(other_streams=4)


async def test_own_flush_is_visible_without_a_refresh(bucket, reader):
    await reader.select("t", scan())

    reader.index.index_added("t", *bucket.flush(entries(1)))

    assert len((await reader.select("t", scan())).fragments) == 1


async def test_a_deleted_index_file_is_forgotten(bucket, reader, clock):
    key, _ = bucket.flush(entries(1))
    assert len((await reader.select("t", scan())).fragments) == 1
    bucket.store.delete(key)
    clock.advance(store_index.INDEX_REFRESH_NS + 1)

    assert (await reader.select("t", scan())).fragments == []


async def test_replaced_index_file_is_decoded_only_after_its_successor_is_deleted(
    bucket, reader, clock, monkeypatch
):
    """The third file replaces the first only transitively, through the second."""
    keys, decoded, decode = [], [], store_index.decode_index_file
    for rows in (1, 2, 3):
        keys += bucket.flush(entries(rows), replaces=keys[-1:])[:1]
    monkeypatch.setattr(
        store_index, "decode_index_file", lambda data: decoded.append(0) or decode(data)
    )

    for count, rows in enumerate((3, 2, 1), 1):
        found = await reader.select("t", scan())

        assert (len(lines_of(found.fragments)), len(decoded)) == (4 * rows, count)
        bucket.store.delete(keys.pop())
        clock.advance(store_index.INDEX_REFRESH_NS + 1)


async def test_failed_index_refresh_does_not_revive_transitively_replaced_files(
    bucket, reader, monkeypatch
):
    keys, get = [], bucket.store.get
    for rows in (3, 2, 1):
        keys += bucket.flush(entries(rows), replaces=keys[-1:])[:1]

    def failing(key):
        if key != keys[-1]:
            raise Unavailable("not now")
        return get(key)

    with monkeypatch.context() as patched:
        patched.setattr(bucket.store, "get", failing)
        with pytest.raises(Unavailable):
            await reader.select("t", scan())

    assert len(lines_of((await reader.select("t", scan())).fragments)) == 4


async def test_rebuilding_a_damaged_index_file_does_not_revive_replaced_packs(
    bucket, reader
):
    replaced, _ = bucket.flush(entries(9))
    bucket.flush(entries(1), replaces=[replaced])
    bucket.damage(bucket.flush(entries(1, start=50))[0], 40)

    assert len(lines_of((await reader.select("t", scan())).fragments)) == 8


async def test_all_index_files_are_read_if_they_exceed_the_concurrent_request_limit(
    bucket, reader
):
    keys = [bucket.flush(entries(1, start=n))[0] for n in range(REQUESTS_MAX + 3)]
    bucket.damage(keys[-2], 40)

    assert len((await reader.select("t", scan())).fragments) == len(keys)


async def test_a_damaged_index_file_is_rebuilt_from_its_packs(bucket, reader, clock):
    """Packs list their own chunks; the damaged file is not read again."""
    key, _ = bucket.flush(entries(1))
    bucket.flush(entries(1, start=5))
    bucket.damage(key, 40)

    found = await reader.select("t", scan())
    clock.advance(store_index.INDEX_REFRESH_NS + 1)
    again = await reader.select("t", scan())

    assert len(lines_of(found.fragments)) == len(lines_of(again.fragments)) == 8
    assert found.missing == again.missing == ()


async def test_damaged_pack_of_a_damaged_index_file_is_reported(bucket, reader):
    """The missing data is reported, and the rest is served."""
    key, _ = bucket.flush(entries(1))
    bucket.flush(entries(1, start=5))
    pack = min(bucket.keys("packs"))
    bucket.damage(key, 40)
    bucket.damage(pack, -6)

    found = await reader.select("t", scan())

    assert len(lines_of(found.fragments)) == 4
    assert any(key in problem for problem in found.missing)
    assert any(pack in problem for problem in found.missing)
    with pytest.raises(DataUnreadable, match=key):
        await reader.series("t", ANY, start_ns=0, end_ns=NOW * 2)


async def test_error_names_the_damaged_pack_and_other_packs_stay_readable(
    bucket, reader
):
    bucket.flush(entries(2))
    bucket.flush(entries(2, start=5))
    first, second = bucket.keys("packs")
    found = await reader.select("t", scan())
    (damaged,) = [fragment for fragment in found.fragments if fragment.origin == first]
    ranges = row_read(opened(damaged).rows, Columns()).ranges
    bucket.damage(first, ranges[-1][0] + 40)
    reader.caches.objects.clear()
    found = await reader.select("t", scan())

    with pytest.raises(DataUnreadable, match=f"pack {first} is damaged"):
        lines_of(fragment for fragment in found.fragments if fragment.origin == first)
    assert len(lines_of(u for u in found.fragments if u.origin == second)) == 8


def counting_leaf(query):
    span = {"start_ns": NOW, "end_ns": NOW + 3_600 * S, "step_ns": 3_600 * S}
    [leaf] = plan_of(parse(query), **span).leaves
    return leaf


@pytest.mark.parametrize("stage", ["", '| trace="nowhere"'], ids=["rollups", "filters"])
async def test_counts_over_many_packs_make_concurrent_requests(bucket, reader, stage):
    for start in range(0, 60, 5):
        bucket.flush(entries(5, start=start))
    leaf = counting_leaf(f'sum(count_over_time({{app=~".+"}} {stage} [1h]))')
    packs = (await reader.select("t", leaf.scan)).fragments
    barrier = threading.Barrier(len(packs), timeout=20)

    for each in packs:
        opened(each)
    read = reader.read
    reader.read = lambda *args: (barrier.wait(), read(*args))[1]
    executor = QueryExecutor(threads_count=2, concurrent_max=1, outstanding_max=1)

    run = run_leaf(packs, leaf.scan, leaf.evaluator, threads=executor.threads_of("t"))
    executor.close()

    assert len(packs) == 12
    assert (run.stats.rows_summed, run.stats.groups_without) == (
        (0, 12) if stage else (240, 0)
    )


async def test_rollups_are_fetched_once_and_their_size_counts_against_the_cache(
    bucket, reader
):
    levels = pa.array([f"{n:100}" for n in range(400)], pa.large_string())
    bucket.flush(entries(100).with_metadata("level", levels))

    async def cost():
        leaf = counting_leaf('sum(count_over_time({app=~".+"} [1h]))')
        packs = (await reader.select("t", leaf.scan)).fragments
        return run_leaf(packs, leaf.scan, leaf.evaluator).stats

    first, second = await cost(), await cost()

    assert first.rows_summed == second.rows_summed == 400
    assert second.compressed_bytes == 0 < first.compressed_bytes
    assert reader.caches.rollups.size > 400 * 100


async def test_error_names_the_damaged_pack_of_several_decoded_together(bucket, reader):
    for number in range(3):
        bucket.flush(entries(2, start=5 * number))
    leaf = counting_leaf('sum(count_over_time({app=~".+"} |~ "l.ne" [1h]))')
    packs = (await reader.select("t", leaf.scan)).fragments
    assert run_leaf(packs, leaf.scan, leaf.evaluator).stats.block_rows == 24
    ranges = row_read(opened(packs[1]).rows, leaf.scan.columns).ranges
    bucket.damage(packs[1].origin, ranges[-1][0] + 40)
    reader.caches.objects.clear()

    with pytest.raises(DataUnreadable, match=f"pack {packs[1].origin} is damaged"):
        run_leaf(packs, leaf.scan, leaf.evaluator)


async def test_pack_whose_size_differs_from_the_index_is_damaged(bucket, reader):
    bucket.flush(entries(2))
    (key,) = bucket.keys("packs")
    bucket.store.put(key, bucket.store.get(key)[:-1])

    found = await reader.select("t", scan())

    with pytest.raises(DataUnreadable, match="the index says"):
        lines_of(found.fragments)


async def test_tenant_index_is_evicted_when_the_index_cache_is_full(
    bucket, clock, monkeypatch
):
    monkeypatch.setattr("loki_py.querier.sources.index.INDEX_BYTES_MAX", 1)
    reader = StoreReader(bucket.store, clock)
    bucket.flush(entries(1))
    bucket.flush(entries(1), tenant="u")
    await reader.select("t", scan())
    await reader.select("u", scan())

    assert [reader.index.is_prepared(name, NOW) for name in "tu"] == [False, True]
    assert reader.index.size_bytes > reader.index.size_bytes_max == 1
    assert len((await reader.select("t", scan())).fragments) == 1


async def test_own_flushes_count_against_the_index_cache(bucket, clock, monkeypatch):
    monkeypatch.setattr("loki_py.querier.sources.index.INDEX_BYTES_MAX", 10_000)
    reader = StoreReader(bucket.store, clock)
    for tenant in "tu":
        await reader.select(tenant, scan())
    assert [reader.index.is_prepared(name, NOW) for name in "tu"] == [True, True]

    for number in range(1, 6):
        bucket.flush(entries(number))
    for key in keys_of(bucket.store, "t", "index"):
        reader.index.index_added("t", key, bucket.store.get(key))

    assert [reader.index.is_prepared(name, NOW) for name in "tu"] == [True, False]


async def test_labels_and_series_come_from_the_index(bucket, reader):
    bucket.flush(entries(1))
    times = {"start_ns": NOW, "end_ns": NOW + S}
    one = (Matcher("app", MatchType.EQUAL, "app2"),)

    assert list(await reader.labels("t", (), name=None, **times)) == ["app"]
    assert list(await reader.labels("t", one, name="app", **times)) == ["app2"]
    assert list(await reader.series("t", one, **times)) == [STREAMS[2]]


async def test_row_groups_without_the_literal_are_not_read(bucket, reader, monkeypatch):
    """If the Bloom filters are damaged, all row groups are read."""
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 50)
    batch = entries(400)
    bucket.flush(batch, is_merged=True)
    needles = prefilter_with(("line 1234 of",))

    found = await reader.select("t", scan(prefilter=needles))
    stats = ReadStats()
    some = scanned(found.fragments, scan(prefilter=needles), stats)
    [key] = bucket.keys("packs")
    footer = Pack.open(pa.py_buffer(bucket.store.get(key))).footer

    assert "line 1234 of many" in some
    assert stats.groups_without > 0
    assert len(some) + stats.rows_without == len(batch)
    for number in range(PARTITIONS):
        bucket.damage(
            key,
            footer.filters.start + number * int(footer.filters.partition_bytes.sum()),
        )
    fresh = StoreReader(bucket.store, ManualClock(NOW))
    found = await fresh.select("t", scan(prefilter=needles))
    assert scanned(found.fragments, scan(prefilter=needles)) == sorted(
        batch.line.to_pylist()
    )
    fresh.close()


@pytest.mark.parametrize(
    ("text", "rows"), [("line 1234 of", 1), ("nowhere", 0), ("of many", 4000)]
)
async def test_search_returns_only_lines_with_the_literal(bucket, reader, text, rows):
    """The search removes a Bloom filter's false positives, before building rows."""
    batch = entries(4000, streams=STREAMS[:1])
    bucket.flush(batch)
    wanted = scan(prefilter=prefilter_with((text,)))

    [fragment] = (await reader.select("t", scan())).fragments
    found = scanned([fragment], wanted)

    assert len(found) == rows
    assert {line for line in batch.line.to_pylist() if text in line} <= set(found)


async def test_entries_in_two_packs_are_returned_once(bucket, reader):
    """This happens if a flush is interrupted after writing its pack, and retried."""
    batch, stats = entries(50), ReadStats()
    bucket.flush(batch)
    bucket.flush(batch)

    found = await reader.select("t", scan())

    assert scanned(found.fragments, scan(), stats) == sorted(batch.line.to_pylist())
    assert stats.duplicates == 200


@pytest.mark.parametrize(("bytes_max", "fetched"), [(1 << 30, 2), (1_000, 4)])
async def test_footers_are_cached_up_to_a_size(
    bucket, clock, monkeypatch, bytes_max, fetched
):
    monkeypatch.setattr(pack_caches, "FOOTERS_BYTES_MAX", bytes_max)
    bucket.flush(entries(1))
    bucket.flush(entries(1, start=5))
    found, stats = (
        await StoreReader(bucket.store, clock).select("t", scan()),
        ReadStats(),
    )

    lines_of([*found.fragments, *found.fragments], stats=stats)

    assert stats.packs_fetched == fetched


async def test_task_fetches_several_row_groups_in_one_request(
    bucket, reader, monkeypatch
):
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 100)
    monkeypatch.setattr(sizes, "TASK_LINE_BYTES", 20_000)
    bucket.flush(batch := entries(1_000))
    found, batches = await reader.select("t", scan()), Batches()

    run = run_leaf(found.fragments, scan(), batches)

    assert sum(map(len, batches.added)) == len(batch)
    assert run.tasks_count == 4
    assert all(" ranges=1 " in task for task in run.listed)


async def test_store_with_fast_reads_is_read_without_request_threads(bucket, reader):
    for rows, start in ((5, 0), (3_000, 10)):
        bucket.flush(entries(rows, start=start))
    wanted, batches = scan(), Batches()
    found = await reader.select("t", wanted)
    expected = scanned(found.fragments, wanted)
    bucket.store.has_slow_reads = False
    reader.close()  # stops its request threads

    run_leaf(found.fragments, wanted, batches, threads=inline_threads(None))

    assert len(expected) == 12_020
    assert sorted(x for b in batches.added for x in b.line.to_pylist()) == expected


async def test_footers_of_many_packs_are_fetched_concurrently(
    bucket, reader, monkeypatch
):
    """Otherwise a search for an id over a month on S3 would wait for each pack."""
    for start in range(0, 60, 5):
        bucket.flush(entries(5, start=start))
    barrier, original = threading.Barrier(12, timeout=60), bucket.store.open_input

    def open_input(key, _tail_bytes):
        barrier.wait()
        return original(key)

    monkeypatch.setattr(bucket.store, "open_input", open_input)
    wanted = scan(prefilter=prefilter_with(("nobody wrote this, here or elsewhere",)))
    found = await reader.select("t", wanted)
    executor = QueryExecutor(threads_count=2, concurrent_max=1, outstanding_max=1)

    run = run_leaf(found.fragments, wanted, Batches(), threads=executor.threads_of("t"))
    executor.close()

    assert run.tasks_count == 0
    assert run.stats.groups_without == run.stats.packs_fetched == 12


@pytest.mark.parametrize("forward", [False, True])
async def test_a_query_with_a_limit_reads_the_leading_row_groups_of_one_pack(
    bucket, reader, monkeypatch, forward
):
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 20)
    for start in (0, 400, 3_600):
        bucket.flush(entries(400, start=start))
    span = {"start_ns": NOW, "end_ns": NOW + 4_000 * S}
    plan = plan_of(parse('{app=~".+"}'), **span, limit=8, forward=forward)
    [leaf] = plan.leaves
    found = await reader.select("t", leaf.scan)

    run = run_leaf(found.fragments, leaf.scan, leaf.evaluator, stops_early=True)

    seconds = {(ns - NOW) // S for ns in plan.finish().data.timestamp_ns.tolist()}
    assert seconds == ({0, 1} if forward else {3_998, 3_999})
    assert run.stats.packs_fetched == 1
    assert run.stats.block_rows <= 4 * 2 * 20


async def test_a_query_that_cannot_reach_its_limit_splits_no_task(
    bucket, reader, monkeypatch
):
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 20)
    bucket.flush(entries(400))
    span = {"start_ns": NOW, "end_ns": NOW + 4_000 * S}
    counts = []
    for stops_early in (True, False):
        [leaf] = plan_of(parse('{app=~".+"}'), **span, limit=5_000).leaves
        found = await reader.select("t", leaf.scan)
        run = run_leaf(
            found.fragments, leaf.scan, leaf.evaluator, stops_early=stops_early
        )
        counts.append((run.tasks_count, leaf.evaluator.rows_matched))

    assert counts[0] == counts[1]


async def test_metadata_is_filtered_before_lines_are_fetched(bucket, reader):
    bucket.flush(entries(100))
    query = parse('{app=~".+"} | trace=~"t1."')
    [leaf] = plan_of(query, start_ns=NOW, end_ns=NOW + 100 * S).leaves
    found, stats = await reader.select("t", leaf.scan), ReadStats()

    assert len(scanned(found.fragments, leaf.scan, stats)) == 10
    assert (stats.block_rows, stats.rows_filtered) == (10, 390)


@pytest.mark.parametrize(("request_bytes", "ranges"), [(16_000, 4), (500_000, 1)])
async def test_gap_is_fetched_only_if_it_costs_less_than_a_request(
    bucket, reader, monkeypatch, request_bytes, ranges
):
    """The gaps are pruned row groups in one query, and unused columns in the other."""
    monkeypatch.setattr(pack_fragments, "REQUEST_BYTES", request_bytes)
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 500)
    batch, rng = entries(1_000), np.random.default_rng(1)
    lines = pa.array([rng.bytes(100).hex() for _ in range(4_000)], pa.large_string())
    bucket.flush(replace(batch, line=lines))
    wanted = scan((Matcher("app", MatchType.REGEXP, "app[0-3]"),), end=400)
    whole = scan(columns=Columns(line=False))

    some, every = [
        run_leaf((await reader.select("t", each)).fragments, each, Batches())
        for each in (wanted, whole)
    ]

    assert [task.split()[3] for task in some.listed] == [f"ranges={ranges}"]
    assert (every.listed[0].split()[3] == "ranges=1") == (ranges == 1)


async def test_a_search_without_hits_soon_stops_splitting_its_tasks(
    bucket, reader, monkeypatch
):
    """Smaller tasks cost more requests; that pays off only if a query stops early."""
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 50)
    monkeypatch.setattr(sizes, "TASK_LINE_BYTES", 8_000)
    bucket.flush(entries(2_000))
    query = parse('{app=~".+"} |~ "[xyz]{3}"')
    [leaf] = plan_of(query, start_ns=NOW, end_ns=NOW + 2_000 * S).leaves
    found = await reader.select("t", leaf.scan)

    run = run_leaf(found.fragments, leaf.scan, leaf.evaluator, stops_early=True)

    assert run.stats.block_rows == 8_000
    assert run.tasks_count < found.line_bytes / 4_000 + 20


async def test_columns_of_a_metadata_filter_are_fetched_once(
    bucket, reader, monkeypatch
):
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 1_000)
    bucket.flush(entries(1_000))
    leaf = counting_leaf(
        'sum by (trace) (count_over_time({app=~".+"} | trace=~"t.*999" [1h]))'
    )
    [pack] = (await reader.select("t", leaf.scan)).fragments
    opened(pack)

    run = run_leaf([pack], leaf.scan, leaf.evaluator)

    assert run.stats.block_rows == 4
    assert run.stats.compressed_bytes < 1.1 * int(run.listed[0].rpartition("bytes=")[2])


@pytest.mark.parametrize(
    ("function", "reads_again"), [("count_over_time", False), ("sum_over_time", True)]
)
async def test_metadata_filter_causes_a_second_read_only_if_lines_are_needed(
    bucket, reader, monkeypatch, function, reads_again
):
    monkeypatch.setattr(pack_fragments, "REQUEST_BYTES", 16_000)
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 1_000)
    batch, rng = entries(1_000), np.random.default_rng(1)
    lines = [f"n=1 {rng.bytes(100).hex()}" for _ in range(4_000)]
    bucket.flush(replace(batch, line=pa.array(lines, pa.large_string())))
    stages = '| trace=~"t.*999"' + (" | logfmt | unwrap n" if reads_again else "")
    leaf = counting_leaf(f'sum({function}({{app="app1"}} {stages} [1h]))')
    [pack] = (await reader.select("t", leaf.scan)).fragments
    opened(pack)

    run = run_leaf([pack], leaf.scan, leaf.evaluator)

    first_bytes = int(run.listed[0].rpartition("bytes=")[2])
    assert run.stats.block_rows == 1
    assert (run.stats.compressed_bytes > first_bytes) == reads_again


async def test_small_scan_is_split_into_two_tasks(bucket, reader, monkeypatch):
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 100)
    bucket.flush(entries(1_000))
    found = await reader.select("t", scan())
    monkeypatch.setattr(sizes, "TASK_LINE_BYTES", 3 * found.line_bytes // 2)

    assert run_leaf(found.fragments, scan(), Batches()).tasks_count == 2


async def test_a_search_reserves_memory_for_its_hits_and_not_for_all_lines(
    bucket, reader
):
    lines = ["a rare line", *["x" * 1_000] * 3_999]
    bucket.flush(replace(entries(1_000), line=pa.array(lines, pa.large_string())))
    leaf = counting_leaf('sum(count_over_time({app=~".+"} |= "rare" [1h]))')
    packs = (await reader.select("t", leaf.scan)).fragments
    context = QueryContext("t", memory=Reservation(QueryMemory(1 << 20), "t"))

    run = run_leaf(packs, leaf.scan, leaf.evaluator, context=context)

    assert run.stats.block_bytes > 3 << 20
    assert leaf.evaluator.rows_matched == 1


async def test_scan_keeps_dozens_of_store_requests_in_flight(
    bucket, reader, monkeypatch
):
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 10)
    monkeypatch.setattr(sizes, "TASK_LINE_BYTES", 1)
    bucket.flush(entries(60))
    found, batches = await reader.select("t", scan()), Batches()
    opened(found.fragments[0])
    barrier, read = threading.Barrier(24, timeout=60), reader.read
    monkeypatch.setattr(reader, "read", lambda *a: (barrier.wait(), read(*a))[1])
    executor = QueryExecutor(threads_count=2, concurrent_max=1, outstanding_max=1)

    run_leaf(found.fragments, scan(), batches, threads=executor.threads_of("t"))
    executor.close()

    assert sum(map(len, batches.added)) == 240


@pytest.mark.parametrize("forward", [False, True])
async def test_entries_of_one_timestamp_keep_their_order_across_tasks(
    bucket, reader, monkeypatch, forward
):
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 10)
    monkeypatch.setattr(sizes, "TASK_LINE_BYTES", 2)
    batch = entries(50, streams=STREAMS[:1])
    bucket.flush(replace(batch, timestamp_ns=np.full(50, NOW)))
    span = {"start_ns": NOW, "end_ns": NOW + S}
    plan = plan_of(parse('{app=~".+"} | drop trace'), **span, limit=15, forward=forward)
    [leaf], [pack] = plan.leaves, (await reader.select("t", scan())).fragments
    stored = opened(pack).read(Columns(), ReadStats()).line.to_pylist()

    run_leaf([pack], leaf.scan, leaf.evaluator, stops_early=True)

    assert plan.finish().data.line.to_pylist() == stored[:: 1 if forward else -1][:15]


@pytest.mark.parametrize("forward", [False, True])
@pytest.mark.parametrize(
    ("stage", "share_max"),
    [("", 0.05), ('|~ "7 of"', 0.3), ('|~ "e 1..7 of"', 1), ('|~ "[xyz]{3}"', 1)],
)
async def test_query_with_a_limit_reads_more_row_groups_if_fewer_lines_match(
    bucket, reader, monkeypatch, forward, stage, share_max
):
    monkeypatch.setattr(pack_fragments, "REQUEST_BYTES", 0)  # the pack is tiny
    monkeypatch.setattr(pack_order, "ROW_GROUP_ROWS_MAX", 50)
    bucket.flush(entries(2_000))
    span = {"start_ns": NOW + 100 * S, "end_ns": NOW + 1_900 * S}
    query, runs, results = parse(f'{{app=~".+"}} {stage}'), [], []
    for stops_early in (True, False):
        plan = plan_of(query, **span, limit=30, forward=forward)
        [leaf] = plan.leaves
        packs = (await reader.select("t", leaf.scan)).fragments
        opened(packs[0])
        runs.append(run_leaf(packs, leaf.scan, leaf.evaluator, stops_early=stops_early))
        results.append(plan.finish().data.line.to_pylist())
    early, whole = (run.stats for run in runs)

    assert results[0] == results[1]
    assert early.block_rows <= share_max * 4 * 1_800
    assert early.compressed_bytes <= 1.1 * share_max * whole.compressed_bytes
