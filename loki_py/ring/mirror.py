"""The last known state of a ring, and the age of its heartbeats.

Trouble in the store must not look like the death of instances:

- Ages are measured in *contact time*, which advances only when a heartbeat arrives. So
  it pauses while the store is unreachable or rejects writes. A gap between two
  heartbeats adds at most half the heartbeat timeout, because delayed heartbeats may
  still arrive.
- Instances whose entries vanish during or right after an outage get time to register
  again, because the outage alone may have ended their leases. A paused etcd leader that
  resumes can also end leases. So in a ring whose instances announce that they are
  leaving, an ACTIVE instance always gets a grace period of a few heartbeats.
- If the store was rolled back to a snapshot or lost its data, our state takes
  precedence, and `corrections` returns the writes that bring the store up to date.
"""

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, replace

from loki_py.base.runtime.clock import Clock
from loki_py.config.units import NS_PER_S
from loki_py.errors import CorruptData
from loki_py.ring.desc import InstanceDesc, InstanceState, RingDesc, decode_instance
from loki_py.ring.kv.abc import KvChange, KvEntry, KvListing
from loki_py.ring.settings import RingSettings

GRACE_HEARTBEATS = 3
"""How many heartbeat periods an ACTIVE instance stays in the ring after its entry was
deleted without the instance announcing that it leaves."""


@dataclass(frozen=True, slots=True)
class Correction:
    """A key that is out of date in the store.

    Attributes:
        revision: its revision in the store; 0 if it is absent.
        instance: its correct value; None if it should not exist.
    """

    key: str
    revision: int
    instance: InstanceDesc | None


class RingMirror:
    """A local copy of one ring, built from the store's listings and watch events.

    Attributes:
        refused: instances whose entries this program cannot read, and why.
        revision: the store revision up to which we have seen all writes.
        heard_ns: the wall clock when the store last responded.
    """

    def __init__(self, settings: RingSettings, clock: Clock) -> None:
        self._settings = settings
        self._clock = clock
        self._instances: dict[str, InstanceDesc] = {}
        self._ring: RingDesc | None = None
        self._revisions: dict[str, int] = {}  # the revision of each stored key
        self.revision = 0
        self._outdated: set[str] = set()
        self._unconfirmed: set[str] = set()  # ids with no heartbeat since an outage
        self._grace_ns: dict[str, int] = {}  # end of the grace period, monotonic
        self._heartbeats: Mapping[str, int] = {}  # by process id
        # Entries that a rollback may have outdated, by process id, with their names.
        self._doubted: dict[str, tuple[str, KvEntry]] = {}
        self._contact_ns = 0
        self._last_heartbeat_ns = 0  # monotonic
        self.heard_ns = 0
        self.refused: dict[str, str] = {}
        self.is_loaded = False
        self.is_unreachable = True

    def ring(self) -> RingDesc:
        """Return the ring; instances silent for too long are not in it.

        The result is the same object until the mirror changes.
        """
        if self._ring is None:
            ring = RingDesc(self._instances, self._contact_ns)
            self._ring = ring.without_forgotten(forget_ns=self._settings.forget_ns)
        return self._ring

    def away(self) -> None:
        """Record that the store does not respond."""
        self.is_unreachable = True
        if self._settings.is_leased:
            self._unconfirmed = set(self._instances)

    def was_rolled_back(self, listing: KvListing) -> bool:
        """Whether the listing shows that the store was rolled back.

        Without a rollback, we would have seen every write up to our revision.
        """
        return listing.revision < self.revision or any(
            entry.revision <= self.revision
            and entry.revision != self._revisions.get(self._name_of(key))
            for key, entry in listing.entries.items()
        )

    def load(self, listing: KvListing, *, is_corrected: bool = False) -> None:
        """Update the mirror from a listing of all keys.

        Args:
            is_corrected: other processes have already corrected the rolled-back store,
                so the listing is newer than our state.
        """
        found = {self._name_of(key): entry for key, entry in listing.entries.items()}
        self._ring = None
        if self.was_rolled_back(listing) and not is_corrected:
            self._load_after_rollback(found)
        else:
            known = self._revisions
            changed = {n: e for n, e in found.items() if known.get(n) != e.revision}
            self._pass_time(has_heartbeat=bool(changed))
            for name in known.keys() - found.keys():
                self._delete(name)
            for name, entry in changed.items():
                self._put(name, entry)
        self._drop_expired()
        self.revision = listing.revision
        self.heard_ns, self.is_loaded, self.is_unreachable = (
            self._clock.now_ns(),
            True,
            False,
        )

    def apply(self, changes: Sequence[KvChange]) -> None:
        """Apply a batch of watch events."""
        self._pass_time(has_heartbeat=any(change.entry for change in changes))
        self._ring = None
        for change in changes:
            name = self._name_of(change.key)
            if change.entry is None:
                self._delete(name)
            else:
                self._put(name, change.entry)
                self._unconfirmed.discard(name)
                self.revision = max(self.revision, change.entry.revision)
        self._drop_expired()
        self.heard_ns = self._clock.now_ns()

    def note_heartbeats(self, heartbeats: Mapping[str, int]) -> None:
        """Apply the latest heartbeat of each process to its entry."""
        new = dict(heartbeats.items() - self._heartbeats.items())
        self._heartbeats, self._ring = heartbeats, None
        self._pass_time(has_heartbeat=bool(new))
        # A heartbeat shows that the process has found its stored entry up to date.
        for name, entry in map(self._doubted.pop, self._doubted.keys() & new.keys()):
            if self._revisions.get(name) == entry.revision:
                self._put(name, entry)
        for name, each in self._instances.items():
            if each.process_id in new and name in self._revisions:
                self._instances[name] = replace(
                    each, heartbeat_ns=new[each.process_id], seen_ns=self._contact_ns
                )
                self._unconfirmed.discard(name)
        self._drop_expired()

    def has_all(self, listing: KvListing) -> bool:
        """Whether the listing shows no change, so that `load` ignores its values."""
        found = {self._name_of(k): each.revision for k, each in listing.entries.items()}
        return found == self._revisions and listing.revision >= self.revision

    def corrections(self) -> list[Correction]:
        """Return the writes that correct a rolled-back store; repair markers last."""
        found = [
            Correction(
                self._settings.instance_key(name),
                self._revisions.get(name, 0),
                self._instances.get(name),
            )
            for name in sorted(self._outdated)
        ]
        return sorted(found, key=lambda c: bool(c.instance and c.instance.repair))

    def drop_unstored(self, *, but: Container[str]) -> None:
        """Drop the instances that have no key in the store, except those in `but`."""
        self._ring = None
        self._instances = {
            name: each
            for name, each in self._instances.items()
            if name in self._revisions or name in but
        }

    def note_corrected(self, key: str) -> None:
        """Record that some process has written the key, so we trust the store again."""
        name = self._name_of(key)
        self._outdated.discard(name)
        self._revisions.setdefault(name, 0)

    def _pass_time(self, *, has_heartbeat: bool) -> None:
        now_ns = self._clock.monotonic_ns()
        if self.is_unreachable:
            self._last_heartbeat_ns = now_ns
        elif has_heartbeat:
            silence_ns = max(now_ns - self._last_heartbeat_ns, 0)
            counted_ns_max = self._settings.heartbeat_timeout_ns // 2
            self._contact_ns += min(silence_ns, counted_ns_max or silence_ns)
            self._last_heartbeat_ns = now_ns

    def _put(self, name: str, entry: KvEntry) -> None:
        self._revisions[name] = entry.revision
        self._outdated.discard(name)
        self._grace_ns.pop(name, None)
        if (instance := self._decoded(name, entry)) is not None:
            latest_ns = self._heartbeats.get(instance.process_id, 0)
            self._instances[name] = replace(
                instance,
                heartbeat_ns=max(instance.heartbeat_ns, latest_ns),
                seen_ns=self._contact_ns,
            )

    def _delete(self, name: str) -> None:
        self._revisions.pop(name, None)
        self.refused.pop(name, None)
        known = self._instances.get(name)
        self._outdated.discard(name)
        if known is None:
            return
        if name in self._unconfirmed and known.state is not InstanceState.LEAVING:
            return
        if self._settings.announces_leaving and known.state is InstanceState.ACTIVE:
            grace_ns = GRACE_HEARTBEATS * self._settings.heartbeat_period_ns
            self._grace_ns[name] = self._clock.monotonic_ns() + grace_ns
        else:
            del self._instances[name]

    def _drop_expired(self) -> None:
        """Drop the instances without a key that have not registered again in time."""
        for name, end_ns in list(self._grace_ns.items()):
            if end_ns <= self._clock.monotonic_ns():
                del self._grace_ns[name]
                self._instances.pop(name, None)
        if self._settings.is_leased:
            oldest_ns = self._contact_ns - self._settings.lease_s * NS_PER_S
            for name in self._instances.keys() - self._revisions.keys():
                if self._instances[name].seen_ns < oldest_ns:
                    del self._instances[name]
        self._unconfirmed &= self._instances.keys()

    def _load_after_rollback(self, found: Mapping[str, KvEntry]) -> None:
        """After a rollback, accept only the keys that were written since then."""
        self.away()
        self._pass_time(has_heartbeat=False)
        self._revisions, self.refused, self._doubted = {}, {}, {}
        # Leased entries need no correction: each instance rewrites its own.
        self._outdated = set() if self._settings.is_leased else set(self._instances)
        for name, entry in found.items():
            stored, known = self._decoded(name, entry), self._instances.get(name)
            if stored is None or self._is_current(stored, known):
                self._put(name, entry)
            else:
                self._revisions[name] = entry.revision
                self._doubted[stored.process_id] = name, entry
                if known is None:
                    self._outdated.add(name)

    def _is_current(self, stored: InstanceDesc, known: InstanceDesc | None) -> bool:
        if known is not None:
            return stored.heartbeat_ns >= known.heartbeat_ns
        # If a key is older than our last contact with the store and we do not know it,
        # it was deleted, and the rollback brought it back. Clock skew is harmless in
        # this comparison: a live instance rewrites its keys, and a repair marker is
        # always kept, since repeating a repair does no harm.
        return stored.heartbeat_ns > self.heard_ns or stored.repair is not None

    def _decoded(self, name: str, entry: KvEntry) -> InstanceDesc | None:
        try:
            instance = decode_instance(entry.value)
        except CorruptData as error:
            self.refused[name] = str(error)
            return None
        self.refused.pop(name, None)
        return instance

    def _name_of(self, key: str) -> str:
        return key.removeprefix(self._settings.instances_prefix)
