"""A failed flush retains its entries and leaves no temporary files."""

import errno
import io
import os
import random

import pyarrow.parquet as pq
import pytest
from fakes.ingester_rig import A, IngesterRig
from fakes.ingesters import group_of
from fakes.rigs.away_store import AwayStore
from fakes.rigs.ingester_rows import ALL, THREE, expected, rows_of

from loki_py.chunks.pack.writer import PackWriter
from loki_py.errors import Unavailable
from loki_py.ingester.flush.flusher import (
    PACK_BYTES_MAX,
    PACK_BYTES_MIN,
    pack_bytes_max,
)


@pytest.fixture(autouse=True)
def _packs_in_files(monkeypatch):
    """Let these tiny flushes write temporary files, as larger ones do."""
    monkeypatch.setattr("loki_py.ingester.flush.flusher.IN_MEMORY_BYTES_MAX", 0)


async def test_flushes_during_a_store_outage_do_not_fill_the_disk(tmp_path):
    """The temporary pack file is removed after every attempt."""
    rig = IngesterRig(tmp_path)
    rig.store = AwayStore()
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
        for _ in range(3):
            with pytest.raises(Unavailable, match="not reached"):
                await ingester.flush()
        left = list((tmp_path / "flush").iterdir())
        rig.store.is_unreachable = False
        await ingester.flush()

        assert left == []
        assert await rows_of(ingester) == expected(rig, *THREE)
    assert len(rig.flushed) == 1


async def test_flush_works_on_a_full_disk(tmp_path):
    """Packs are then built in memory, so that the disk can be emptied."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
        ingester._flusher._free_bytes = lambda _: 0
        (tmp_path / "flush").rmdir()
        await ingester.flush()

        assert await rows_of(ingester) == expected(rig, *THREE)
    assert len(rig.flushed) == 1


class FullFile(io.FileIO):
    """A file on a disk with `room_bytes` of free space."""

    def __init__(self, path, room_bytes):
        super().__init__(path, "w")
        self._room_bytes = room_bytes

    def write(self, data):
        self._room_bytes -= len(data)
        if self._room_bytes < 0:
            raise OSError(errno.ENOSPC, "no room")
        return super().write(data)


@pytest.mark.parametrize("room_bytes", [0, 5_000])
async def test_flush_continues_in_memory_when_the_disk_fills_up(
    tmp_path, monkeypatch, room_bytes
):
    """Other writers may fill the disk mid-flush; the pack is then rebuilt in memory."""
    monkeypatch.setattr("loki_py.ingester.flush.flusher.SLICE_BYTES", 900)
    monkeypatch.setitem(PackWriter.__init__.__kwdefaults__, "row_group_bytes", 900)
    rig = IngesterRig(tmp_path)
    opened = []

    def open_pack(path):
        opened.append(FullFile(path, room_bytes))
        return opened[-1]

    rows = [(0, n, random.Random(n).randbytes(450).hex()) for n in range(10)]
    async with rig.ingester() as ingester:
        for _ in range(2):
            await ingester.push(group_of("t", rig.batch(*rows, streams=(A,))))
            await cut(ingester)
        ingester._flusher._open_pack = open_pack
        await ingester.flush()
        (record,) = ingester._blocks.records.values()
        left = list((tmp_path / "flush").iterdir())

    assert len(opened) == 1
    assert left == []
    assert record.duplicates == len(rows)
    assert lines_of_packs(rig) == [line for _, _, line in rows]


@pytest.mark.parametrize("is_cut", [False, True], ids=["changed", "cut"])
async def test_damaged_block_does_not_block_other_flushes(tmp_path, is_cut):
    """The flush leaves out the damaged block file, and queries report it as missing.

    Retrying could never succeed, and later entries would fill the disk meanwhile.
    """
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch((0, 1, "a needle in the hay"))))
    (path,) = (tmp_path / "blocks").glob("*.blocks")
    async with rig.ingester() as ingester:
        if is_cut:
            os.truncate(path, 0)
        else:
            path.write_bytes(path.read_bytes().replace(b"needle", b"noodle"))
        await ingester.push(group_of("t", rig.batch((0, 2, "more"))))
        await ingester.flush()

        assert lines_of_packs(rig) == ["more"]
        selection = await ingester.select("t", ALL)
        assert selection.fragments == []
        assert path.name in selection.missing[0]
    async with rig.ingester() as ingester:
        assert path.name in (await ingester.select("t", ALL)).missing[0]
        await ingester.flush()

        assert lines_of_packs(rig) == ["more"]


def lines_of_packs(rig):
    packs = [io.BytesIO(rig.store.get(key)) for key in rig.store.list("t/packs/")]
    return [line for pack in packs for line in pq.read_table(pack)["line"].to_pylist()]


@pytest.mark.parametrize("is_full", [False, True])
async def test_pack_size_is_limited_even_if_metadata_is_larger_than_the_lines(
    tmp_path, monkeypatch, is_full
):
    """The size limit counts lines and metadata together, also on a full disk."""
    monkeypatch.setattr("loki_py.ingester.flush.flusher.SLICE_BYTES", 10_000)
    monkeypatch.setattr("loki_py.ingester.flush.flusher.PACK_BYTES_MIN", 10_000)
    monkeypatch.setattr("loki_py.ingester.flush.flusher.PACK_BYTES_MAX", 10_000)
    rig = IngesterRig(tmp_path)
    rows = [(n % 2, n, "ok") for n in range(100)]
    values = [random.Random(n).randbytes(500).hex() for n in range(100)]
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*rows, m=values)))
        if is_full:
            ingester._flusher._free_bytes = lambda _: 0
        await ingester.flush()
    sizes = [len(rig.store.get(key)) for key in rig.store.list("t/packs/")]

    assert 5 <= len(sizes) <= 12
    assert max(sizes) < 30_000


async def test_flush_succeeds_if_the_disk_is_too_full_for_its_record(tmp_path):
    """The flush is not retried forever; it is repeated once after the next start."""
    rig = IngesterRig(tmp_path)

    def write_record(_):
        raise OSError(errno.ENOSPC, "no room")

    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
        ingester._blocks.write_record = write_record
        for _ in range(2):
            await ingester.flush()
        assert len(rig.flushed) == 1
    async with rig.ingester() as ingester:
        await ingester.flush()

        assert await rows_of(ingester) == expected(rig, *THREE)
    assert len(rig.flushed) == 2


async def test_unexpected_error_in_one_flush_does_not_stop_the_others(tmp_path):
    """The failed flush is counted and retried.

    Other tenants are flushed, and their local copies dropped, on time.
    """
    rig = IngesterRig(tmp_path, pack_bytes_target=1, hot_tier_bytes_max=0)
    async with rig.ingester() as ingester:
        real_flush = ingester._flusher.flush

        def flush(tenant, *args, **kwargs):
            if tenant == "broken":
                raise ZeroDivisionError
            return real_flush(tenant, *args, **kwargs)

        ingester._flusher.flush = flush
        for tenant in ("broken", "whole"):
            await ingester.push(group_of(tenant, rig.batch(*THREE)))
            await cut(ingester)
        for _ in range(2):
            await ingester._flushes.flush_due()

        assert [tenant for tenant, _, _ in rig.flushed] == ["whole"]
        assert await rows_of(ingester, tenant="whole") == []
        assert await rows_of(ingester, tenant="broken") == expected(rig, *THREE)
        assert ingester._metrics.flush_failures._value.get() == 2
        ingester._flusher.flush = real_flush
        await ingester._flushes.flush_due()
    assert [tenant for tenant, _, _ in rig.flushed] == ["whole", "broken"]


async def cut(ingester):
    """Cut the pushed entries into a block file without flushing them."""
    ingester._cutter.seal()
    await ingester._cutter.drained()


@pytest.mark.parametrize(
    ("free_bytes", "bytes_max"),
    [
        (0, PACK_BYTES_MIN),
        (100 << 20, 50 << 20),
        (1 << 40, PACK_BYTES_MAX),
    ],
)
def test_pack_size_limit_shrinks_with_the_free_disk_space(free_bytes, bytes_max):
    assert pack_bytes_max(free_bytes) == bytes_max
