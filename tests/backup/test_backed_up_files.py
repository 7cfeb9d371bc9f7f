"""A backup drops segments and block files only if the ingester has removed them."""

import os

import pytest
from fakes.ingester_rig import IngesterRig
from fakes.rigs.restarts import crashed_after, stopped_after, stored_lines

from loki_py.backup.command import back_up_store
from loki_py.config.loader import parse_config
from loki_py.storage import journal


@pytest.fixture
def rig(tmp_path):
    (tmp_path / "data/chunks").mkdir(parents=True)
    return IngesterRig(tmp_path / "data")


def back_up(rig):
    config = parse_config("", assignments=[f"common.path_prefix={rig.folder}"])
    return back_up_store(config, rig.folder.with_name("copy"), lambda _: None).losses


async def restored_lines(rig):
    return set(await stored_lines(IngesterRig(rig.folder.with_name("copy"))))


@pytest.mark.parametrize("tail", [b"", b"\x01\x02\x03"])
async def test_files_that_were_cut_or_flushed_are_dropped(rig, tail):
    await stopped_after(rig, "a")
    await crashed_after(rig, "b")
    with max(rig.folder.glob("wal/*.wal")).open("ab") as segment:
        segment.write(tail)
    assert back_up(rig) == []

    async with rig.ingester() as ingester:
        await ingester.flush()
        await ingester.drop_copies("t", end_ns=1 << 62)

    assert back_up(rig) == []
    files = rig.folder.with_name("copy").glob("*/*")
    assert {each.suffix for each in files}.isdisjoint({".wal", ".blocks"})


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("size_share", [None, 0, 0.7])
async def test_segment_that_was_deleted_or_cut_short_is_kept(rig, size_share, restarts):
    await crashed_after(rig, "a", "b", "c")
    assert back_up(rig) == []
    [path] = rig.folder.glob("wal/*.wal")
    os.truncate(path, int(path.stat().st_size * (size_share or 0)))
    if size_share is None:
        path.unlink()
    if restarts:
        await stopped_after(rig, "new")

    for _ in range(2):
        [loss] = back_up(rig)
        assert loss.startswith(f"wal/{path.name} is ")

    assert await restored_lines(rig) == {"a", "b", "c", *["new"] * restarts}


@pytest.mark.parametrize("is_flushed", [False, True])
async def test_deleted_block_file_is_a_loss_unless_it_was_flushed(rig, is_flushed):
    await stopped_after(rig, "a")
    if is_flushed:
        await stored_lines(rig)
    assert back_up(rig) == []
    [path] = rig.folder.glob("blocks/*.blocks")
    path.unlink()

    assert back_up(rig) == ([] if is_flushed else [f"blocks/{path.name} is missing"])


async def test_segment_is_kept_if_a_block_file_from_before_a_crash_is_lost(
    rig, monkeypatch
):
    await crashed_after(rig, "a")
    assert back_up(rig) == []
    with monkeypatch.context() as patch:
        patch.setattr(journal, "note_added", lambda *_: None)  # the crash came first
        await stopped_after(rig)
    await stopped_after(rig)
    [path] = rig.folder.glob("blocks/*.blocks")
    path.unlink()

    assert back_up(rig) == [f"blocks/{path.name} is missing"]
    assert await restored_lines(rig) == {"a"}
