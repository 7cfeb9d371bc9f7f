"""A start reports a vanished WAL segment or block file, if it had unflushed entries."""

import asyncio
import errno
import shutil
import threading

import pytest
from fakes.ingester_rig import IngesterRig
from fakes.rigs.ingester_rows import ALL
from fakes.rigs.restarts import crashed_after, push, stopped_after, stored_lines
from fakes.waiting import eventually

from loki_py.backup.local_checks import local_findings
from loki_py.ingester import expected_files
from loki_py.ingester.wal.segment_file import Disk, ExpectedSegments
from loki_py.storage import journal

KINDS = pytest.mark.parametrize(
    ("ended_after", "pattern"),
    [(crashed_after, "wal/*.wal"), (stopped_after, "blocks/*.blocks")],
    ids=["segment", "block file"],
)


async def losses_at_start(rig):
    async with rig.ingester() as ingester:
        return [each.id for each in ingester.losses.known()]


def findings_in(folder):
    return [each.problem for each in local_findings(folder / "wal", folder / "blocks")]


@KINDS
async def test_vanished_file_is_a_loss_until_it_is_back(tmp_path, ended_after, pattern):
    rig = IngesterRig(tmp_path)
    await ended_after(rig, "precious")
    [path] = tmp_path.glob(pattern)
    saved = path.rename(tmp_path / "saved")
    assert findings_in(tmp_path) == [f"{path} has vanished with unflushed entries"]

    await ended_after(rig, "later")
    async with rig.ingester() as ingester:
        [warning] = (await ingester.select("other", ALL)).missing
    assert f"{path} has vanished" in warning
    assert not path.exists()  # no new file has taken its name
    saved.rename(path)

    assert await losses_at_start(rig) == []
    assert await stored_lines(rig) == {"precious", "later"}


@KINDS
async def test_accepted_loss_stays_accepted(tmp_path, ended_after, pattern):
    rig = IngesterRig(tmp_path)
    await ended_after(rig, "lost")
    next(tmp_path.glob(pattern)).unlink()

    async with rig.ingester() as ingester:
        [loss] = ingester.losses.known()
        ingester.losses.accept([loss])

    assert (await losses_at_start(rig), findings_in(tmp_path)) == ([], [])


async def test_vanished_block_files_are_one_loss(tmp_path):
    rig = IngesterRig(tmp_path)
    for line in "abc":
        await stopped_after(rig, line)
    for path in (paths := sorted(tmp_path.glob("blocks/*.blocks"))):
        path.unlink()

    async with rig.ingester() as ingester:
        [loss] = ingester.losses.known()

    assert (
        loss.cause
        == f"{paths[0]} has vanished, with 2 more that `loki-py verify` names"
    )


async def test_emptied_segment_is_a_loss(tmp_path):
    rig = IngesterRig(tmp_path)
    await crashed_after(rig, "lost")
    (path := next(tmp_path.glob("wal/*.wal"))).write_bytes(b"")

    assert await losses_at_start(rig) == [path.name]


@pytest.mark.parametrize("kept", [lambda first, _: first, lambda _, both: both[:-8]])
async def test_shortened_segment_is_a_loss_until_it_is_whole(tmp_path, kept):
    rig, image = IngesterRig(tmp_path / "running"), IngesterRig(tmp_path / "crashed")
    async with rig.ingester() as ingester:
        await push(rig, ingester, "in the backup")
        [path] = rig.folder.glob("wal/*.wal")
        first = path.read_bytes()
        await push(rig, ingester, "later")
        both, expected = path.read_bytes(), ExpectedSegments(path.parent)
        [name] = expected.names()
        await eventually(lambda: expected.length_of(name) == len(both))
        shutil.copytree(path.parent, image.folder / "wal")
    path = image.folder / "wal" / path.name
    path.write_bytes(kept(first, both))
    assert findings_in(image.folder) == [f"the end of {path} is missing"]

    await stopped_after(image)
    async with image.ingester() as ingester:
        [loss] = ingester.losses.known()
    assert loss.cause == f"the end of wal/{path.name} is missing"
    assert f"move wal/quarantine/{loss.id} away" in str(loss)
    path.write_bytes(both)
    (path.parent / "quarantine" / loss.id).unlink()

    assert await losses_at_start(image) == []
    assert await stored_lines(image) == {"in the backup", "later"}


@pytest.mark.parametrize("harm", ["shortened", "damaged"])
async def test_loss_in_a_segment_is_not_found_again_after_a_crash(tmp_path, harm):
    """So the operator may accept it, and then delete its files in the quarantine."""
    rig = IngesterRig(tmp_path)
    await crashed_after(rig, "intact", "harmed", "last")
    [path] = tmp_path.glob("wal/*.wal")
    data, expected = path.read_bytes(), ExpectedSegments(path.parent)
    expected.note_length(*expected.names(), len(data))
    damaged = data.replace(b"harmed", b"HARMED")
    path.write_bytes(data[:-8] if harm == "shortened" else damaged)

    async with rig.ingester() as ingester:
        assert len(ingester.losses.known()) == 1
        await eventually(lambda: not path.exists())

    assert "intact" in await stored_lines(rig)


async def test_segment_that_another_has_replaced_is_a_loss(tmp_path):
    rig, other = IngesterRig(tmp_path / "own"), IngesterRig(tmp_path / "other")
    await crashed_after(rig, "lost")
    await crashed_after(other, "foreign")
    [foreign] = other.folder.glob("wal/*.wal")
    foreign.replace(rig.folder / "wal" / foreign.name)

    assert await losses_at_start(rig) == [foreign.name]


async def test_quarantined_segment_is_reported_only_once(tmp_path):
    rig = IngesterRig(tmp_path)
    await crashed_after(rig, "lost")
    [path] = tmp_path.glob("wal/*.wal")
    path.write_bytes(b"?" * path.stat().st_size)
    assert len(findings_in(tmp_path)) == 1

    [loss_id] = await losses_at_start(rig)

    assert loss_id.endswith(".bytes")


async def test_flushed_block_file_may_vanish(tmp_path):
    rig = IngesterRig(tmp_path)
    await stopped_after(rig, "safe")
    assert await stored_lines(rig) == {"safe"}

    next(tmp_path.glob("blocks/*.blocks")).unlink()

    assert await losses_at_start(rig) == []


async def test_segment_that_is_deleted_while_the_store_runs_is_no_loss(tmp_path):
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await push(rig, ingester, "in memory")
        next(tmp_path.glob("wal/*.wal")).unlink()

    assert await losses_at_start(rig) == []
    assert await stored_lines(rig) == {"in memory"}


@KINDS
async def test_start_marks_the_files_of_a_backup(tmp_path, ended_after, pattern):
    rig = IngesterRig(tmp_path)
    await ended_after(rig, "restored")
    [path] = tmp_path.glob(pattern)
    shutil.rmtree(path.parent / journal.FOLDER)
    await ended_after(rig)

    path.unlink()

    assert await losses_at_start(rig) == [path.name]


async def test_removal_by_a_release_without_markers_is_no_loss(tmp_path):
    rig = IngesterRig(tmp_path)
    await stopped_after(rig, "flushed after a downgrade")
    [path] = tmp_path.glob("blocks/*.blocks")

    with journal.removing(path.parent, [path.name]):
        path.unlink()

    assert await losses_at_start(rig) == []


async def test_segment_whose_first_write_a_cut_overtakes_is_not_marked(tmp_path):
    rig, may_sync = IngesterRig(tmp_path), threading.Event()
    rig.disk = Disk(sync=lambda _: may_sync.wait(10))
    async with rig.ingester() as ingester:
        pushing = asyncio.create_task(push(rig, ingester, "slow"))
        await eventually(lambda: [*tmp_path.glob("wal/*.wal")])
        await ingester.flush()
        may_sync.set()
        await pushing

        assert ExpectedSegments(tmp_path / "wal").names() == set()


async def test_block_file_that_is_deleted_while_the_store_runs_is_flushed(tmp_path):
    rig = IngesterRig(tmp_path)
    await stopped_after(rig, "still mapped")
    async with rig.ingester():
        next(tmp_path.glob("blocks/*.blocks")).unlink()

    assert await losses_at_start(rig) == []
    assert await stored_lines(rig) == {"still mapped"}


async def test_file_that_was_removed_and_restored_is_expected_again(tmp_path):
    rig = IngesterRig(tmp_path)
    await stopped_after(rig, "restored")
    [path] = tmp_path.glob("blocks/*.blocks")
    with journal.removing(path.parent, [path.name]):
        pass
    await stopped_after(rig)

    path.unlink()

    assert await losses_at_start(rig) == [path.name]


@KINDS
async def test_marker_that_outlasts_a_cut_or_flush_is_no_loss(
    tmp_path, ended_after, pattern
):
    rig = IngesterRig(tmp_path)
    await ended_after(rig, "safe")
    [path] = tmp_path.glob(pattern)
    saved = shutil.copytree(path.parent / journal.FOLDER, tmp_path / "saved")
    assert await stored_lines(rig) == {"safe"}
    shutil.rmtree(path.parent / journal.FOLDER)
    saved.rename(path.parent / journal.FOLDER)

    path.unlink(missing_ok=True)

    assert await losses_at_start(rig) == []


async def test_full_disk_does_not_keep_a_cut_segment(tmp_path, monkeypatch):
    def refuse(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(expected_files, "sync_folder", refuse)

    await stopped_after(IngesterRig(tmp_path), "cut")

    assert [*tmp_path.glob("wal/*.wal")] == []


async def test_foreign_file_among_the_markers_is_ignored(tmp_path):
    rig = IngesterRig(tmp_path)
    await stopped_after(rig, "kept")
    (tmp_path / "wal/.journal/._7-1234.uncut").touch()
    (tmp_path / "blocks/.journal/._1-A.blocks.unflushed").touch()

    assert await losses_at_start(rig) == []
