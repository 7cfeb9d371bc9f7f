"""Claims for tests: fixed ones, and real ones in an etcd and a bucket in memory."""

import math
from dataclasses import replace

from fakes.memory_kv import MemoryKv
from fakes.memory_store import MemoryStore
from fakes.rings import instance
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import Unavailable
from loki_py.holders.claims.cleaner import ClaimWithdrawal
from loki_py.holders.claims.keys import ClaimKeys
from loki_py.holders.claims.own import OwnClaims
from loki_py.holders.claims.reader import ClaimReader
from loki_py.holders.desc import Holder, Holding
from loki_py.holders.encoding import encode_key
from loki_py.holders.mirror import HeaderMirror
from loki_py.holders.read_quorum import ReadSet
from loki_py.ring.desc import Placement
from loki_py.ring.settings import RingSettings
from loki_py.ring.watcher import KeyWatcher

SETTINGS = RingSettings("ingester", "p/")
LAG_NS = 35 * NS_PER_S


def holder_of(entry, *placement):
    """Return the holder of an instance, whose disk has the instance's name."""
    holding = Holding(Placement(*placement or (3,)))
    return Holder(replace(entry, disk_id=entry.instance_id), holding)


class FixedClaims:
    """A `ClaimSource`; holders that are not in `by_name` claim everything."""

    def __init__(self):
        self.by_name, self.lookups = {}, []

    async def claims_of(self, _known, wanted):
        self.lookups.append(sorted(key.instance_id for key in wanted))
        known = (key for key in wanted if key.instance_id in self.by_name)
        return {key.tenure: self.by_name[key.instance_id] for key in known}


class FailingStore(MemoryStore):
    is_down = False

    def put(self, key, source):
        self._check()
        super().put(key, source)

    def get(self, key):
        self._check()
        return super().get(key)

    def list(self, prefix):
        self._check()
        return super().list(prefix)

    def _check(self):
        if self.is_down:
            raise Unavailable("the bucket is down")


class ClaimingProcess:
    """The claims of one process, and the `Holdings` of an imaginary ingester."""

    def __init__(self, world, holder):
        self.holder, self.held, self.has_losses = holder, {}, False
        self._clock, self._registry = world.clock, CollectorRegistry()
        self.claims = OwnClaims(
            world.keys,
            world.store,
            tenure=lambda: holder.tenure,
            index_lag_ns=LAG_NS,
            clock=world.clock,
            registry=self._registry,
        )

    def tenants(self):
        return [*self.held]

    def held_from_ns(self, tenant):
        return self.held.get(tenant)

    @property
    def writes_count(self):
        return self._registry.get_sample_value("loki_py_claim_writes_total")

    async def push(self, *tenants, age_ns=0):
        """Store an entry of each tenant; return those that are not acknowledged."""
        ns = self._clock.now_ns() - age_ns
        self.held |= {t: min(ns, self.held.get(t, math.inf)) for t in tenants}
        return [*await self.claims.cover(dict.fromkeys(tenants, ns))]

    def flush(self, tenant):
        self.held.pop(tenant, None)
        self.claims.note_flush(tenant)

    async def update(self, *, after_s=0):
        self._clock.advance(after_s * NS_PER_S)
        await self.claims.update(self)


class ClaimWorld:
    def __init__(self):
        self.clock, self.store = ManualClock(), FailingStore()
        self.kv = MemoryKv(self.clock)
        self.keys = ClaimKeys(self.kv, SETTINGS)
        self.holders = {}

    async def register(self, name):
        """Write a holder key, as a new process of any release does."""
        self.clock.advance(1)
        holder = holder_of(replace(instance(name), started_ns=self.clock.now_ns()))
        await self.kv.write(
            {SETTINGS.of_holders.instance_key(name): encode_key(holder)}
        )
        self.holders[name] = holder
        return holder

    async def start(self, name):
        process = ClaimingProcess(self, await self.register(name))
        await process.update()
        return process

    async def new_watcher(self):
        watcher = KeyWatcher(self.kv, HeaderMirror(SETTINGS, self.clock), self.clock)
        await watcher.load()
        return watcher

    async def new_reader(self, watcher=None):
        """Return a reader; by default that of a process which has just started."""
        watcher = watcher or await self.new_watcher()
        withdrawal = ClaimWithdrawal(self.keys, lambda: watcher.rollbacks)
        return ClaimReader(
            self.keys, self.store, headers=watcher, withdrawal=withdrawal
        )

    async def claims_of(self, name, reader=None):
        """Return the claims that a reader finds; None if the holder claims all."""
        reader, holder = reader or await self.new_reader(), self.holders[name]
        found = await reader.claims_of(ReadSet((), (), holders=self.holders), [holder])
        return found.get(holder.tenure)
