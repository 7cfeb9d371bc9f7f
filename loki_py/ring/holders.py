"""A ring whose members hold data, and which of them are missing.

The store deletes an instance's entry when its lease ends, but the instance still has
its data. So each instance that may hold data has a second key, without a lease. It
writes that key before it accepts the first push. The key is removed when all its data
is elsewhere, or when an operator forgets the instance. Readers count an instance with
that key and without an entry as missing. Otherwise an instance that has been down for
hours would silently be left out of query results.

Owns two watchers. Start it before the components that use it, and stop it after them.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace

from loki_py.kv.abc import KvStore
from loki_py.ring.desc import InstanceDesc, InstanceState, RingDesc, encode_instance
from loki_py.ring.replication import ReadSet
from loki_py.ring.settings import RingSettings
from loki_py.ring.watcher import RingWatcher
from loki_py.runtime.clock import Clock


class DataRing(RingWatcher):
    """One ring, and the instances that may hold data, as this process sees them."""

    def __init__(self, kv: KvStore, settings: RingSettings, *, clock: Clock) -> None:
        super().__init__(kv, settings, clock=clock)
        # The keys without a lease are a second ring, which has no heartbeats.
        own = replace(settings, name=f"{settings.name}-holders", heartbeat_timeout_ns=0)
        self._holders = RingWatcher(kv, own, clock=clock)

    async def start(self) -> None:
        await super().start()
        await self._holders.start()

    async def stop(self) -> None:
        await self._holders.stop()
        await super().stop()

    @property
    def holders(self) -> Mapping[str, InstanceDesc]:
        """The instances that may hold data, by id."""
        return self._holders.ring.instances

    def _gone(self, known: Iterable[str]) -> list[InstanceDesc]:
        missing = self.holders.keys() - set(known)
        return [self.holders[name] for name in sorted(missing)]

    @property
    def shown(self) -> RingDesc:
        """The ring; ingesters that left it with data are in it as unhealthy."""
        ring = self.ring
        silent_ns = ring.as_of_ns - 2 * self.settings.forget_ns - 1
        gone = {
            each.instance_id: replace(
                each, state=InstanceState.LEAVING, seen_ns=silent_ns
            )
            for each in self._gone(ring.instances)
        }
        return RingDesc({**ring.instances, **gone}, ring.as_of_ns)

    def unhealthy(self) -> tuple[InstanceDesc, ...]:
        """Return the instances whose heartbeat is too old or whose lease has ended."""
        return (*super().unhealthy(), *self._gone(self.ring.instances))

    def read_set(self) -> ReadSet:
        """Return the instances that a query must call now, and those missing."""
        found = super().read_set()
        known = (i.instance_id for i in (*found.asked, *found.missing))
        return ReadSet(found.asked, (*found.missing, *self._gone(known)))

    def reason_not_ready(self) -> str | None:
        """Return why the ring cannot be used yet, None if it can."""
        return super().reason_not_ready() or self._holders.reason_not_ready()

    async def claim(self, own: InstanceDesc) -> None:
        """Record in the store that an instance may hold data."""
        key = self._holders.settings.instance_key(own.instance_id)
        await self._kv.write({key: encode_instance(replace(own, tokens=()))})

    async def release(self, instance_id: str) -> None:
        """Record in the store that all data of an instance is elsewhere too."""
        await self._holders.forget(instance_id)

    async def forget(self, instance_id: str) -> None:
        """Remove an instance from the ring, and give up the data that only it has."""
        await super().forget(instance_id)
        await self.release(instance_id)
