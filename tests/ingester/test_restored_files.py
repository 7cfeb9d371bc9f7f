"""No entry is lost when local files vanish, are restored, or reuse a number."""

import shutil

import pyarrow as pa
import pytest
from test_ingester_service import ALL, Cell, rows_of

from loki_py.chunks.pack.reader import Pack, row_read
from loki_py.chunks.pack.selection import PackSelection
from loki_py.errors import DataUnreadable
from loki_py.ingester.flush_scheduler import FlushReason
from loki_py.scan.spec import Columns


async def push(cell, ingester, line, tenant="t"):
    cell.clock.advance(10**9)
    assert (await ingester.push(tenant, cell.batch((0, 0, line)))).rejected == {}


async def stopped_after(cell, *lines, tenant="t"):
    async with cell.ingester() as ingester:
        for line in lines:
            await push(cell, ingester, line, tenant)


async def crashed_after(cell, *lines):
    """Leave the files as they are before the last cut."""
    image = cell.folder / "image"
    async with cell.ingester() as ingester:
        for line in lines:
            await push(cell, ingester, line)
        for part in ("wal", "blocks"):
            shutil.copytree(cell.folder / part, image / part)
    for part in ("wal", "blocks"):
        shutil.rmtree(cell.folder / part)
        (image / part).rename(cell.folder / part)


async def stored_lines(cell, tenant="t"):
    """Return the lines in packs after a start and a flush."""
    async with cell.ingester() as ingester:
        await ingester.flush()
    lines = set()
    for key in cell.store.list(f"{tenant}/packs/"):
        pack = Pack.open(pa.py_buffer(cell.store.get(key)))
        batch = pack.run(row_read(PackSelection.whole(pack.footer), Columns()))
        lines.update(batch.line.to_pylist())
    return lines


def only(cell, pattern):
    [path] = cell.folder.glob(pattern)
    return path


def corrupt(path, text):
    path.write_bytes(path.read_bytes().replace(text, b"?" * len(text)))


async def test_old_flush_record_does_not_claim_a_new_file_with_its_number(tmp_path):
    cell = Cell(tmp_path)
    async with cell.ingester() as ingester:
        await push(cell, ingester, "quiet", "other")
        await push(cell, ingester, "first")
    await stopped_after(cell, "second")
    async with cell.ingester() as ingester:
        await ingester.flush()
        await ingester.drop_replaced("t", list(cell.store.list("t/packs/")))
    assert only(cell, "blocks/*.blocks").name.startswith("0000000001")

    await stopped_after(cell, "new")

    assert max(cell.folder.glob("blocks/*.blocks")).name.startswith("0000000002")
    assert await stored_lines(cell) == {"first", "second", "new"}


async def test_restored_block_file_does_not_cover_a_later_segment(tmp_path):
    cell = Cell(tmp_path)
    await stopped_after(cell, "before", "and more")
    block = only(cell, "blocks/*.blocks")
    backup = block.rename(tmp_path / "backup")
    await crashed_after(cell, "meanwhile")

    backup.rename(block)

    assert await stored_lines(cell) == {"before", "and more", "meanwhile"}


async def test_restored_block_file_joins_another_of_its_generation(tmp_path):
    cell = Cell(tmp_path)
    await stopped_after(cell, "before")
    block = only(cell, "blocks/*.blocks")
    backup = block.rename(tmp_path / "backup")
    await stopped_after(cell, "meanwhile")
    assert await stored_lines(cell) == {"meanwhile"}

    backup.rename(block)

    assert await stored_lines(cell) == {"before", "meanwhile"}


async def test_segments_survive_a_start_without_their_volume(tmp_path):
    cell = Cell(tmp_path)
    await crashed_after(cell, "on the volume")
    volume = (tmp_path / "wal").rename(tmp_path / "volume")
    await stopped_after(cell, "without it", "and more")

    volume.replace(tmp_path / "wal")

    assert await stored_lines(cell) == {"on the volume", "without it", "and more"}


async def test_segment_that_a_block_file_holds_is_not_replayed(tmp_path):
    cell = Cell(tmp_path)
    await crashed_after(cell, "once")
    segment = only(cell, "wal/*.wal")
    data = segment.read_bytes()
    await stopped_after(cell)
    segment.write_bytes(data)

    async with cell.ingester() as ingester:
        assert len(await rows_of(ingester)) == 1
        assert not segment.exists()


async def test_segment_is_replayed_if_its_block_file_is_damaged(tmp_path):
    cell = Cell(tmp_path)
    await crashed_after(cell, "precious")
    segment = only(cell, "wal/*.wal")
    data = segment.read_bytes()
    await stopped_after(cell)
    segment.write_bytes(data)
    corrupt(only(cell, "blocks/*.blocks"), b"precious")

    assert await stored_lines(cell) == {"precious"}


@pytest.mark.parametrize("fault", ["cut", "damaged"])
async def test_intact_segment_is_replayed_after_a_broken_copy(tmp_path, fault):
    cell = Cell(tmp_path)
    await crashed_after(cell, "first", "second")
    segment = only(cell, "wal/*.wal")
    data = segment.read_bytes()
    segment.write_bytes(
        data[:-8] if fault == "cut" else data.replace(b"second", b"??????")
    )
    assert await stored_lines(cell) == {"first"}

    segment.write_bytes(data)

    assert await stored_lines(cell) == {"first", "second"}


async def test_damaged_wal_is_a_warning_until_the_quarantine_is_emptied(tmp_path):
    cell = Cell(tmp_path)
    await crashed_after(cell, "first", "second")
    corrupt(only(cell, "wal/*.wal"), b"second")
    await stopped_after(cell)
    copy = only(cell, "wal/quarantine/*")

    async with cell.ingester() as ingester:
        [warning] = (await ingester.select("t", ALL)).missing
    copy.unlink()

    assert copy.name in warning
    async with cell.ingester() as ingester:
        assert (await ingester.select("t", ALL)).missing == ()


@pytest.mark.parametrize("is_running", [False, True])
async def test_block_file_that_a_flush_found_damaged_can_be_restored(
    tmp_path, is_running
):
    """Another tenant retains the file, so a flush record would be retained too."""
    cell = Cell(tmp_path)
    async with cell.ingester() as ingester:
        await push(cell, ingester, "precious")
        await push(cell, ingester, "unharmed", "other")
    block = only(cell, "blocks/*.blocks")
    backup = shutil.copy(block, tmp_path / "backup")
    corrupt(block, b"precious")

    async with cell.ingester() as ingester:
        await ingester._flushes.flush("t", FlushReason.FORCED)
        if is_running:
            backup.replace(block)
            await ingester.flush()
    if not is_running:
        backup.replace(block)

    assert await stored_lines(cell) == {"precious"}


async def test_copy_of_a_block_file_under_another_name_does_no_harm(tmp_path):
    cell = Cell(tmp_path)
    await stopped_after(cell, "line")
    shutil.copy(only(cell, "blocks/*.blocks"), tmp_path / "blocks" / "copy.blocks")
    assert await stored_lines(cell) == {"line"}

    async with cell.ingester() as ingester:
        await ingester.flush()
        await ingester.shrink_hot_tier(0)

    assert len(list(cell.store.list("t/packs/"))) == 1
    assert list((tmp_path / "blocks").iterdir()) == []


async def test_intact_segment_that_replaces_a_damaged_one_is_not_deleted(tmp_path):
    cell = Cell(tmp_path)
    await crashed_after(cell, "first", "second")
    segment = only(cell, "wal/*.wal")
    backup = shutil.copy(segment, tmp_path / "backup")
    corrupt(segment, b"second")

    async with cell.ingester():
        backup.replace(segment)

    assert await stored_lines(cell) == {"first", "second"}


async def test_segment_without_a_readable_entry_is_quarantined_at_once(tmp_path):
    cell = Cell(tmp_path)
    await crashed_after(cell, "secret")
    segment = only(cell, "wal/*.wal")
    corrupt(segment, b"sec")

    async with cell.ingester():
        assert not segment.exists()

    assert b"???ret" in only(cell, "wal/quarantine/*").read_bytes()


@pytest.mark.parametrize("is_flushed", [True, False])
async def test_file_is_dropped_after_a_query_finds_damage(tmp_path, is_flushed):
    cell = Cell(tmp_path)
    async with cell.ingester() as ingester:
        await push(cell, ingester, "precious")
        if is_flushed:
            await ingester.flush()
    corrupt(only(cell, "blocks/*.blocks"), b"precious")

    async with cell.ingester() as ingester:
        with pytest.raises(DataUnreadable):
            await rows_of(ingester)
        for _ in range(2):
            await ingester._flushes.flush_due()
            cell.clock.advance(60 * 10**9)

        assert await rows_of(ingester) == []
        assert len(ingester.missing) == (0 if is_flushed else 1)
    assert await stored_lines(cell) == ({"precious"} if is_flushed else set())
