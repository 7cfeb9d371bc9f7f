"""The ingester's public interface: pushes, reads, flushes and restarts."""

import asyncio
import dataclasses
import shutil
from types import SimpleNamespace

import pyarrow as pa
import pytest
from fakes.ingester_rig import SECOND, IngesterRig, with_changes
from fakes.ingesters import group_of
from fakes.memory_store import MemoryStore
from fakes.rigs.ingester_rows import ALL, THREE, expected, rows_of
from fakes.scans import batches_of

from loki_py.chunks.pack.reader import Pack
from loki_py.errors import DataUnreadable, DurabilityFailed, NotReady
from loki_py.index.files import decode_index_file
from loki_py.ingester.blocks import cutter
from loki_py.ingester.wal import log
from loki_py.ingester.wal.segment_file import Disk
from loki_py.model.batch import METADATA_COLUMNS_MAX
from loki_py.model.matchers import Matcher, MatchType
from loki_py.scan.spec import Columns, ReadStats, Skipped


async def test_pushed_entries_are_read_back(tmp_path):
    """A scan returns the pushed entries, filtered by stream and time."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        response = await ingester.push(group_of("t", rig.batch(*THREE)))

        assert response.rejected == {}
        assert await rows_of(ingester) == expected(rig, *THREE)
        only_a = dataclasses.replace(
            ALL, matchers=(Matcher("app", MatchType.EQUAL, "a"),)
        )
        assert await rows_of(ingester, only_a) == expected(rig, THREE[0], THREE[2])
        late = dataclasses.replace(ALL, start_ns=rig.clock.time_ns + 2 * SECOND)
        assert await rows_of(ingester, late) == expected(rig, THREE[2])


@pytest.mark.parametrize("is_cut", [False, True], ids=["head", "block"])
async def test_chunks_skipped_by_a_scan_are_counted(tmp_path, is_cut):
    """A chunk outside the time range counts as `outside_time`, whatever its stream."""
    rig = IngesterRig(tmp_path)
    only_a = dataclasses.replace(ALL, matchers=(Matcher("app", MatchType.EQUAL, "a"),))
    late = dataclasses.replace(ALL, start_ns=rig.clock.time_ns + 2 * SECOND)
    none = dataclasses.replace(only_a, start_ns=rig.clock.time_ns + 9 * SECOND)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
        if not is_cut:
            await check_skipped(ingester, only_a, late, none)
    if is_cut:
        async with rig.ingester() as ingester:
            await check_skipped(ingester, only_a, late, none)


async def check_skipped(ingester, only_a, late, none):
    assert (await ingester.select("t", ALL)).skipped == Skipped()
    assert (await ingester.select("t", only_a)).skipped == Skipped(other_streams=1)
    assert (await ingester.select("t", late)).skipped == Skipped(outside_time=1)
    assert (await ingester.select("t", none)).skipped == Skipped(outside_time=2)


async def test_tenants_never_see_each_other(tmp_path):
    """The same labels in two tenants are two streams."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch((0, 1, "mine"))))
        await ingester.push(group_of("other", rig.batch((0, 1, "theirs"))))

        assert await rows_of(ingester) == expected(rig, (0, 1, "mine"))
        assert await rows_of(ingester, tenant="nobody") == []


async def test_stop_cuts_heads_so_that_nothing_is_replayed(tmp_path):
    """After a graceful stop the WAL is empty and block files hold everything."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))

    assert list((tmp_path / "wal").glob("*.wal")) == []
    assert len(list((tmp_path / "blocks").glob("*.blocks"))) == 1
    async with rig.ingester() as ingester:
        assert await rows_of(ingester) == expected(rig, *THREE)


async def test_wal_restores_entries_after_a_crash(tmp_path):
    """Entries that were only in heads are replayed after an unclean shutdown."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester(stop=False) as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE, trace=["x", None, "z"])))
    async with rig.ingester() as ingester:
        assert await rows_of(ingester) == expected(rig, *THREE)
        selection = await ingester.select("t", ALL)
        batch = selection.fragments[0].read(Columns(), ReadStats())
        assert sorted(batch.metadata["trace"].to_pylist(), key=str) == [None, "x", "z"]


async def test_replay_cuts_block_files_when_heads_are_full(tmp_path):
    """A WAL larger than the head size limit is replayed into block files."""
    rig = IngesterRig(tmp_path)
    rows = [(0, i, f"line {i}" * 10) for i in range(200)]
    async with rig.ingester(stop=False) as ingester:
        for row in rows:
            await ingester.push(group_of("t", rig.batch(row)))

    rig.config = with_changes(rig.config, head_bytes_max=1000)
    async with rig.ingester() as ingester:
        assert len(list((tmp_path / "blocks").glob("*.blocks"))) > 2
        assert await rows_of(ingester) == expected(rig, *rows)


async def test_generations_are_cut_by_size_and_wal_segments_deleted(tmp_path):
    """Heads over the size limit move to a block file; their segments are deleted."""
    rig = IngesterRig(tmp_path, head_bytes_max=2000)
    rows = [(i % 2, i, f"line {i}" * 10) for i in range(100)]
    async with rig.ingester() as ingester:
        for row in rows:
            await ingester.push(group_of("t", rig.batch(row)))

        assert await rows_of(ingester) == expected(rig, *rows)
        while len(list((tmp_path / "wal").glob("*.wal"))) > 1:  # noqa: ASYNC110 - no event for it
            await asyncio.sleep(0.01)


async def test_segment_that_cannot_be_deleted_is_retried_without_a_further_cut(
    tmp_path, monkeypatch
):
    errors, delete = [OSError("I/O error")], log.delete_covered

    def fail_once(*arguments):
        if errors:
            raise errors.pop()
        delete(*arguments)

    monkeypatch.setattr(cutter, "RETRY_SECONDS", 0)
    rig = IngesterRig(tmp_path, head_bytes_max=1)
    async with rig.ingester() as ingester, asyncio.timeout(10):
        monkeypatch.setattr(log, "delete_covered", fail_once)
        await ingester.push(group_of("t", rig.batch((0, 1, "line"))))
        while errors or ingester.disk_error or any(tmp_path.glob("wal/*.wal")):  # noqa: ASYNC110 - no event for it
            await asyncio.sleep(0.01)

        assert await rows_of(ingester) == expected(rig, (0, 1, "line"))


async def test_duplicates_are_stored_once(tmp_path):
    """Duplicates within and across pushes are dropped, in heads and in block files."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(
            group_of("t", rig.batch((0, 1, "x"), (0, 1, "x"), (0, 1, "y")))
        )
        await ingester.push(group_of("t", rig.batch((0, 1, "x"))))

        assert await rows_of(ingester) == expected(rig, (0, 1, "x"), (0, 1, "y"))
    async with rig.ingester() as ingester:
        assert await rows_of(ingester) == expected(rig, (0, 1, "x"), (0, 1, "y"))


async def test_flush_writes_a_pack_and_an_index_file_that_lists_the_pack(tmp_path):
    """Both objects are uploaded, listeners are notified, and entries stay readable."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
        await ingester.flush()

        packs = list(rig.store.list("t/packs/"))
        (index,) = rig.store.list("t/index/")
        assert [(t, key) for t, key, _ in rig.flushed] == [("t", index)]
        chunks = decode_index_file(rig.store.get(index)).chunks
        assert chunks["entries"].sum() == 3
        assert (await ingester.select("t", ALL)).packs_covered == set(packs)
        assert await rows_of(ingester) == expected(rig, *THREE)


async def test_flush_gives_a_column_to_a_frequent_name_that_came_last(tmp_path):
    rig = IngesterRig(tmp_path)
    rare = {f"name{n}": ["1"] for n in range(METADATA_COLUMNS_MAX)}
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch((0, 0, "first"), **rare)))
        await ingester.push(group_of("t", rig.batch(*THREE, trace_id=[*"abc"])))
        await ingester.flush()

    [key] = rig.store.list("t/packs/")
    pack = Pack.open(pa.py_buffer(rig.store.get(key)))
    assert "trace_id" in pack.footer.metadata_names


async def test_flushed_files_stay_in_the_hot_tier_across_a_restart(tmp_path):
    """A start finds flushed block files again and does not flush them twice."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
        await ingester.flush()
    async with rig.ingester() as ingester:
        await ingester.flush()

        assert await rows_of(ingester) == expected(rig, *THREE)
        assert len(list(rig.store.list("t/packs/"))) == 1


async def test_flush_leaves_no_block_file_if_the_hot_tier_is_disabled(tmp_path):
    """With a hot tier of 0 bytes, flushed files and records are deleted at once."""
    rig = IngesterRig(tmp_path, hot_tier_bytes_max=0)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
        await ingester.flush()

        assert list(tmp_path.glob("blocks/[!.]*")) == []
        selection = await ingester.select("t", ALL)
        assert (list(selection.fragments), selection.packs_covered) == ([], frozenset())


async def test_block_files_of_a_flush_are_dropped_at_startup_if_one_is_missing(
    tmp_path,
):
    """Queries then read the flush's pack instead of its remaining block files."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch((0, 1, "first"))))
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch((0, 2, "second"))))
        await ingester.flush()
    next((tmp_path / "blocks").glob("*.blocks")).unlink()

    async with rig.ingester() as ingester:
        selection = await ingester.select("t", ALL)
        assert (list(selection.fragments), selection.packs_covered) == ([], frozenset())
        assert list(tmp_path.glob("blocks/[!.]*")) == []


async def test_failed_fsync_is_never_acknowledged(tmp_path):
    """A push whose fsync fails raises, and the next one works again."""
    rig = IngesterRig(tmp_path)
    failing = [True]

    def sync(_descriptor):
        if failing[0]:
            raise OSError(5, "Input/output error")

    rig.disk = Disk(sync=sync)
    async with rig.ingester() as ingester:
        with pytest.raises(DurabilityFailed):
            await ingester.push(group_of("t", rig.batch((0, 1, "lost?"))))
        failing[0] = False
        while True:
            try:
                await ingester.push(group_of("t", rig.batch((0, 2, "kept"))))
                break
            except DurabilityFailed:
                await asyncio.sleep(0.01)

        assert expected(rig, (0, 2, "kept"))[0] in await rows_of(ingester)


async def test_push_after_stop_is_refused(tmp_path):
    """A stopping ingester must not accept entries that it could lose."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        pass

    with pytest.raises(NotReady):
        await ingester.push(group_of("t", rig.batch((0, 1, "late"))))


class SlowStore(MemoryStore):
    """An object store in which each upload advances the clock by 20 seconds."""

    def __init__(self, clock):
        super().__init__()
        self._clock = clock

    def put(self, key, data):
        super().put(key, data)
        self._clock.advance(20 * SECOND)


async def test_retain_period_starts_at_the_end_of_the_flush(tmp_path):
    """However long the flush took, queriers get the full period to discover it."""
    rig = IngesterRig(tmp_path, hot_tier_bytes_max=0, chunk_retain_ns=35 * SECOND)
    rig.store = SlowStore(rig.clock)
    rows = expected(rig, *THREE)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
        await ingester.flush()
        rig.clock.advance(34 * SECOND)
        await ingester._flushes.flush_due()
        assert await rows_of(ingester) == rows
        rig.clock.advance(SECOND)
        await ingester._flushes.flush_due()

        assert await rows_of(ingester) == []


async def test_large_stream_is_flushed_in_slices_of_time(tmp_path, monkeypatch):
    """A stream larger than a slice is sorted slice by slice, and ends up in order."""
    monkeypatch.setattr("loki_py.ingester.flush.flusher.SLICE_BYTES", 500)
    rig = IngesterRig(tmp_path)
    rows = [(0, (i * 37) % 100, f"line {i:03d} " * 5) for i in range(100)]
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*rows)))
        await ingester.flush()

        (pack,) = rig.store.list("t/packs/")
    import io

    import pyarrow.parquet as pq

    table = pq.read_table(io.BytesIO(rig.store.get(pack)))
    assert table["line"].to_pylist() == [
        line for _, _, line in sorted(rows, key=lambda r: r[1])
    ]


@pytest.mark.parametrize("pattern", ["*.blocks", "*.flushed"])
async def test_corrupt_file_of_a_flush_is_no_loss(tmp_path, pattern):
    """A damaged footer or flush record does not keep the ingester from starting."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch((0, 1, "first"))))
        await ingester.flush()
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch((0, 2, "second"))))
    path = min((tmp_path / "blocks").glob(pattern))
    changed = bytearray(path.read_bytes())
    changed[-5] ^= 1
    path.write_bytes(changed)

    async with rig.ingester() as ingester:
        assert expected(rig, (0, 2, "second"))[0] in await rows_of(ingester)
        # The block file is flushed, so it is only a copy.
        is_kept = path.with_name(path.name + ".damaged").exists()
        assert (path.exists(), is_kept) == (False, pattern == "*.flushed")
        assert (await ingester.select("t", ALL)).missing == ()
        await ingester.flush()


async def test_read_of_a_damaged_block_fails_with_an_error_that_names_the_block(
    tmp_path,
):
    """A corrupted block must cause an error, never a wrong line."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch((0, 1, "a needle in the hay"))))
    path = next((tmp_path / "blocks").glob("*.blocks"))
    data = path.read_bytes()
    path.write_bytes(data.replace(b"needle", b"noodle"))

    async with rig.ingester() as ingester:
        with pytest.raises(DataUnreadable, match=r"block 0 of 0000000001-\w+\.blocks"):
            await rows_of(ingester)


async def test_disk_usage_matches_df(tmp_path, monkeypatch):
    """Space that the filesystem reserves for root does not count as available."""
    rig = IngesterRig(tmp_path, disk_ratio_max=0.9)

    def tick_with(ingester, **usage):
        with monkeypatch.context() as patch:
            patch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(**usage))
            ingester._tick()

    async with rig.ingester(stop=False) as ingester:
        tick_with(ingester, total=100, used=84, free=11)
        assert ingester._intake.disk_error == ""
        tick_with(ingester, total=100, used=90, free=5)
        assert "94.7% full" in ingester._intake.disk_error
        await ingester.stop()


@pytest.mark.parametrize(("second", "count"), [(2, 4), (3, 3)])
async def test_entry_in_two_overlapping_block_files_counts_once(
    tmp_path, second, count
):
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch((0, 1, "x"), (0, 3, "x"))))
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch((0, second, "x"), (0, 4, "x"))))
    async with rig.ingester() as ingester:
        scan = dataclasses.replace(ALL, columns=Columns(line=False))
        batches = batches_of((await ingester.select("t", scan)).fragments, scan)

    assert sum(map(len, batches)) == count
