"""A sink copies only the tenants that its compactor still owns."""

import asyncio
from types import SimpleNamespace

from prometheus_client import Counter

from loki_py.lake.sink import Sink


async def test_tenant_that_has_moved_is_neither_copied_nor_listed():
    copied, loop, is_idle = [], asyncio.get_running_loop(), asyncio.Event()
    jobs = SimpleNamespace(
        run=lambda _job, _dsn, tenant: copied.append(tenant),
        stop=lambda: loop.call_soon_threadsafe(is_idle.set),
        close=lambda: None,
    )
    owned = {"ours": True, "moved": False, "unknown": None}
    sink = Sink("http://h/d", jobs, Counter("failures", "", registry=None), owned.get)
    await sink.start()

    for tenant in owned:
        sink.note(tenant, "snapshot")
    await is_idle.wait()
    await sink.stop()

    assert copied == [row["tenant"] for row in sink.status()] == ["ours", "unknown"]
