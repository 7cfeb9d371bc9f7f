"""A disk keeps its id, and the ingester knows the age of its unflushed entries.

The serial number stored with the id grows while the ingester runs, so that a disk
restored from a backup can be detected.
"""

import pytest
from fakes.ingester_rig import SECOND, IngesterRig
from fakes.ingesters import group_of

from loki_py.holders import disk_id
from loki_py.holders.disk_id import DiskId

FIRST, SECOND_ID = f"{1:026}", f"{2:026}"


def opened(folder, new_id):
    disk = DiskId([folder / "wal", folder / "blocks"])
    disk.open(new_id)
    return disk


def test_disk_id_and_its_serial_number_survive_a_restart(tmp_path):
    first = opened(tmp_path, FIRST)
    first.advance()

    again = opened(tmp_path, SECOND_ID)

    assert (again.id, again.serial) == (FIRST, 2)
    assert (first.had_folders, again.had_folders) == (False, True)


def test_lower_serial_is_used_if_the_wal_and_block_volumes_disagree(tmp_path):
    first = opened(tmp_path, FIRST)
    backup = (tmp_path / "wal/disk-id").read_bytes()
    first.advance()
    (tmp_path / "wal/disk-id").write_bytes(backup)

    assert opened(tmp_path, SECOND_ID).serial == 1


@pytest.mark.parametrize("content", ["", "\xff", f"{FIRST} x\n", f"{3:026} 1\n"])
def test_disk_gets_a_new_id_if_one_volume_has_a_damaged_or_foreign_id(
    tmp_path, content
):
    opened(tmp_path, FIRST)
    (tmp_path / "blocks/disk-id").write_text(content)

    assert opened(tmp_path, SECOND_ID).id == SECOND_ID


def test_serial_is_not_incremented_if_the_disk_is_full(tmp_path, monkeypatch):
    disk = opened(tmp_path, FIRST)

    def refuse(*_):
        raise OSError("No space left on device")

    monkeypatch.setattr(disk_id, "write_durably", refuse)
    disk.advance()

    assert disk.serial == 1


async def test_time_of_the_oldest_unflushed_push_is_known_until_a_restart(tmp_path):
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        assert ingester.unflushed_since_ns() is None
        rig.clock.advance(SECOND)
        await ingester.push(group_of("t", rig.batch((0, -100, "old"))))
        pushed_ns = rig.clock.now_ns()
        rig.clock.advance(SECOND)
        assert ingester.unflushed_since_ns() == pushed_ns

    async with rig.ingester() as ingester:
        assert ingester.unflushed_since_ns() == 0
        await ingester.flush()
        assert ingester.unflushed_since_ns() is None
