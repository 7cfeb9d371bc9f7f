"""Ingesters in a ring, with real disks and keys, but without entries or tasks."""

from fakes.memory_kv import MemoryKv
from fakes.rings import instance

from loki_py.app.member import membership
from loki_py.app.member.membership import IngesterMembership
from loki_py.base.runtime.clock import ManualClock, new_ulid
from loki_py.holders import own as own_holder
from loki_py.holders import repairs
from loki_py.holders.disk_id import DiskId
from loki_py.holders.own import OwnHolder
from loki_py.holders.repairer import Repairer
from loki_py.holders.ring import HolderRing
from loki_py.ingester.losses import LocalLosses
from loki_py.ring.encoding import encode
from loki_py.ring.identity import OwnIdentity
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.settings import OwnInstance, RingSettings


class FakeIngester:
    flush_on_stop = is_closed = False
    error = since_ns = None
    flushes = 0
    hot_bytes = 1

    def unflushed_since_ns(self):
        return self.since_ns

    def close_to_pushes(self):
        self.is_closed = True

    async def flush(self, successors=None):
        if self.error:
            raise self.error
        self.flushes, self.since_ns = self.flushes + 1, None

    async def shrink_hot_tier(self, bytes_max):
        self.hot_bytes = bytes_max


class Process:
    """An ingester's ring components without background tasks; tests call each step."""

    def __init__(self, world, name, *, factor=3, disk=None, zone="", since_ns=None):
        kv, clock = world.kv, world.clock
        clock.advance(1_000_000)
        settings = RingSettings("ingester", "p/", factor, zone_aware=bool(zone))
        self.world, self.ingester = world, FakeIngester()
        self.ingester.since_ns = since_ns
        self.folder = world.folder / (disk or name)
        self.disk = DiskId([self.folder / "wal", self.folder / "blocks"])
        self.disk.open(new_ulid(clock.now_ns()))
        self.identity = OwnIdentity(kv, "p/", new_ulid(1), disk_id=self.disk.id)
        own = OwnInstance(name, f"{name}:1", zone, tokens_count=4)
        self.lifecycler = Lifecycler(
            kv, settings, own, clock=clock, identity=self.identity
        )
        self.ring = HolderRing(kv, settings, clock=clock)
        self.losses = LocalLosses(lambda: 0)
        self.holder = OwnHolder(
            self.ring,
            self.lifecycler,
            self.disk,
            unflushed_since_ns=self.ingester.unflushed_since_ns,
            store_mark=str,
            rollbacks=lambda: self.ring.all_rollbacks,
            losses=self.losses,
            clock=clock,
        )
        self.holder.history.read()
        self.repairer = Repairer(self.ring, self.holder, name, self._flush, 0, 0)
        self.member = IngesterMembership(
            self.ring, self.lifecycler, self.ingester, self.holder, index_s=0
        )

    async def _flush(self, _entry):
        await self.ingester.flush()

    async def reload(self):
        await self.ring.load()
        await self.ring._holders.load()
        return self.ring

    async def join(self):
        await self.reload()
        await self.lifecycler.beat()
        await self.holder.update()
        self.lifecycler.join()
        await self.lifecycler.beat()
        return self

    async def update(self):
        await self.lifecycler.beat()
        await self.reload()
        await self.holder.update()

    async def repair(self):
        await self.reload()
        await self.repairer.repair()

    async def running_repairs(self):
        """Return (instance, cause, instances that must still flush) of each repair."""
        keys = (await self.reload()).keys
        return [
            (each.instance_id, each.repair.cause, repairs.waiting_for(each, keys))
            for each in repairs.running_in(keys).values()
        ]

    async def warnings(self):
        markers = (await self.reload()).read_set().losses
        return tuple(str(repairs.loss_of(*each)) for each in markers.items())

    async def placement(self):
        keys = (await self.reload()).keys
        return keys[self.lifecycler.desc.instance_id].holding.placement


class World:
    def __init__(self, folder, monkeypatch):
        monkeypatch.setattr(membership, "LEAVING_S", 0)
        monkeypatch.setattr(own_holder, "NOTICE_S", 0)
        monkeypatch.setattr(own_holder, "backoff_s", lambda _: 0)
        self.folder, self.clock = folder, ManualClock()
        self.kv = MemoryKv(self.clock)

    async def start(self, names, **options):
        return [await Process(self, name, **options).join() for name in names]

    async def add_earlier_release(self, name):
        entry = encode(instance(name, tokens=[7]))
        rings = "ingester", "ingester-holders"
        await self.kv.write({f"p/{ring}/instances/{name}": entry for ring in rings})
