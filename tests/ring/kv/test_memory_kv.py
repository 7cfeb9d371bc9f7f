"""The in-memory store can be made unreachable, like a real one."""

import pytest
from fakes import memory_kv as memory
from fakes.memory_kv import MemoryKv

from loki_py.base.runtime.clock import ManualClock
from loki_py.ring.kv.abc import KvUnavailable


async def test_unreachable_store_fails_calls_and_retains_its_data():
    kv = MemoryKv(ManualClock())
    await kv.write({"/a": b"1"})
    kv.is_reachable = False

    with pytest.raises(KvUnavailable):
        await kv.read("/a")
    with pytest.raises(KvUnavailable):
        await kv.write({"/a": b"2"})
    kv.is_reachable = True
    assert (await kv.read("/a")).entries["/a"].value == b"1"


async def test_watch_ends_when_the_store_becomes_unreachable():
    kv = MemoryKv(ManualClock())
    watch = kv.watch("/a", after_revision=1)
    await anext(watch)
    kv.is_reachable = False

    with pytest.raises(KvUnavailable):
        await anext(watch)


async def test_number_of_remembered_changes_is_bounded(monkeypatch):
    monkeypatch.setattr(memory, "HISTORY_MAX", 100)
    kv = MemoryKv(ManualClock())
    for _ in range(101):
        await kv.write({"/a": b""})

    assert len(kv._history) <= 100
