"""Block files go only once the store holds their lines, and removed lines stay away."""

from collections import Counter

import pytest
from fakes.compactors import CANCEL, DAY, DELAY, HOUR, World
from fakes.ingester_rig import SECOND, IngesterRig
from fakes.ingesters import group_of
from fakes.memory_store import MemoryStore
from fakes.scans import ALL

from loki_py.compaction.verify import findings_of
from loki_py.deletion.removals import Removals
from loki_py.errors import Unavailable
from loki_py.ingester.flush.scheduler import FlushReason


class LosingStore(MemoryStore):
    """Acknowledges and drops the writes whose keys contain `loses`."""

    def __init__(self):
        super().__init__()
        self.loses, self.is_down, self.calls = None, False, Counter()

    def put(self, key, source):
        self.calls["put"] += 1
        if self.loses is None or self.loses not in key:
            super().put(key, source)

    def get(self, key):
        self.calls["read"] += 1
        if self.is_down:
            raise Unavailable("no route")
        return super().get(key)

    def list(self, prefix):
        self.calls["list"] += 1
        return super().list(prefix)


@pytest.fixture
def world(tmp_path):
    """A compactor that tells the ingester nothing, as if that were down."""
    return World(tmp_path / "compactor", LosingStore())


@pytest.fixture
def rig(tmp_path, world):
    made = IngesterRig(tmp_path, unordered_window_ns=0)
    made.store, made.clock, made.overrides = world.store, world.clock, world
    made.settings = {"removals": Removals(hiding_ns=CANCEL + DELAY)}
    return made


async def flush(rig, ingester, *lines, age_ns=HOUR):
    """Flush lines of one timestamp; return the keys of the new objects."""
    before = set(rig.store.list("t/"))
    rows = [(0, -age_ns // SECOND, line) for line in lines]
    await ingester.push(group_of("t", rig.batch(*rows, pod=["p"] * len(rows))))
    await ingester.flush()
    return set(rig.store.list("t/")) - before


def lose(rig, keys, kind="/"):
    for key in keys:
        if kind in key:
            rig.store.delete(key)


async def lines_of(world):
    return sorted(row[2] for row in await world.rows())


async def check_after_restart(rig):
    """Return the problem that a restarted ingester reports."""
    async with rig.ingester() as ingester:
        await ingester._flushes.flush_due()
        assert not ingester.flush_error
        return ingester.audit.problem


@pytest.mark.parametrize("kind", ["/packs/", "/index/"])
async def test_flush_fails_while_the_store_drops_its_writes(rig, world, kind):
    async with rig.ingester() as ingester:
        rig.store.loses = kind
        with pytest.raises(Unavailable, match=f"acknowledged t{kind}"):
            await flush(rig, ingester, "a")
        assert world.objects("index") == []

        rig.store.loses = None
        await ingester.flush()

    assert await lines_of(world) == ["a"]


async def test_flush_costs_two_reads_and_a_later_drop_one_more(rig):
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch((0, 0, "a"))))
        rig.store.calls.clear()
        await ingester.flush()
        rig.clock.advance(HOUR)
        await ingester._flushes.flush_due()
        assert rig.store.calls == {"put": 2, "read": 2}

        assert await ingester.shrink_hot_tier(0)
        assert rig.store.calls == {"put": 2, "read": 3}


@pytest.mark.parametrize("kind", ["/packs/", "/index/", "/"])
@pytest.mark.parametrize("others", [0, 6])
async def test_lost_flush_is_uploaded_once_after_a_start(rig, world, kind, others):
    async with rig.ingester() as ingester:
        for number in range(others):
            await flush(rig, ingester, f"other {number}")
        lose(rig, await flush(rig, ingester, "a", "b"), kind)

    assert "uploaded again" in await check_after_restart(rig)

    assert await lines_of(world) == ["a", "b", *(f"other {n}" for n in range(others))]
    assert await check_after_restart(rig) == ""
    await world.run(after=HOUR)
    assert findings_of(world.store, "t", lambda *_: None) == []


async def test_last_copy_stays_until_the_store_is_seen_to_hold_it(rig, world):
    async with rig.ingester() as ingester:
        lose(rig, await flush(rig, ingester, "a"))
        rig.store.is_down = True
        assert not await ingester.shrink_hot_tier(0)
        assert "no route" in ingester.flush_error

        rig.store.is_down, rig.store.loses = False, "/"
        assert not await ingester.shrink_hot_tier(0)
        with pytest.raises(Unavailable, match="cannot be confirmed"):
            await ingester.flush()
        assert "not uploaded again" in ingester.audit.problem

        rig.store.loses = None
        assert await ingester.shrink_hot_tier(0)
        rig.clock.advance(HOUR)
        assert (ingester.flush_error, ingester.audit.problem) == ("", "")
    assert await lines_of(world) == ["a"]


@pytest.mark.parametrize("prefix", ["t/packs/", "t/index/"])
async def test_listing_that_lacks_a_flush_has_it_checked(rig, world, prefix):
    async with rig.ingester() as ingester:
        lose(rig, await flush(rig, ingester, "a"), prefix)

        assert list(ingester.audit.observe(prefix, rig.store.list(prefix))) == []
        await ingester._flushes.flush_due()

    assert await lines_of(world) == ["a"]


@pytest.mark.parametrize("is_one_lost", [False, True])
async def test_finished_merge_counts_only_for_the_lines_it_has(rig, world, is_one_lost):
    async with rig.ingester() as ingester:
        flushes = [await flush(rig, ingester, line) for line in "abc"]
    lose(rig, flushes[1] if is_one_lost else ())
    await world.settle()
    assert set().union(*flushes).isdisjoint(world.objects())

    assert bool(await check_after_restart(rig)) == is_one_lost

    assert sorted(world.lines_on_disk()) == ["a", "b", "c"]
    assert len(list(rig.folder.glob("blocks/*.blocks"))) == is_one_lost


REMOVALS = {
    "request": lambda world: world.delete('{app="a"} |= "old"'),
    "retention": lambda world: world.set_limits(retention_period="48h"),
    "stream's retention": lambda world: world.set_limits(
        retention_stream=[{"selector": '{app="a"}', "period": "48h"}]
    ),
    "size limit": lambda world: world.set_limits(retention_bytes="1B"),
}


@pytest.mark.parametrize("removal", REMOVALS)
@pytest.mark.parametrize("is_lost", [False, True])
async def test_removed_lines_do_not_come_back(rig, world, removal, is_lost):
    async with rig.ingester() as ingester:
        await flush(rig, ingester, "first")
        await flush(rig, ingester, "old and alone", age_ns=3 * DAY)
        await ingester.push(group_of("t", rig.batch((0, -3 * DAY // SECOND, "old"))))
        keys = await flush(rig, ingester, "new")
    lose(rig, keys if is_lost else ())
    REMOVALS[removal](world)
    await world.settle()
    await world.settle()
    world.set_limits()

    assert bool(await check_after_restart(rig)) == is_lost

    assert sorted(world.lines_on_disk()) == ["first", "new"]


async def test_old_lines_come_back_unless_a_limit_has_dropped_them(rig, world):
    """The first limit has dropped their day before they came; the second is far off."""
    world.flush(-72)
    world.flush(0)
    REMOVALS["size limit"](world)
    await world.settle()
    assert len(list(world.store.list("@horizons/t/"))) == 1
    world.set_limits(retention_bytes="1GB")
    async with rig.ingester() as ingester:
        lose(rig, await flush(rig, ingester, "imported", age_ns=5 * DAY))

        await ingester.flush()

    assert "imported" in world.lines_on_disk()


@pytest.mark.parametrize("length", [0, 4, -1])
async def test_pack_that_is_cut_short_is_replaced_before_its_copy_goes(
    rig, world, length
):
    async with rig.ingester() as ingester:
        for line in "abcdef":
            await flush(rig, ingester, line)
        key = world.objects("packs")[0]
        rig.store.put(key, rig.store.get(key)[:length])

        await ingester.shrink_hot_tier(0)

    assert await lines_of(world) == [*"abcdef"]
    assert findings_of(world.store, "t", lambda *_: None) == []


async def test_forced_flush_notices_a_lost_index_file(rig, world):
    async with rig.ingester() as ingester:
        lose(rig, await flush(rig, ingester, "a"), "/index/")

        await ingester.flush()

    assert await lines_of(world) == ["a"]


async def test_flush_is_uploaded_only_once_while_deleting_fails(rig, world):
    def refuse(_key):
        raise Unavailable("access denied")

    async with rig.ingester() as ingester:
        lose(rig, await flush(rig, ingester, "a"), "/packs/")
        rig.store.delete = refuse
        for _ in range(3):
            with pytest.raises(Unavailable, match="denied"):
                await ingester.flush()
        del rig.store.delete
        await ingester.flush()

    assert world.lines_on_disk() == await lines_of(world) == ["a"]


@pytest.mark.parametrize("overdue_ns", [-SECOND, DELAY - SECOND])
async def test_lines_that_a_request_only_hides_come_back(rig, world, overdue_ns):
    async with rig.ingester() as ingester:
        lose(rig, await flush(rig, ingester, "a"))
    world.delete('{app="a"}')
    world.clock.advance(overdue_ns)

    await check_after_restart(rig)

    assert world.lines_on_disk() == ["a"]


async def test_index_file_of_a_lost_pack_goes_if_all_its_lines_are_deleted(rig, world):
    async with rig.ingester() as ingester:
        lose(rig, await flush(rig, ingester, "a"), "/packs/")
    world.delete('{app="a"}')
    world.clock.advance(DELAY)

    await check_after_restart(rig)

    assert world.objects("index") == world.objects("packs") == []


async def test_merged_flush_in_a_shared_file_stays_dropped_after_a_start(rig, world):
    async with rig.ingester() as ingester:
        for tenant in ("t", "other"):
            await ingester.push(group_of(tenant, rig.batch((0, 0, "a"))))
    async with rig.ingester() as ingester:
        await ingester._flushes.flush("t", FlushReason.FORCED)
        await ingester.drop_replaced("t", world.objects("packs"))
    lose(rig, world.objects())
    rig.store.calls.clear()

    async with rig.ingester() as ingester:
        await ingester._flushes.flush_due()
        assert not (await ingester.select("t", ALL)).fragments
    assert not rig.store.calls
