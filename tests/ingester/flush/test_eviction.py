"""The ingester evicts local copies on request without losing entries."""

import asyncio
import struct
import threading
from pathlib import Path

import pytest
from fakes.ingester_rig import SECOND, IngesterRig
from fakes.ingesters import group_of
from fakes.rigs.away_store import AwayStore
from fakes.rigs.ingester_rows import THREE, entries_flushed, expected, rows_of

from loki_py.base.encoding.checksum import crc32c
from loki_py.base.runtime.tasks import end_task
from loki_py.base.time_units import DAY_NS
from loki_py.chunks.block import format as blocks
from loki_py.errors import UnknownVersion
from loki_py.ingester.blocks import store as blockstore
from loki_py.model.group_batch import PushKind
from loki_py.model.object_keys import parts_of_key

SECRET = (0, 0, "card=4111111111111111")
ALWAYS = {"start_ns": 0, "end_ns": 1 << 62}


def files_with_secret(rig):
    files = [path for path in rig.folder.rglob("*") if path.is_file()]
    return [path.name for path in files if SECRET[2].encode() in path.read_bytes()]


@pytest.mark.parametrize("where", ["head", "block file", "hot tier", "dropped part"])
async def test_evict_flushes_a_line_and_then_removes_it_from_all_local_files(
    tmp_path, where
):
    """Another tenant with entries in the same file is flushed too.

    The file is deleted even if `chunk_retain_ns` has not passed since the flush.
    """
    rig = IngesterRig(
        tmp_path, chunk_retain_ns=0 if where == "dropped part" else DAY_NS
    )
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(SECRET)))
        await ingester.push(group_of("other", rig.batch(*THREE)))
        if where == "block file":
            ingester._cutter.seal()
        elif where != "head":
            await ingester.flush()
        if where == "dropped part":
            await ingester.drop_replaced("t", list(rig.store.list("t/packs/")))
            assert await rows_of(ingester) == []
        assert files_with_secret(rig)

        assert await ingester.evict("t", **ALWAYS, token="a")

        assert files_with_secret(rig) == []
        assert await rows_of(ingester) == []
        assert entries_flushed(rig) == 1 + len(THREE)


async def test_files_of_other_time_ranges_and_tenants_are_not_evicted(tmp_path):
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
        end_ns = rig.clock.time_ns + SECOND

        assert await ingester.evict("t", start_ns=0, end_ns=end_ns, token="a")
        assert await ingester.evict("other", **ALWAYS, token="a")

        assert await rows_of(ingester) == expected(rig, *THREE)
        assert rig.flushed == []


async def test_eviction_waits_for_queriers_and_finishes_despite_new_pushes(tmp_path):
    rig = IngesterRig(tmp_path)
    rig.settings = {"index_lag_ns": 35 * SECOND}
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(SECRET)))
        for seconds in (34, 1):
            assert not await ingester.evict("t", **ALWAYS, token="a")
            assert SECRET[2] in [line for _, _, line in await rows_of(ingester)]
            await ingester.push(group_of("t", rig.batch((0, 0, "later"))))
            rig.clock.advance(seconds * SECOND)

        assert await ingester.evict("t", **ALWAYS, token="a")

        assert [line for _, _, line in await rows_of(ingester)] == ["later"] * 2
        assert files_with_secret(rig) == []


async def test_entries_that_are_handed_over_later_are_evicted_too(tmp_path):
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        assert await ingester.evict("t", **ALWAYS, token="a")
        await ingester.push(group_of("t", rig.batch(SECRET), PushKind.HANDOVER))

        assert await ingester.evict("t", **ALWAYS, token="a")
        assert files_with_secret(rig) == []


async def test_nothing_is_evicted_while_the_bucket_is_unavailable(tmp_path):
    rig = IngesterRig(tmp_path)
    bucket, rig.store = rig.store, AwayStore()
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(SECRET)))

        assert not await ingester.evict("t", **ALWAYS, token="a")
        assert await rows_of(ingester) == expected(rig, SECRET)
    rig.store = bucket
    async with rig.ingester() as ingester:
        assert await ingester.evict("t", **ALWAYS, token="a")
        assert entries_flushed(rig) == 1


async def test_undeletable_file_is_not_reported_as_evicted(tmp_path, monkeypatch):
    rig, unlink = IngesterRig(tmp_path), Path.unlink

    def refusing(path, **options):
        if path.suffix == ".blocks":
            raise PermissionError(path)
        unlink(path, **options)

    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(SECRET)))
        with monkeypatch.context() as patched:
            patched.setattr(Path, "unlink", refusing)
            assert not await ingester.evict("t", **ALWAYS, token="a")
            assert not await ingester.evict("t", **ALWAYS, token="a")

        assert await ingester.evict("t", **ALWAYS, token="a")
        assert files_with_secret(rig) == []


async def block_file_with_secret(rig):
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(SECRET)))
    (path,) = rig.folder.glob("blocks/*.blocks")
    return path


async def test_damaged_files_are_emptied_after_an_eviction_and_the_erase_delay(
    tmp_path,
):
    """The eviction request survives a restart; queries still report missing data."""
    rig = IngesterRig(tmp_path)
    rig.settings = {"erase_delay_ns": 60 * SECOND}
    path = await block_file_with_secret(rig)
    path.write_bytes(path.read_bytes()[:-9])
    (tmp_path / "wal/quarantine").mkdir()
    (tmp_path / "wal/quarantine/1-2.bytes").write_text(SECRET[2])
    async with rig.ingester() as ingester:
        assert await ingester.evict("t", **ALWAYS, token="a")
    async with rig.ingester() as ingester:
        await ingester._erase_damaged()
        assert len(files_with_secret(rig)) == 2
        rig.clock.advance(60 * SECOND)
        await ingester._erase_damaged()

        assert files_with_secret(rig) == []
    async with rig.ingester() as ingester:
        assert len(ingester.losses.known()) == 2  # the block file and the WAL


async def test_intact_quarantined_file_is_never_emptied(tmp_path):
    rig = IngesterRig(tmp_path)
    path = await block_file_with_secret(rig)
    aside = path.rename(path.with_suffix(".blocks.damaged"))
    async with rig.ingester() as ingester:
        assert not await ingester.evict("t", **ALWAYS, token="a")
        assert await ingester.evict("other", **ALWAYS, token="a")

    assert files_with_secret(rig) == [aside.name]


async def test_block_file_of_a_newer_release_fails_startup_and_is_left_untouched(
    tmp_path,
):
    rig = IngesterRig(tmp_path)
    path = await block_file_with_secret(rig)
    preamble = blocks.MAGIC + struct.pack("<I", blocks.VERSION + 1)
    preamble += struct.pack("<I", crc32c(preamble))
    path.write_bytes(preamble + b"any other layout" * 20)

    with pytest.raises(UnknownVersion, match=path.name):
        async with rig.ingester():
            pass
    assert list(path.parent.glob("[!.]*")) == [path]


async def test_drop_copies_deletes_only_flushed_entries_and_outlasts_a_restart(
    tmp_path,
):
    rig = IngesterRig(tmp_path)
    end_ns = rig.clock.time_ns + 10 * SECOND
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(SECRET)))
        await ingester.flush()
        await ingester.push(group_of("t", rig.batch(*THREE)))
    async with rig.ingester() as ingester:
        assert await ingester.drop_copies("t", end_ns=end_ns)
    async with rig.ingester() as ingester:
        assert await rows_of(ingester) == expected(rig, *THREE)
    assert files_with_secret(rig) == []


async def test_shrinking_the_hot_tier_deletes_the_oldest_file_first(tmp_path):
    rig = IngesterRig(tmp_path, chunk_retain_ns=DAY_NS)
    async with rig.ingester() as ingester:
        for row in THREE:
            await ingester.push(group_of("t", rig.batch(row)))
            await ingester.flush()
        before = ingester.hot_tier_bytes()
        assert before == sum(p.stat().st_size for p in tmp_path.glob("*/*.blocks"))

        freed = await ingester.shrink_hot_tier(before - 1)

        assert freed == before - ingester.hot_tier_bytes() > 0
        assert await rows_of(ingester) == expected(rig, *THREE[1:])


async def test_idle_ingester_deletes_flushed_block_files_after_a_day(tmp_path):
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(SECRET)))
        await ingester.flush()
        rig.clock.advance(DAY_NS + SECOND)
        await ingester._flushes.flush_due()

        assert files_with_secret(rig) == []


@pytest.mark.parametrize("days_off", [-5, 400])
async def test_keys_of_flushed_objects_use_the_day_of_the_newest_entry(
    tmp_path, days_off
):
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(
            group_of("t", rig.batch((0, -3 * 86_400, "old"), (1, 0, "new")))
        )
    rig.clock.time_ns += days_off * DAY_NS
    async with rig.ingester() as ingester:
        await ingester.flush()

    keys = [parts_of_key(key) for key in sorted(rig.store.list(""))]
    assert [(key.kind, key.day) for key in keys] == [
        ("index", "2023-11-14"),
        ("packs", "2023-11-14"),
    ]


async def test_drop_of_replaced_flushes_does_not_look_at_other_tenants(
    tmp_path, monkeypatch
):
    """Otherwise a round of merges would take time in the square of the tenants."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        for tenant in ("t", "other"):
            await ingester.push(group_of(tenant, rig.batch(*THREE)))
        await ingester.flush()
        blocks, seen = ingester._blocks, set()

        def generations_of(record, real=blocks.generations_of):
            seen.add(record.tenant)
            return real(record)

        monkeypatch.setattr(blocks, "generations_of", generations_of)
        await ingester.drop_replaced("t", list(rig.store.list("t/packs/")))

        assert seen == {"t"}
        assert [record.tenant for record in blocks.records.values()] == ["other"]


async def test_cancelled_call_does_not_let_two_threads_delete_the_same_files(
    tmp_path, monkeypatch
):
    """A compactor's disconnect cancels its call, but not the thread deleting files."""
    rig, began, gate = IngesterRig(tmp_path), threading.Semaphore(0), threading.Event()
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(SECRET)))
        await ingester.flush()
        packs, syncs = list(rig.store.list("t/packs/")), []

        def sync_folder(folder):
            syncs.append(folder)
            began.release()
            gate.wait(60)

        monkeypatch.setattr(blockstore, "sync_folder", sync_folder)
        first = asyncio.create_task(ingester.drop_replaced("t", packs))
        await asyncio.to_thread(began.acquire)

        await end_task(first)
        second = asyncio.create_task(ingester.drop_replaced("t", packs))
        asyncio.get_running_loop().call_soon(gate.set)
        await second

        assert (len(syncs), files_with_secret(rig)) == (1, [])
