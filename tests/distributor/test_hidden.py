"""Pushed entries that a delete request or retention would hide are refused."""

import asyncio
import threading
from types import SimpleNamespace

import pytest
from fakes.ingesters import batch_of, batches_of
from fakes.memory_store import MemoryStore
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.base.time_units import DAY_NS, HOUR_NS, NS_PER_S
from loki_py.cluster.protocols import STORED
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.deletion.active import ActiveTombstones
from loki_py.deletion.store import DeleteStore
from loki_py.distributor import hidden, preparation
from loki_py.distributor.hidden import HiddenEntries
from loki_py.distributor.metrics import DistributorMetrics
from loki_py.distributor.refusal_log import RefusalLog
from loki_py.distributor.service import Distributor
from loki_py.errors import Unavailable, ValidationFailed


class Store:
    """A tenant with three days' retention, and a delete request for the last day."""

    def __init__(self):
        self.objects, self.clock, self.lines = MemoryStore(), ManualClock(), []
        self.requests = DeleteStore(self.objects)
        self.request = self.delete('{app="a"} |= "x"')
        self.clock.advance(HOUR_NS)
        overrides = StaticOverrides(Limits.from_mapping({"retention_period": "3d"}))
        self.tombstones = ActiveTombstones(self.requests, overrides, self.clock)
        self.refusals = RefusalLog(self.clock, lambda _: False)
        self.distributor = Distributor(
            SimpleNamespace(push=self._store),
            overrides=overrides,
            metrics=DistributorMetrics(CollectorRegistry(), self.refusals),
            clock=self.clock,
            hidden=HiddenEntries(self.tombstones, self.clock),
        )

    def delete(self, query):
        now_ns = self.clock.now_ns()
        return self.requests.create(
            "t", query, start_ns=now_ns - DAY_NS, end_ns=now_ns, now_ns=now_ns
        )

    async def push(self, *rows, tenant="t"):
        """Push rows, each given as (app, age in hours, line)."""
        now_ns = self.clock.now_ns() - NS_PER_S
        entries = [({"app": a}, now_ns - h * HOUR_NS, line) for a, h, line in rows]
        await self.distributor.push(tenant, batch_of(entries))

    async def _store(self, group, _):
        self.lines += (
            line for _, b in batches_of(group) for line in b.line.to_pylist()
        )
        return STORED


@pytest.mark.parametrize("part_rows", [2, 100])
async def test_hidden_entries_are_refused_and_the_others_stored(monkeypatch, part_rows):
    monkeypatch.setattr(preparation, "PART_ROWS_MAX", part_rows)
    store = Store()
    rows = ("a", 2, "x1"), ("a", 2, "y"), ("b", 2, "x2"), ("a", 0, "x3"), ("c", 99, "z")

    refused, other = await asyncio.gather(
        store.push(*rows),
        store.push(("a", 2, "x4"), tenant="u"),
        return_exceptions=True,
    )

    assert (sorted(store.lines), other) == (["x2", "x3", "x4", "y"], None)
    assert (refused.status, refused.entries_refused, refused.entries_stored) == (
        400,
        2,
        3,
    )
    assert f"matches the delete request {store.request.id}" in str(refused)
    assert """'{app="c", service_name="c"}' is older than the retention""" in str(
        refused
    )
    counts = {each.reason: each.entries_count for each in store.refusals.recent()}
    assert counts == {"delete_request": 1, "retention": 1}


async def test_current_entries_cause_a_listing_only_after_a_new_request(monkeypatch):
    store = Store()
    with monkeypatch.context() as patch:
        patch.setattr(store.objects, "list", pytest.fail)
        await store.push(("b", 0, "before"))

    store.delete('{app="b"}')
    store.tombstones.changed("t")

    with pytest.raises(ValidationFailed, match="matches the delete request"):
        await store.push(("b", 0, "after"))
    assert store.lines == ["before"]


async def test_hanging_object_store_delays_only_the_first_late_push(monkeypatch):
    monkeypatch.setattr(hidden, "LISTING_S_MAX", 0.01)
    store, ends, listings = Store(), threading.Event(), []

    def silent(prefix):
        listings.append(prefix)
        ends.wait(60)
        raise Unavailable("silent")

    monkeypatch.setattr(store.objects, "list", silent)
    for number in range(20):
        await store.push(("b", 2, "x"), tenant=f"t{number}")
    ends.set()

    assert (len(store.lines), len(listings)) == (20, 1)
