"""Small tenants are flushed concurrently, and each of them once."""

import asyncio
import contextlib
import threading

import pytest
from fakes.ingester_rig import IngesterRig
from fakes.ingesters import group_of
from fakes.memory_store import MemoryStore
from fakes.rigs.ingester_rows import THREE

from loki_py.chunks.pack.writer import PackWriter
from loki_py.errors import Unavailable

TENANTS = [f"t{number}" for number in range(8)]


class MeetingStore(MemoryStore):
    """Stores a pack only when all tenants are uploading one."""

    def __init__(self):
        super().__init__()
        self._all_uploading = threading.Barrier(len(TENANTS))

    def put(self, key, source):
        if "/packs/" in key:
            self._all_uploading.wait(30)
        super().put(key, source)


class ChoosyStore(MemoryStore):
    refused = "t3/"

    def put(self, key, source):
        if key.startswith(self.refused):
            raise Unavailable("not this one")
        super().put(key, source)


async def push_to_all(rig, ingester):
    for tenant in TENANTS:
        await ingester.push(group_of(tenant, rig.batch(*THREE)))


async def test_tenants_upload_at_the_same_time_and_two_flushes_write_once(tmp_path):
    rig = IngesterRig(tmp_path)
    rig.store = MeetingStore()
    async with rig.ingester() as ingester:
        await push_to_all(rig, ingester)

        await asyncio.gather(ingester.flush(), ingester.flush())

    assert sorted(tenant for tenant, *_ in rig.flushed) == TENANTS


async def test_small_packs_are_encoded_one_at_a_time(tmp_path, monkeypatch):
    """Each waits a moment for a second one, which must not come."""
    pair, append, met = threading.Barrier(2), PackWriter.append, []

    def wait_and_append(writer, batch):
        with contextlib.suppress(threading.BrokenBarrierError):
            met.append(pair.wait(0.3))
        append(writer, batch)

    monkeypatch.setattr(PackWriter, "append", wait_and_append)
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await push_to_all(rig, ingester)

        await ingester.flush()

    assert (len(rig.flushed), met) == (len(TENANTS), [])


async def test_refused_tenant_fails_the_flush_and_is_the_only_one_repeated(tmp_path):
    rig = IngesterRig(tmp_path)
    rig.store = ChoosyStore()
    async with rig.ingester() as ingester:
        await push_to_all(rig, ingester)

        with pytest.raises(Unavailable, match="not this one"):
            await ingester.flush()
        rig.store.refused = "nothing/"
        await ingester.flush()

    assert sorted(tenant for tenant, *_ in rig.flushed) == TENANTS
    assert rig.flushed[-1][0] == "t3"
