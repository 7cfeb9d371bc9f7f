"""A member uses only the cluster's object store; outages and lost marks stop nobody."""

from unittest.mock import Mock

import pytest
from fakes.memory_kv import MemoryKv
from fakes.memory_store import MemoryStore

from loki_py.base.runtime.clock import ManualClock, new_ulid
from loki_py.cluster.proofs.store import RENEWAL_S, STAGGER_S, StoreProof
from loki_py.errors import NotReady, ObjectNotFound, Unavailable, ValidationFailed
from loki_py.ring.desc import Report
from loki_py.ring.identity import OwnIdentity
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.settings import OwnInstance, RingSettings
from loki_py.ring.watcher import RingWatcher
from loki_py.storage.abc import StoreRefused
from loki_py.storage.deferred import ForwardingStore
from loki_py.storage.filesystem import FilesystemStore
from loki_py.storage.identity import CheckedStore, Expected, Mark, write_mark

SETTINGS = RingSettings("member", "p/", heartbeat_timeout_ns=10**13)


class Bucket(ForwardingStore):
    is_down = False

    def __init__(self, copy_of=None):
        self.objects = MemoryStore()
        for key in copy_of.list("") if copy_of else ():
            self.objects.put(key, copy_of.get(key))

    def chosen(self):
        if self.is_down:
            raise Unavailable("no response")
        return self.objects


class Process:
    def __init__(self, world, name, bucket, *, disk="disk"):
        kv, clock = world.kv, world.clock
        clock.advance(1_000_000)
        identity = OwnIdentity(kv, "p/", new_ulid(1), disk_id=disk)
        own = OwnInstance(f"{name}~1", "host:1", tokens_count=0)
        self.entry = Lifecycler(kv, SETTINGS, own, clock=clock, identity=identity)
        self.entry.publish(Report())
        self.entry.join()
        self.watcher = RingWatcher(kv, SETTINGS, clock=clock)
        self.store = CheckedStore(bucket, f"{name} uses a bucket", "the history")
        self.proof = StoreProof(self.store, kv, self.watcher, self.entry, clock)

    async def check(self):
        """Return why the process is not ready after a check."""
        await self.entry.beat()
        await self.watcher.load()
        await self.proof.check()
        return self.proof.reason_not_ready()


class World:
    def __init__(self):
        self.clock, self.bucket = ManualClock(), Bucket()
        self.kv = MemoryKv(self.clock)

    async def start(self, name, bucket=None, **options):
        process = Process(self, name, bucket or self.bucket, **options)
        await process.check()
        return process

    def marks(self):
        return list(self.bucket.list("@store/"))


@pytest.fixture
def world():
    return World()


async def test_members_of_one_store_leave_a_single_mark_in_it(world):
    processes = [await world.start(name) for name in "abc"]

    assert [await each.check() for each in processes] == [None] * 3
    assert len(world.marks()) == 1


async def test_other_store_is_refused_and_nothing_is_written_to_it(world):
    a, other = await world.start("a"), Bucket()

    b = await world.start("b", other)

    with pytest.raises(
        StoreRefused, match=r"b uses .* not the cluster's .* common\.st"
    ):
        b.store.put("t/packs/1", b"")
    assert (await a.check(), list(other.list(""))) == (None, [])


async def test_newcomer_with_a_fresh_copy_is_refused_and_the_others_are_not(world):
    a = await world.start("a")
    b = await world.start("b", Bucket(world.bucket), disk="")

    assert await a.check() is None
    assert "an outdated copy" in await b.check()


async def test_whole_cluster_moves_to_a_copy_that_was_made_while_it_was_down(world):
    await (await world.start("a")).entry.stop()
    copy = Bucket(world.bucket)

    processes = [await world.start(name, copy) for name in "ab"]

    assert [await each.check() for each in processes] == [None, None]


async def test_next_ingester_renews_the_mark_if_the_oldest_does_not(world):
    a, b = await world.start("a"), await world.start("b")
    for each in (a, b):
        await each.check()
    await world.start("c")
    await b.check()
    before = world.marks()

    world.clock.advance(int(STAGGER_S * 1e9))
    await b.check()

    assert world.marks() != before


async def test_newcomer_with_a_copy_does_not_take_over_while_the_bucket_is_down(world):
    a = await world.start("a")
    b = await world.start("b", Bucket(world.bucket))

    for _ in range(10):
        world.clock.advance(5 * 10**9)
        await a.entry.beat()
        await b.check()

    assert await a.check() is None
    assert await b.check()


async def test_marks_do_not_pile_up_while_etcd_is_full(world):
    a = await world.start("a")
    world.clock.advance(int(RENEWAL_S * 1e9))
    world.kv.is_full = True

    for _ in range(5):
        with pytest.raises(Unavailable):
            await a.proof.check()

    assert len(world.marks()) == 2
    world.kv.is_full = False
    assert (await a.check(), len(world.marks())) == (None, 1)


async def test_proxy_that_answers_404_to_everything_is_an_outage(world):
    a = await world.start("a")
    world.bucket.chosen = Mock(side_effect=ObjectNotFound("404"))

    with pytest.raises(Unavailable):
        await a.check()

    assert a.proof.reason_not_ready() is None


def test_check_is_repeated_if_the_mark_changes_meanwhile():
    first, second = (Expected(Mark(new_ulid(1), new_ulid(n))) for n in (1, 2))
    store = CheckedStore(bucket := Bucket(), "a uses a bucket", "")
    store.expected = first
    bucket.chosen = lambda: setattr(store, "expected", second) or bucket.objects

    with pytest.raises(StoreRefused):
        store.put("t/packs/1", b"")


async def test_process_without_an_ingester_writes_nothing_and_needs_no_mark(world):
    reader = await world.start("reader", disk="")

    assert (await reader.check(), list(reader.store.list(""))) == (None, [])


async def test_wrong_store_that_was_down_at_the_start_is_refused_at_its_first_use(
    world,
):
    await world.start("a")
    b = Process(world, "b", other := Bucket())
    other.is_down = True
    with pytest.raises(Unavailable):
        await b.check()
    assert b.proof.reason_not_ready() is None

    other.is_down = False

    with pytest.raises(StoreRefused):
        b.store.put("t/packs/1", b"")


async def test_store_is_not_used_before_etcd_was_read(world):
    with pytest.raises(NotReady):
        Process(world, "a", world.bucket).store.get("t/packs/1")


async def test_disk_of_a_cluster_with_another_store_is_refused(world):
    await world.start("a")
    b = Process(world, "b", world.bucket)
    b.proof.note_disk(Mark(new_ulid(1), new_ulid(1)).key)

    assert "its disk was used with another store" in await b.check()
    with pytest.raises(ValidationFailed, match="delete the history"):
        await b.proof.accept()


@pytest.mark.parametrize(
    "event", ["etcd is emptied", "etcd is set back", "mark expires"]
)
async def test_running_members_stay_ready_and_still_refuse_another_store(world, event):
    a, b = await world.start("a"), await world.start("b")
    a.store.put("t/packs/1", b"")
    snapshot = world.kv.snapshot()
    for each in (a, b):
        await each.check()
    if event == "mark expires":
        world.bucket.delete(*world.marks())
    else:
        world.kv.restore(*[snapshot] * (event == "etcd is set back"))

    assert [await b.check(), await a.check()] == [None, None]
    right, wrong = await world.start("c"), await world.start("d", Bucket())
    await a.check()
    assert await right.check() is None
    assert await wrong.check()


async def test_store_that_is_suddenly_empty_is_refused_until_it_is_back(world):
    a = await world.start("a")
    mounted, world.bucket.objects = world.bucket.objects, MemoryStore()
    world.clock.advance(int(RENEWAL_S * 1e9))

    assert await a.check()
    assert world.marks() == []
    world.bucket.objects = mounted
    assert await a.check() is None


async def test_operator_makes_a_refused_store_that_of_the_cluster(world):
    a, b = await world.start("a"), await world.start("b", Bucket())
    with pytest.raises(ValidationFailed, match="already"):
        await a.proof.accept()

    await b.proof.accept()

    assert await b.check() is None
    assert await a.check()


@pytest.mark.parametrize("has_snapshot", [False, True])
async def test_disk_refuses_an_old_copy_after_etcd_has_lost_the_mark(
    world, has_snapshot
):
    a = await world.start("a")
    copy, snapshot = Bucket(world.bucket), world.kv.snapshot()
    world.clock.advance(int(RENEWAL_S * 1e9))
    await a.check()
    world.kv.restore(*[snapshot] * has_snapshot)

    again = Process(world, "a", copy)
    again.proof.note_disk(a.proof.mark_key)

    assert "an outdated copy" in await again.check()
    await again.proof.accept()
    assert await again.check() is None


async def test_other_cluster_in_the_store_is_reported_while_it_renews_its_mark(world):
    a = await world.start("a")
    world.kv = MemoryKv(world.clock)  # as with a mistyped prefix
    stray = await world.start("stray")

    for seconds, wanted in ((60, stray.proof.mark_key), (700, "")):
        world.clock.advance(seconds * 10**9)
        assert (await a.check(), a.proof.foreign_mark) == (None, wanted)


async def test_second_cluster_in_the_store_learns_of_the_first(world):
    a = await world.start("a")
    world.kv = MemoryKv(world.clock)
    stray = await world.start("stray")

    for process in (a, a, stray):  # find the other mark, renew ours, find that
        world.clock.advance(10 * 10**9)
        await process.check()

    assert stray.proof.foreign_mark == a.proof.mark_key != ""


def test_unmounted_directory_is_never_listed_as_empty(tmp_path):
    (files := FilesystemStore(root := tmp_path / "mounted")).start()
    files.put("t/index/1", b"")
    store = CheckedStore(files, "a uses a directory", "", is_directory=True)
    store.expected = Expected(write_mark(files, new_ulid(1), after=None, now_ns=1))
    store.check()

    root.rename(tmp_path / "away")
    with pytest.raises(StoreRefused):
        store.list("t/")
    (tmp_path / "away").rename(root)

    assert list(store.list("t/")) == ["t/index/1"]
