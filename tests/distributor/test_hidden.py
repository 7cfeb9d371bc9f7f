"""Pushed entries that a tombstone hides are counted and logged in the background."""

import asyncio
import threading
from types import SimpleNamespace

import pytest
from fakes.ingesters import batch_of, group_of_all
from fakes.memory_store import MemoryStore
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.base.time_units import DAY_NS, HOUR_NS
from loki_py.cluster.protocols import STORED
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.deletion.active import ActiveTombstones
from loki_py.deletion.store import DeleteStore
from loki_py.distributor import hidden
from loki_py.distributor.hidden import HiddenEntries
from loki_py.distributor.metrics import DistributorMetrics
from loki_py.errors import Unavailable


@pytest.fixture
async def store(monkeypatch):
    """Yield a tenant with a week's retention and a delete request for the last day."""
    objects, clock, registry = MemoryStore(), ManualClock(), CollectorRegistry()
    now_ns, requests = clock.now_ns(), DeleteStore(objects)
    request = requests.create(
        "t", '{app="a"} |= "x"', start_ns=now_ns - DAY_NS, end_ns=now_ns, now_ns=now_ns
    )
    clock.advance(HOUR_NS)
    overrides = StaticOverrides(Limits.from_mapping({"retention_period": "7d"}))
    tombstones = ActiveTombstones(requests, overrides, clock)
    service = HiddenEntries(tombstones, DistributorMetrics(registry), clock)
    logged = []
    log = SimpleNamespace(warning=lambda _, **fields: logged.append(fields))
    monkeypatch.setattr(hidden, "log", log)

    async def push(*rows, tenant="t"):
        """Push rows, each given as (app, age in hours, line)."""
        now_ns = clock.now_ns()
        entries = [({"app": a}, now_ns - h * HOUR_NS, line) for a, h, line in rows]
        other = batch_of([({"app": "a"}, now_ns, "x")])
        group = group_of_all(other=other, **{tenant: batch_of(entries)})
        service.note(group, STORED)

    async def count(reason):
        async with asyncio.timeout(10):
            while service._waiting:  # noqa: ASYNC110  # no event to await
                await asyncio.sleep(0.001)
        labels = {"reason": reason, "tenant": "t"}
        return registry.get_sample_value("loki_py_hidden_entries_total", labels)

    await service.start()
    yield SimpleNamespace(
        push=push,
        count=count,
        logged=logged,
        request=request,
        objects=objects,
        service=service,
    )
    await service.stop()


async def test_hidden_entries_are_counted_each_time_and_logged_once(store):
    for _ in range(2):
        await store.push(("a", 2, "x"), ("a", 2, "y"), ("b", 2, "x"), ("a", 0, "x"))
        await store.push(("a", 200, "x"), ("b", 200, "y"), ("b", 100, "y"))

    assert await store.count("delete_request") == 2
    assert await store.count("retention") == 4
    by_request, _by_retention = store.logged
    assert by_request["remedy"].endswith(f"request_id={store.request.id}&force=true")


async def test_push_of_current_entries_is_not_queued_for_a_tombstone_check(store):
    await store.push(("a", 0, "x"))

    assert not store.service._waiting


async def test_hanging_object_store_delays_no_push_and_the_queue_stays_bounded(
    store, monkeypatch
):
    monkeypatch.setattr(hidden, "WAITING_BYTES_MAX", 3 * hidden.PUSH_BYTES_MIN)
    ends, listings = threading.Event(), []

    def silent(prefix):
        listings.append(prefix)
        ends.wait(60)
        raise Unavailable("silent")

    monkeypatch.setattr(store.objects, "list", silent)
    for _ in range(20):
        await store.push(("a", 200, "x"))
        await asyncio.sleep(0)
    assert len(store.service._waiting) == 3
    ends.set()

    assert await store.count("retention") == 3
    assert len(listings) == 1


async def test_late_pushes_of_many_tenants_cause_few_listings(store, monkeypatch):
    listed = []
    monkeypatch.setattr(DeleteStore, "list", lambda _, t: listed.append(t) or [])

    for number in range(50):
        await store.push(("a", 2, "x"), tenant=f"t{number}")
    await store.count("retention")

    assert len(listed) == hidden.LISTINGS_AT_ONCE + 1
