"""No entry is lost when local files vanish, are restored, or reuse a file number."""

import shutil

import pytest
from fakes.ingester_rig import IngesterRig
from fakes.rigs.ingester_rows import ALL, rows_of
from fakes.rigs.restarts import crashed_after, push, stopped_after, stored_lines

from loki_py.errors import DataUnreadable
from loki_py.ingester.flush.scheduler import FlushReason


def only(rig, pattern):
    [path] = rig.folder.glob(pattern)
    return path


def corrupt(path, text):
    path.write_bytes(path.read_bytes().replace(text, b"?" * len(text)))


async def test_old_flush_record_does_not_apply_to_a_new_file_with_the_same_number(
    tmp_path,
):
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await push(rig, ingester, "quiet", "other")
        await push(rig, ingester, "first")
    await stopped_after(rig, "second")
    async with rig.ingester() as ingester:
        await ingester.flush()
        await ingester.drop_replaced("t", list(rig.store.list("t/packs/")))
    assert only(rig, "blocks/*.blocks").name.startswith("0000000001")

    await stopped_after(rig, "new")

    assert max(rig.folder.glob("blocks/*.blocks")).name.startswith("0000000002")
    assert await stored_lines(rig) == {"first", "second", "new"}


async def test_restored_block_file_does_not_cover_a_later_segment(tmp_path):
    rig = IngesterRig(tmp_path)
    await stopped_after(rig, "before", "and more")
    block = only(rig, "blocks/*.blocks")
    backup = block.rename(tmp_path / "backup")
    await crashed_after(rig, "meanwhile")

    backup.rename(block)

    assert await stored_lines(rig) == {"before", "and more", "meanwhile"}


async def test_restored_block_file_is_flushed_even_if_its_generation_was_reused(
    tmp_path,
):
    rig = IngesterRig(tmp_path)
    await stopped_after(rig, "before")
    block = only(rig, "blocks/*.blocks")
    backup = block.rename(tmp_path / "backup")
    await stopped_after(rig, "meanwhile")
    assert await stored_lines(rig) == {"meanwhile"}

    backup.rename(block)

    assert await stored_lines(rig) == {"before", "meanwhile"}


async def test_wal_segments_are_replayed_after_a_start_with_their_volume_missing(
    tmp_path,
):
    rig = IngesterRig(tmp_path)
    await crashed_after(rig, "on the volume")
    volume = (tmp_path / "wal").rename(tmp_path / "volume")
    await stopped_after(rig, "without it", "and more")

    shutil.rmtree(tmp_path / "wal")
    volume.rename(tmp_path / "wal")

    assert await stored_lines(rig) == {"on the volume", "without it", "and more"}


async def test_segment_that_a_block_file_holds_is_not_replayed(tmp_path):
    rig = IngesterRig(tmp_path)
    await crashed_after(rig, "once")
    segment = only(rig, "wal/*.wal")
    data = segment.read_bytes()
    await stopped_after(rig)
    segment.write_bytes(data)

    async with rig.ingester() as ingester:
        assert len(await rows_of(ingester)) == 1
        assert not segment.exists()


async def test_segment_is_replayed_if_its_block_file_is_damaged(tmp_path):
    rig = IngesterRig(tmp_path)
    await crashed_after(rig, "precious")
    segment = only(rig, "wal/*.wal")
    data = segment.read_bytes()
    await stopped_after(rig)
    segment.write_bytes(data)
    corrupt(only(rig, "blocks/*.blocks"), b"precious")

    assert await stored_lines(rig) == {"precious"}


@pytest.mark.parametrize("fault", ["cut", "damaged"])
async def test_restored_segment_is_replayed_even_if_a_broken_copy_was_replayed(
    tmp_path, fault
):
    rig = IngesterRig(tmp_path)
    await crashed_after(rig, "first", "second")
    segment = only(rig, "wal/*.wal")
    data = segment.read_bytes()
    segment.write_bytes(
        data[:-8] if fault == "cut" else data.replace(b"second", b"??????")
    )
    assert await stored_lines(rig) == {"first"}

    segment.write_bytes(data)

    assert await stored_lines(rig) == {"first", "second"}


async def test_queries_warn_of_a_damaged_wal_until_the_quarantine_is_emptied(tmp_path):
    rig = IngesterRig(tmp_path)
    await crashed_after(rig, "first", "second")
    corrupt(only(rig, "wal/*.wal"), b"second")
    await stopped_after(rig)
    copy = only(rig, "wal/quarantine/*")

    async with rig.ingester() as ingester:
        [warning] = (await ingester.select("t", ALL)).missing
    copy.unlink()

    assert copy.name in warning
    async with rig.ingester() as ingester:
        assert (await ingester.select("t", ALL)).missing == ()


@pytest.mark.parametrize("is_running", [False, True])
async def test_block_file_that_a_flush_found_damaged_can_be_restored(
    tmp_path, is_running
):
    """The damaged file stays on disk because it also holds another tenant's entries.

    Any flush record of the file stays too, and must not make the restored copy count as
    flushed.
    """
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await push(rig, ingester, "precious")
        await push(rig, ingester, "unharmed", "other")
    block = only(rig, "blocks/*.blocks")
    backup = shutil.copy(block, tmp_path / "backup")
    corrupt(block, b"precious")

    async with rig.ingester() as ingester:
        await ingester._flushes.flush("t", FlushReason.FORCED)
        if is_running:
            backup.replace(block)
            await ingester.flush()
    if not is_running:
        backup.replace(block)

    assert await stored_lines(rig) == {"precious"}


async def test_copy_of_a_block_file_under_another_name_is_not_flushed_twice(tmp_path):
    rig = IngesterRig(tmp_path)
    await stopped_after(rig, "line")
    shutil.copy(only(rig, "blocks/*.blocks"), tmp_path / "blocks" / "copy.blocks")
    assert await stored_lines(rig) == {"line"}

    async with rig.ingester() as ingester:
        await ingester.flush()
        await ingester.shrink_hot_tier(0)

    assert len(list(rig.store.list("t/packs/"))) == 1
    assert list(tmp_path.glob("blocks/[!.]*")) == []


async def test_intact_segment_that_replaces_a_damaged_one_is_not_deleted(tmp_path):
    rig = IngesterRig(tmp_path)
    await crashed_after(rig, "first", "second")
    segment = only(rig, "wal/*.wal")
    backup = shutil.copy(segment, tmp_path / "backup")
    corrupt(segment, b"second")

    async with rig.ingester():
        backup.replace(segment)

    assert await stored_lines(rig) == {"first", "second"}


async def test_segment_without_a_readable_entry_is_quarantined_at_once(tmp_path):
    rig = IngesterRig(tmp_path)
    await crashed_after(rig, "secret")
    segment = only(rig, "wal/*.wal")
    corrupt(segment, b"sec")

    async with rig.ingester():
        assert not segment.exists()

    assert b"???ret" in only(rig, "wal/quarantine/*").read_bytes()


@pytest.mark.parametrize("is_flushed", [True, False])
async def test_file_is_dropped_after_a_query_finds_damage(tmp_path, is_flushed):
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await push(rig, ingester, "precious")
        if is_flushed:
            await ingester.flush()
    corrupt(only(rig, "blocks/*.blocks"), b"precious")

    async with rig.ingester() as ingester:
        with pytest.raises(DataUnreadable):
            await rows_of(ingester)
        for _ in range(2):
            await ingester._flushes.flush_due()
            rig.clock.advance(60 * 10**9)

        assert await rows_of(ingester) == []
        assert len(ingester.losses.known()) == (0 if is_flushed else 1)
    assert await stored_lines(rig) == ({"precious"} if is_flushed else set())
