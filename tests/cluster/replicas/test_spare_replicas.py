"""A spare replica, which a read does not need, is queried if another fails or hangs."""

import asyncio
from dataclasses import replace

import pytest
from fakes.claims import FixedClaims
from fakes.ingesters import FakeIngester, batch_of, group_of
from fakes.rings import joined

from loki_py.base.runtime.clock import SystemClock
from loki_py.cluster.replicas import source
from loki_py.cluster.replicas.source import ReplicatedSource
from loki_py.errors import Unavailable
from loki_py.holders.read_quorum import ReadSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.scan.spec import Scan
from loki_py.scan.versions import Position, Since

SCAN = Scan((Matcher("app", MatchType.REGEXP, ".+"),), 0, 1_000)


class RecordingRing:
    """A ring that records which instances are queried."""

    def __init__(self, count, *, missing=0, own=None):
        self.ingesters = {i.instance_id: FakeIngester() for i in joined(count)}
        self._instances = joined(count)
        self._missing = missing
        self.queried = []
        self.own_id = "" if own is None else self._instances[own].instance_id
        options = {"replication_factor": 3, "zone_aware": False, "own_id": self.own_id}
        self.source = ReplicatedSource(
            self, self._client_of, SystemClock(), claims=FixedClaims(), **options
        )

    def read_set(self):
        reachable = len(self._instances) - self._missing
        return ReadSet(
            tuple(self._instances[:reachable]), tuple(self._instances[reachable:])
        )

    def _client_of(self, instance):
        self.queried.append(instance.instance_id)
        return self.ingesters[instance.instance_id]

    async def select(self):
        self.queried.clear()
        await self.source.select("t", SCAN)
        return sorted(self.queried)


async def test_successive_reads_leave_out_a_different_replica_each():
    ring = RecordingRing(3)
    pairs = {tuple(await ring.select()) for _ in range(3)}

    assert {len(pair) for pair in pairs} == {2}
    assert len(pairs) == 3


async def test_ingester_in_the_queriers_own_process_is_always_queried():
    ring = RecordingRing(3, own=1)
    pairs = {tuple(await ring.select()) for _ in range(6)}

    assert len(pairs) == 2
    assert all(len(pair) == 2 and ring.own_id in pair for pair in pairs)


async def test_both_remaining_replicas_are_queried_if_one_is_missing():
    ring = RecordingRing(3, missing=1)

    assert len(await ring.select()) == 2


@pytest.mark.parametrize("trouble", ["fails", "hangs"])
async def test_spare_is_queried_if_another_replica_fails_or_hangs(trouble):
    ring = RecordingRing(3)
    for ingester in ring.ingesters.values():
        await ingester.push(group_of("t", batch_of([({"app": "a"}, 1, "a")])))
    first = next(iter(ring.ingesters.values()))
    first.hangs = trouble == "hangs"
    first.error = Unavailable("down") if trouble == "fails" else None

    async with asyncio.timeout(30):
        queried = [len(await ring.select()) for _ in range(3)]
    assert sorted(queried)[1:] == [3, 3]


async def test_refresh_waits_longer_for_the_replicas_that_it_has_read(monkeypatch):
    monkeypatch.setattr(source, "SPARE_S", 0)
    monkeypatch.setattr(source, "REFRESH_SPARE_S", 30)
    ring = RecordingRing(3)
    for ingester in ring.ingesters.values():

        async def slowly(*args, select=ingester.select):
            await asyncio.sleep(0.02)
            return await select(*args)

        monkeypatch.setattr(ingester, "select", slowly)
    since = Since((Position("run", 1, 1, 1),), 0)
    await ring.source.select("t", replace(SCAN, since=since))

    assert len(ring.queried) == 2
    assert len(await ring.select()) == 3


async def test_all_replicas_are_queried_while_they_retain_flushed_entries():
    """An ingester that is not queried cannot report the packs that it covers.

    Those packs would then be read although block files hold the same entries.
    """
    ring = RecordingRing(3)
    names = list(ring.ingesters)
    for name, ingester in ring.ingesters.items():
        await ingester.push(group_of("t", batch_of([({"app": "a"}, 1, "a")])))
        ingester.packs_covered = frozenset({f"packs/{name}"})
    found = await ring.source.select("t", SCAN)
    queried = await ring.select()
    for ingester in ring.ingesters.values():
        ingester.packs_covered = frozenset()
    later = [len(await ring.select()) for _ in range(2)]

    assert found.packs_covered == {f"packs/{name}" for name in names}
    assert queried == sorted(names)
    assert later == [3, 2]


async def test_hanging_replica_is_not_awaited_even_if_hot_tiers_hold_packs():
    ring = RecordingRing(3)
    for ingester in ring.ingesters.values():
        ingester.packs_covered = frozenset({"packs/1"})
    next(iter(ring.ingesters.values())).hangs = True

    async with asyncio.timeout(30):
        await ring.select()
        assert len(await ring.select()) == 3
