"""Absent ingesters fail only the reads and tails that their claims reach."""

import asyncio
import re
from dataclasses import replace
from types import SimpleNamespace

import pytest
from fakes.claims import FixedClaims, holder_of
from fakes.ingesters import FakeIngester, batch_of, following, group_of
from fakes.rings import instance

from loki_py.base.runtime.clock import SystemClock
from loki_py.cluster.replicas import collection
from loki_py.cluster.replicas.source import ReplicatedSource
from loki_py.cluster.status.tenants import TenantsStatus
from loki_py.errors import EntriesMissing, QuorumNotReached, Unavailable
from loki_py.holders import affected
from loki_py.holders.desc import Repair, RepairMarker
from loki_py.holders.read_quorum import ReadSet
from loki_py.querier.tail import replicated_feed
from loki_py.querier.tail.replicated_feed import ReplicatedFeed
from loki_py.ring.settings import RingSettings
from loki_py.scan.spec import Scan

ENTRY = batch_of([({"app": "a"}, 1, "one")])


class Ring:
    """Six ingesters, a to f; those in `missing` have no heartbeats."""

    def __init__(self, *, factor=3, zones=""):
        self.settings = RingSettings(
            "", replication_factor=factor, zone_aware=bool(zones)
        )
        self.holders = {
            name: holder_of(
                instance(name, zone=zones[n % 3 :][:1]), factor, bool(zones)
            )
            for n, name in enumerate("abcdef")
        }
        self.ingesters = {name: FakeIngester(name) for name in self.holders}
        self.missing, self.lost, self.claims = "", (), FixedClaims()
        self.losses = {}
        self.claims.by_name = {name: {} for name in self.holders}
        options = {
            "claims": self.claims,
            "replication_factor": factor,
            "zone_aware": bool(zones),
        }
        self.source = ReplicatedSource(self, self._client_of, SystemClock(), **options)
        self.feed = ReplicatedFeed(self, self._client_of, **options)

    def _client_of(self, entry):
        return self.ingesters[entry.instance_id]

    def read_set(self):
        entries = {name: each.entry for name, each in self.holders.items()}
        missing = tuple(map(entries.pop, self.missing))
        return ReadSet(
            (*entries.values(),),
            missing,
            self.lost,
            dict(self.holders),
            losses=self.losses,
        )

    def write_table(self):
        return None

    def fail(self, names):
        for name in names:
            self.ingesters[name].error = Unavailable("down")

    async def works(self, tenant="t", end_ns=1_000):
        """Return whether queries, series and labels succeed; they must agree."""
        times = {"start_ns": 0, "end_ns": end_ns}
        outcomes = await asyncio.gather(
            self.source.select(tenant, Scan((), **times)),
            self.source.series(tenant, (), **times),
            self.source.labels(tenant, (), name=None, **times),
            return_exceptions=True,
        )
        errors = [each for each in outcomes if isinstance(each, Exception)]
        assert [*map(type, errors)] in ([], [EntriesMissing] * 3)
        return not errors


@pytest.fixture
def ring(monkeypatch):
    monkeypatch.setattr(replicated_feed, "POLL_S", 0.001)
    return Ring()


async def test_read_that_replication_tolerates_looks_up_no_claims(ring, monkeypatch):
    monkeypatch.setattr(collection, "OVERDUE_S", 600)
    ring.missing = "a"

    assert (await ring.works(), ring.claims.lookups) == (True, [])


@pytest.mark.parametrize(("missing", "failing"), [("ab", ""), ("a", "b"), ("", "ab")])
async def test_only_a_quorum_of_claims_that_reach_the_range_fails_it(
    ring, missing, failing
):
    ring.missing = missing
    ring.fail(failing)
    ring.claims.by_name |= {"a": {"t": 100, "u": 0}, "b": {"t": 500}}

    assert [await ring.works("t", 500), await ring.works("t", 501)] == [True, False]
    assert [await ring.works("u"), await ring.works("new")] == [True, True]


async def test_error_says_from_when_the_tenant_is_affected_or_why_not(ring):
    ring.missing, scan = "ab", Scan((), 0, 10**12)
    ring.claims.by_name |= {"a": {"t": 10**9, "u": 0}, "b": {"t": 5 * 10**9, "u": 0}}
    with pytest.raises(EntriesMissing, match=r"tenant from 1970-01-01T00:00:05Z on$"):
        await ring.source.select("t", scan)

    ring.claims.by_name = {}
    with pytest.raises(EntriesMissing, match="etcd or the bucket cannot be read"):
        await ring.source.select("t", scan)


async def test_lost_disks_fail_only_the_reads_that_their_claims_reach(ring):
    lost = ring.holders["a"]
    repair = Repair("forgotten", 10**9, (), lost_with=("a", "b"))
    ring.losses = {"a~1": RepairMarker(lost.entry, lost.holding, repair)}
    ring.claims.by_name["a"] = {"t": 100}

    async def warnings(tenant, start_ns, end_ns):
        return (await ring.source.select(tenant, Scan((), start_ns, end_ns))).missing

    [warning] = await warnings("t", 0, 101)
    assert re.fullmatch("partial response: .*`loki-py accept-loss a~1`", warning)
    spared = ("t", 0, 100), ("u", 0, 101), ("t", 10**9, 10**10)
    assert [await warnings(*each) for each in spared] == [()] * 3


async def test_unknown_claims_include_everything(ring):
    ring.missing, ring.claims.by_name = "ab", {"b": {"t": 0}}
    assert [await ring.works("t"), await ring.works("u")] == [False, True]

    ring.claims.by_name = {}
    assert not await ring.works("u")


async def test_claims_of_hanging_ingesters_are_read_before_their_deadline(
    ring, monkeypatch
):
    monkeypatch.setattr(collection, "OVERDUE_S", 0.01)
    ring.ingesters["a"].hangs = ring.ingesters["b"].hangs = True

    async with asyncio.timeout(60):
        assert await ring.works()


async def test_old_range_can_be_read_without_any_ingester(ring):
    ring.missing, ring.claims.by_name["a"] = "abcdef", {"t": 100}

    assert [await ring.works("t", 100), await ring.works("t", 101)] == [True, False]


async def test_zones_and_the_factor_apply_to_the_holders_with_claims():
    zoned, single = Ring(zones="xyz"), Ring(factor=1)
    zoned.missing, single.missing = "abd", "a"
    zoned.claims.by_name |= {"a": {"t": 0, "u": 0}, "d": {"t": 0}, "b": {"u": 0}}
    single.claims.by_name["a"] = {"u": 0}

    for each in (zoned, single):
        assert [await each.works("t"), await each.works("u")] == [True, False]


async def test_lost_disk_counts_for_the_tenants_that_it_had_claimed(ring):
    lost = holder_of(instance("lost"))
    ring.lost = (
        RepairMarker(lost.entry, lost.holding, Repair("forgotten", 0, ("a",))),
    )
    ring.missing, ring.claims.by_name["a"] = "a", {"t": 0, "u": 0}
    assert not await ring.works("t")

    ring.claims.by_name["lost"] = {"u": 0}

    assert [await ring.works("t"), await ring.works("u")] == [True, False]


@pytest.mark.parametrize("missing", ["a", "abcdef"])
async def test_partial_read_has_what_is_there_and_names_the_absent(ring, missing):
    await ring.ingesters["f"].push(group_of("t", ENTRY))
    ring.missing = missing
    ring.fail("bc")
    ring.claims.by_name |= {"a": {"t": 0}, "b": {"t": 0}}
    partial = ring.source.allowing_partial()

    found = await partial.select("t", Scan((), 0, 9))
    spared = await partial.select("u", Scan((), 0, 9))

    assert len(found.fragments) == (missing == "a")
    (warning,) = found.missing
    assert warning == (
        "partial response: entries may be missing from 1970-01-01T00:00:00Z on, "
        "because these ingesters are absent: a, b"
    )
    assert (spared.missing, await ring.works("t")) == ((), False)


async def lookups(ring, count):
    """Wait for this many further lookups."""
    wanted = len(ring.claims.lookups) + count
    async with asyncio.timeout(60):
        while len(ring.claims.lookups) < wanted:  # noqa: ASYNC110
            await asyncio.sleep(0.001)


async def test_tail_goes_on_until_the_absent_claim_its_tenant(ring, monkeypatch):
    monkeypatch.setattr(replicated_feed, "CLAIMS_S", 0)
    ring.missing, ring.claims.by_name["a"] = "a", {"t": 1 << 62}
    ring.fail("b")
    tail = following(ring.feed)
    await tail.begun()
    await lookups(ring, 3)
    ring.ingesters["c"].tails[0].deliver(ENTRY)
    assert len((await tail.poll()).batches) == 1

    ring.claims.by_name["b"] = {"t": 1 << 62}  # it runs, but we cannot reach it

    with pytest.raises(QuorumNotReached):
        await tail.poll()
    tail.close()
    with pytest.raises(QuorumNotReached):
        await (tail := following(ring.feed)).begun()
    tail.close()


@pytest.mark.parametrize("took_pushes", [False, True])
async def test_tail_checks_the_claims_of_ingesters_that_return(
    ring, monkeypatch, took_pushes
):
    monkeypatch.setattr(replicated_feed, "CLAIMS_S", 600)
    ring.missing = "ab"
    tail = following(ring.feed)
    await tail.begun()

    ring.missing = ""
    ring.claims.by_name |= dict.fromkeys("ab", {"t": 0} if took_pushes else {})
    await lookups(ring, 1)
    ring.ingesters["c"].tails[0].deliver(ENTRY)
    (found,) = await asyncio.gather(tail.poll(), return_exceptions=True)

    assert isinstance(found, QuorumNotReached) == took_pushes
    tail.close()


async def test_status_names_the_affected_tenants_and_from_when(ring, monkeypatch):
    monkeypatch.setattr(affected, "TENANTS_MAX", 6)
    status, second_ns = TenantsStatus(ring, ring.claims, None), 10**9
    both = {f"t{n}": n * second_ns for n in range(8)}
    ring.claims.by_name |= {"a": both | {"u": 0}, "b": both | {"t0": 9 * second_ns}}
    ring.missing = "a"
    assert (await status.affected([]), await status.affected(["c"])) == (None, None)

    found = await status.affected(["b"])

    assert (found.absent, found.tenants_count) == (("a", "b"), 8)
    assert [(t.tenant, int(t.from_ns)) for t in found.tenants] == [*both.items()][1:7]
    assert str(found).startswith(
        "Queries of 8 tenants fail if they reach unflushed entries, from "
        "1970-01-01T00:00:01Z at the earliest: t1, t2, t3, t4, t5 and 3 more."
    )
    ring.claims.by_name = {}
    assert (await status.affected(["b"])).is_everyone


async def test_ingesters_of_a_tenant_are_its_shard_and_its_holders(ring):
    shard = SimpleNamespace(instances=[ring.holders[name].entry for name in "cd"])
    ring.missing = "a"
    ring.claims.by_name |= {"a": {"t": 5}, "c": {"t": 5}}
    del ring.claims.by_name["b"]
    status = TenantsStatus(ring, ring.claims, lambda *_: shard)

    found = await status.ingesters_of("t", ["b"])
    of_reader = await replace(status, shard_of=None).ingesters_of("t", [])

    assert [
        (i.name, i.is_absent, i.gets_pushes, i.unflushed_from_ns) for i in found
    ] == [
        ("a", True, False, "5"),
        ("b", True, False, "unknown"),
        ("c", False, True, "5"),
        ("d", False, True, None),
    ]
    assert [(i.name, i.gets_pushes) for i in of_reader] == [(n, None) for n in "abc"]
