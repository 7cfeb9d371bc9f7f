"""The last known values of the keys below one prefix of the store.

If the store was rolled back to a snapshot or lost its data, our state takes precedence,
and `corrections` returns the writes that bring the store up to date.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, Protocol

from loki_py.base.runtime.clock import Clock
from loki_py.errors import CorruptData
from loki_py.ring.desc import Heartbeat
from loki_py.ring.encoding import decode_heartbeat, encode
from loki_py.ring.kv.abc import KvChange, KvEntry, KvListing
from loki_py.ring.settings import RingSettings


class Timestamped(Protocol):
    @property
    def heartbeat_ns(self) -> int:
        """When the value was written, by its writer's clock."""


class Correction[T: Timestamped](NamedTuple):
    """A key that is out of date in the store.

    Attributes:
        revision: its revision in the store; 0 if it is absent.
        value: its correct value; None if it should not exist.
    """

    key: str
    revision: int
    value: T | None


class KeyMirror[T: Timestamped]:
    """A local copy, built from the store's listings and watch events.

    If `decode` returns None, only the revision of the key is kept.

    Attributes:
        refused: the names whose values this program cannot read, and why.
        revision: the store revision up to which we have seen all writes.
        heard_ns: the wall clock when the store last responded.
    """

    def __init__(
        self,
        settings: RingSettings,
        clock: Clock,
        decode: Callable[[bytes], T | None],
        encode: Callable[[T], bytes],
    ) -> None:
        self.encode = encode
        self.settings = settings
        self._clock = clock
        self._decode = decode
        self._values: dict[str, T] = {}
        self._snapshot: Mapping[str, T] | None = None
        self._revisions: dict[str, int] = {}  # the revision of each stored key
        self._outdated: set[str] = set()
        self.revision = 0
        self.heard_ns = 0
        self.refused: dict[str, str] = {}
        self.is_loaded = False
        self.is_unreachable = True

    def values(self) -> Mapping[str, T]:
        """Return the values by name; later changes do not alter the result."""
        if self._snapshot is None:
            self._snapshot = dict(self._values)
        return self._snapshot

    def away(self) -> None:
        """Record that the store does not respond."""
        self.is_unreachable = True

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
        if self.was_rolled_back(listing) and not is_corrected:
            self.away()
            self._begin_change(has_write=False)
            self._load_after_rollback(found)
        else:
            known = self._revisions
            changed = {n: e for n, e in found.items() if known.get(n) != e.revision}
            self._begin_change(has_write=bool(changed))
            for name in known.keys() - found.keys():
                self._delete(name)
            for name, entry in changed.items():
                self._put(name, entry)
        self._end_change()
        self.revision = listing.revision
        self.heard_ns = self._clock.now_ns()
        self.is_loaded = True
        self.is_unreachable = False

    def apply(self, changes: Sequence[KvChange]) -> None:
        """Apply a batch of watch events."""
        self._begin_change(has_write=any(change.entry for change in changes))
        for change in changes:
            name = self._name_of(change.key)
            if change.entry is None:
                self._delete(name)
            else:
                self._put(name, change.entry)
                self._note_watched(name)
                self.revision = max(self.revision, change.entry.revision)
        self._end_change()
        self.heard_ns = self._clock.now_ns()

    def has_all(self, listing: KvListing) -> bool:
        """Whether the listing shows no change, so that `load` ignores its values."""
        found = {self._name_of(k): each.revision for k, each in listing.entries.items()}
        return found == self._revisions and listing.revision >= self.revision

    def corrections(self) -> list[Correction[T]]:
        """Return the writes that correct a rolled-back store."""
        return [
            Correction(
                self.settings.instance_key(name),
                self._revisions.get(name, 0),
                self._values.get(name),
            )
            for name in sorted(self._outdated)
        ]

    def note_corrected(self, key: str) -> None:
        """Record that some process has written the key, so we trust the store again."""
        name = self._name_of(key)
        self._outdated.discard(name)
        self._revisions.setdefault(name, 0)

    def _put(self, name: str, entry: KvEntry) -> None:
        self._revisions[name] = entry.revision
        self._outdated.discard(name)
        if (value := self._decoded(name, entry)) is not None:
            self._values[name] = value

    def _delete(self, name: str) -> None:
        self._revisions.pop(name, None)
        self.refused.pop(name, None)
        self._outdated.discard(name)
        if name in self._values:
            self._forget(name)

    def _load_after_rollback(self, found: Mapping[str, KvEntry]) -> None:
        """After a rollback, accept only the keys that were written since then."""
        self._revisions = {}
        self.refused = {}
        # Leased keys need no correction: each process rewrites its own.
        self._outdated = set() if self.settings.is_leased else set(self._values)
        for name, entry in found.items():
            stored = self._decoded(name, entry)
            known = self._values.get(name)
            if stored is None or self._is_current(stored, known):
                self._put(name, entry)
            else:
                self._revisions[name] = entry.revision
                self._note_stale(name, entry, stored)
                if known is None:
                    self._outdated.add(name)

    def _decoded(self, name: str, entry: KvEntry) -> T | None:
        try:
            value = self._decode(entry.value)
        except CorruptData as error:
            self.refused[name] = str(error)
            return None
        self.refused.pop(name, None)
        return value

    def _name_of(self, key: str) -> str:
        return key.removeprefix(self.settings.instances_prefix)

    # Subclasses extend the following.

    def _begin_change(self, *, has_write: bool) -> None:
        """Prepare for a batch of changes."""

    def _end_change(self) -> None:
        self._snapshot = None

    def _note_watched(self, name: str) -> None:
        """Record that the watch has delivered a write of the key."""

    def _note_stale(self, name: str, entry: KvEntry, stored: T) -> None:
        """Record that a rollback has brought back a value that we do not accept."""

    def _forget(self, name: str) -> None:
        """Drop the value of a deleted key."""
        del self._values[name]

    def _is_current(self, stored: T, known: T | None) -> bool:
        """Whether a value in a rolled-back store is to be accepted."""
        if known is not None:
            return stored.heartbeat_ns >= known.heartbeat_ns
        # If a key is older than our last contact with the store and we do not know it,
        # it was deleted, and the rollback brought it back. Clock skew is harmless in
        # this comparison: a live instance rewrites its keys.
        return stored.heartbeat_ns > self.heard_ns


class HeartbeatMirror(KeyMirror[Heartbeat]):
    """The latest heartbeat of each process that has a key."""

    def __init__(self, ring: RingSettings, clock: Clock) -> None:
        super().__init__(ring.of_heartbeats, clock, decode_heartbeat, encode)

    def _end_change(self) -> None:
        for name in self._values.keys() - self._revisions.keys():  # lost in a rollback
            del self._values[name]
        super()._end_change()
