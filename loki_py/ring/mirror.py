"""The last known members of a ring, and the age of their heartbeats.

Trouble in the store must not look like the death of instances:

- Ages are measured in *contact time*, which advances only when a heartbeat arrives. So
  it pauses while the store is unreachable or rejects writes. A gap between two
  heartbeats adds at most half the heartbeat timeout, because delayed heartbeats may
  still arrive.
- Instances whose entries vanish during or right after an outage get time to register
  again, because the outage alone may have ended their leases. A paused etcd leader that
  resumes can also end leases. So in a ring whose instances announce that they are
  leaving, an ACTIVE instance always gets a grace period of a few heartbeats.
"""

from collections.abc import Container, Mapping
from dataclasses import replace

from loki_py.base.runtime.clock import Clock
from loki_py.base.time_units import NS_PER_S
from loki_py.ring.desc import InstanceDesc, InstanceState, RingDesc
from loki_py.ring.encoding import decode_instance, encode
from loki_py.ring.key_mirror import KeyMirror
from loki_py.ring.kv.abc import KvEntry
from loki_py.ring.settings import RingSettings

GRACE_HEARTBEATS = 3
"""How many heartbeat periods an ACTIVE instance stays in the ring after its entry was
deleted without the instance announcing that it leaves."""


class RingMirror(KeyMirror[InstanceDesc]):
    """A local copy of one ring."""

    def __init__(self, settings: RingSettings, clock: Clock) -> None:
        super().__init__(settings, clock, decode_instance, encode)
        self._ring: RingDesc | None = None
        self._unconfirmed: set[str] = set()  # ids with no heartbeat since an outage
        self._grace_ns: dict[str, int] = {}  # end of the grace period, monotonic
        self._heartbeats: Mapping[str, int] = {}  # by process id
        # Entries that a rollback may have outdated, by process id, with their names.
        self._doubted: dict[str, tuple[str, KvEntry]] = {}
        self._contact_ns = 0
        self._last_heartbeat_ns = 0  # monotonic

    def ring(self) -> RingDesc:
        """Return the ring; instances silent for too long are not in it.

        The result is the same object until the mirror changes.
        """
        if self._ring is None:
            ring = RingDesc(self._values, self._contact_ns)
            self._ring = ring.without_forgotten(forget_ns=self.settings.forget_ns)
        return self._ring

    def away(self) -> None:
        super().away()
        self._unconfirmed = set(self._values)

    def note_heartbeats(self, heartbeats: Mapping[str, int]) -> None:
        """Apply the latest heartbeat of each process to its entry."""
        new = dict(heartbeats.items() - self._heartbeats.items())
        self._heartbeats = heartbeats
        self._begin_change(has_write=bool(new))
        # A heartbeat shows that the process has found its stored entry up to date.
        for name, entry in map(self._doubted.pop, self._doubted.keys() & new.keys()):
            if self._revisions.get(name) == entry.revision:
                self._put(name, entry)
        for name, each in self._values.items():
            if each.process_id in new and name in self._revisions:
                self._values[name] = replace(
                    each, heartbeat_ns=new[each.process_id], seen_ns=self._contact_ns
                )
                self._unconfirmed.discard(name)
        self._end_change()

    def drop_unstored(self, *, but: Container[str]) -> None:
        """Drop the instances that have no key in the store, except those in `but`."""
        self._ring = self._snapshot = None
        self._values = {
            name: each
            for name, each in self._values.items()
            if name in self._revisions or name in but
        }

    def _begin_change(self, *, has_write: bool) -> None:
        """Advance the contact time; every write counts as a heartbeat."""
        now_ns = self._clock.monotonic_ns()
        if self.is_unreachable:
            self._last_heartbeat_ns = now_ns
        elif has_write:
            silence_ns = max(now_ns - self._last_heartbeat_ns, 0)
            counted_ns_max = self.settings.heartbeat_timeout_ns // 2
            self._contact_ns += min(silence_ns, counted_ns_max or silence_ns)
            self._last_heartbeat_ns = now_ns

    def _end_change(self) -> None:
        """Drop the instances without a key that have not registered again in time."""
        for name, end_ns in list(self._grace_ns.items()):
            if end_ns <= self._clock.monotonic_ns():
                del self._grace_ns[name]
                self._values.pop(name, None)
        oldest_ns = self._contact_ns - self.settings.lease_s * NS_PER_S
        for name in self._values.keys() - self._revisions.keys():
            if self._values[name].seen_ns < oldest_ns:
                del self._values[name]
        self._unconfirmed &= self._values.keys()
        self._ring = None
        super()._end_change()

    def _put(self, name: str, entry: KvEntry) -> None:
        super()._put(name, entry)
        self._grace_ns.pop(name, None)
        if name not in self.refused:
            instance = self._values[name]
            latest_ns = self._heartbeats.get(instance.process_id, 0)
            self._values[name] = replace(
                instance,
                heartbeat_ns=max(instance.heartbeat_ns, latest_ns),
                seen_ns=self._contact_ns,
            )

    def _note_watched(self, name: str) -> None:
        self._unconfirmed.discard(name)

    def _forget(self, name: str) -> None:
        state = self._values[name].state
        if name in self._unconfirmed and state is not InstanceState.LEAVING:
            return
        if self.settings.announces_leaving and state is InstanceState.ACTIVE:
            grace_ns = GRACE_HEARTBEATS * self.settings.heartbeat_period_ns
            self._grace_ns[name] = self._clock.monotonic_ns() + grace_ns
        else:
            del self._values[name]

    def _load_after_rollback(self, found: Mapping[str, KvEntry]) -> None:
        self._doubted = {}
        super()._load_after_rollback(found)

    def _note_stale(self, name: str, entry: KvEntry, stored: InstanceDesc) -> None:
        self._doubted[stored.process_id] = name, entry
