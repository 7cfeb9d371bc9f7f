"""Watch a ring whose members hold data, and track which members are missing.

The store deletes an instance's entry when its lease ends, but the instance still has
its data. So each instance that may hold data, a *holder*, has a second key without a
lease. The holder writes this *holder key* before it accepts its first push. The key is
removed when all the holder's data is stored elsewhere, and becomes a repair marker if
the data is lost (see `repairs`).
Readers count an instance with a holder key but no ring entry as missing. Otherwise an
instance that has been down for hours would silently be left out of query results.

Owns two watchers. Start it before the components that use it, and stop it after them.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace

import mmh3
import msgspec

from loki_py.base.runtime.clock import Clock
from loki_py.holders import repairs
from loki_py.holders.desc import Holder, Keys, holders_in
from loki_py.holders.keys import HolderKeys
from loki_py.holders.mirror import HolderMirror
from loki_py.holders.read_quorum import ReadSet, read_set
from loki_py.holders.stamps import Stamps
from loki_py.ring.desc import InstanceDesc, InstanceState, RingDesc
from loki_py.ring.kv.abc import KvStore
from loki_py.ring.settings import RingSettings
from loki_py.ring.watcher import KeyWatcher, RingWatcher

_SETTLING = "etcd has just come back, and may not know all ingesters yet"


class HolderRing(RingWatcher):
    """One ring, and the instances that may hold data, as this process sees them.

    Attributes:
        writes: changes the holder keys.
        warnings: for all responses.
    """

    def __init__(self, kv: KvStore, settings: RingSettings, *, clock: Clock) -> None:
        super().__init__(kv, replace(settings, announces_leaving=True), clock=clock)
        self._holders = KeyWatcher(kv, HolderMirror(settings, clock), clock)
        self._stamps = Stamps()
        self.subscribe(self._drop_forgotten)
        self._holders.subscribe(self._note_keys)
        self.writes = HolderKeys(kv, settings, clock)
        self.warnings: tuple[str, ...] = ()

    async def start(self) -> None:
        await super().start()
        await self._holders.start()

    async def stop(self) -> None:
        await self._holders.stop()
        await super().stop()

    @property
    def keys(self) -> Keys:
        """The holder keys and the repair markers, by name."""
        return self._holders.values

    @property
    def holders(self) -> Mapping[str, Holder]:
        """The instances that may hold data, by id."""
        return holders_in(self.keys)

    @property
    def keys_revision(self) -> int:
        """The revision of the store up to which `keys` has all changes."""
        return self._holders.revision

    @property
    def is_unreachable(self) -> bool:
        return super().is_unreachable or self._holders.is_unreachable

    @property
    def all_rollbacks(self) -> int:
        """How often either watcher has found that the store was rolled back."""
        return self.rollbacks + self._holders.rollbacks

    def stamp(self) -> str:
        """Return the version of the holder keys that a read relies on; see `stamps`."""
        return self._stamps.stamp(is_unreachable=self.is_unreachable)

    def is_outdated(self, stamp: str) -> bool:
        """Return whether the reader that sent `stamp` has stale holder keys."""
        now_ns = self._clock.monotonic_ns()
        return not self.is_unreachable and self._stamps.is_outdated(
            stamp, now_ns=now_ns
        )

    def _note_keys(self) -> None:
        self._drop_forgotten()
        facts = [
            (name, each.disk_id, each.placement)
            for name, each in sorted(self.keys.items())
        ]
        digest = f"{mmh3.hash128(msgspec.json.encode(facts)):x}"
        now_ns = self._clock.monotonic_ns()
        self._stamps.note(digest, self._holders.revision, now_ns=now_ns)

    def _drop_forgotten(self) -> None:
        """Remove the instances that have neither an entry nor a holder key any more."""
        self._mirror.drop_unstored(but=self.keys)

    def _gone(self, known: Iterable[str]) -> list[InstanceDesc]:
        holders = self.holders
        return [holders[name].entry for name in sorted(holders.keys() - set(known))]

    @property
    def shown(self) -> RingDesc:
        """The ring, with ingesters that left while holding data shown as unhealthy."""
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
        """Return the instances that a query must call, and the missing instances."""
        if self.is_settling:
            return ReadSet((), (), why_empty=_SETTLING)
        keys = self.keys
        timeout_ns = self.settings.heartbeat_timeout_ns
        holders = holders_in(keys)
        found = read_set(self.ring, holders, heartbeat_ns_max=timeout_ns)
        if len(holders) == len(keys) and not self.warnings:
            return found
        return replace(
            found,
            lost=tuple(repairs.running_in(keys).values()),
            losses=repairs.losses_in(keys),
            warnings=self.warnings,
        )

    def reason_not_ready(self) -> str | None:
        """Return why the ring cannot be used yet, None if it can."""
        reason = super().reason_not_ready() or self._holders.reason_not_ready()
        return reason or (_SETTLING if self.is_settling else None)

    async def forget(self, instance_id: str) -> None:
        """Declare the data of an instance lost, and remove it from the ring."""
        await self.writes.forget(instance_id)
        await super().forget(instance_id)
