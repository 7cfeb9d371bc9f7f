"""A key-value store in memory, with a clock that tests set."""

import asyncio
import copy
from bisect import bisect_right
from collections.abc import AsyncGenerator, Collection, Mapping, Sequence
from dataclasses import dataclass
from operator import itemgetter

from loki_py.base.runtime.clock import Clock
from loki_py.base.time_units import NS_PER_S
from loki_py.ring.kv.abc import (
    KvChange,
    KvEntry,
    KvListing,
    KvUnavailable,
    LeaseGone,
    RevisionCompacted,
    RevisionConflict,
)

HISTORY_MAX = 10_000
"""The maximum number of changes kept for watches that start at a past revision."""


@dataclass(slots=True)
class _Lease:
    ttl_ns: int
    ends_ns: int


class MemoryKv:
    """A `KvStore` that lives as long as the process.

    Leases expire by the clock, checked on each call and by `expire_leases`. While
    `is_reachable` is False, every call and every watch raises KvUnavailable, but the
    data is retained. While `is_full` is set, puts are rejected.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._revision = 1
        self._compacted = 0
        self._entries: dict[str, KvEntry] = {}
        self._lease_of: dict[str, int] = {}
        self._leases: dict[int, _Lease] = {}
        self._lease_last = 0
        self._history: list[tuple[int, KvChange]] = []
        self._wakeups: dict[asyncio.Event, str] = {}  # values are the watched prefixes
        self._is_reachable = True
        self.is_full = False

    @property
    def is_reachable(self) -> bool:
        """Whether the store responds."""
        return self._is_reachable

    @is_reachable.setter
    def is_reachable(self, value: bool) -> None:
        self._is_reachable = value
        self._wake()

    async def read(self, prefix: str, *, keys_only: bool = False) -> KvListing:
        """Return the current entries under the prefix."""
        await self._round_trip()
        found = {k: e for k, e in self._entries.items() if k.startswith(prefix)}
        if keys_only:
            found = {key: KvEntry(b"", each.revision) for key, each in found.items()}
        return KvListing(self._revision, found)

    async def write(
        self,
        puts: Mapping[str, bytes | None],
        *,
        lease: int = 0,
        expected: Mapping[str, int | KvEntry] | None = None,
    ) -> int:
        """Apply all puts atomically."""
        await self._round_trip()
        if self.is_full and any(value is not None for value in puts.values()):
            raise KvUnavailable("database space exceeded")
        for key, former in (expected or {}).items():
            entry = self._entries.get(key)
            if former not in (entry, 0 if entry is None else entry.revision):
                raise RevisionConflict(f"key {key} has {entry}; expected {former}")
        if lease and lease not in self._leases:
            raise LeaseGone(f"lease {lease:x} is gone")
        self._revision += 1
        for key, value in puts.items():
            self._lease_of.pop(key, None)
            if value is None:
                if key in self._entries:
                    self._change(key, None)
                continue
            if lease:
                self._lease_of[key] = lease
            self._change(key, KvEntry(value, self._revision))
        self._wake(puts)
        return self._revision

    async def delete(self, key: str) -> bool:
        """Delete a key."""
        await self._round_trip()
        return self._remove([key])

    async def watch(
        self, prefix: str, *, after_revision: int
    ) -> AsyncGenerator[Sequence[KvChange]]:
        """Yield past changes from the history, then new ones as they happen."""
        wakeup = asyncio.Event()
        self._wakeups[wakeup] = prefix
        try:
            self._check_reachable()
            yield ()
            while True:
                self._check_reachable()
                if after_revision < self._compacted:
                    raise RevisionCompacted(
                        f"revision {after_revision} is older than {self._compacted}"
                    )
                first = bisect_right(self._history, after_revision, key=itemgetter(0))
                changes = [
                    change
                    for _, change in self._history[first:]
                    if change.key.startswith(prefix)
                ]
                after_revision = self._revision
                if changes:
                    yield changes
                else:
                    await wakeup.wait()
                wakeup.clear()
        finally:
            del self._wakeups[wakeup]

    async def grant(self, ttl_s: int) -> int:
        """Return a lease number never used before."""
        await self._round_trip()
        self._lease_last += 1
        ttl_ns = ttl_s * NS_PER_S
        ends_ns = self._clock.monotonic_ns() + ttl_ns
        self._leases[self._lease_last] = _Lease(ttl_ns, ends_ns)
        return self._lease_last

    async def keep_alive(self, lease: int) -> None:
        """Renew the lease."""
        await self._round_trip()
        found = self._leases.get(lease)
        if found is None:
            raise LeaseGone(f"lease {lease:x} is gone")
        found.ends_ns = self._clock.monotonic_ns() + found.ttl_ns

    async def compact_if_only(self, prefix: str, revision: int) -> None:
        await self._round_trip()
        is_ours = all(key.startswith(prefix) for key in self._entries)
        if is_ours and self._compacted < revision <= self._revision:
            self._compacted = revision
            self._history = [c for c in self._history if c[0] > revision]

    async def close(self) -> None:
        """End every watch."""
        self.is_reachable = False

    def expire_leases(self) -> None:
        """Remove expired leases and their keys."""
        now_ns = self._clock.monotonic_ns()
        ended = {n for n, lease in self._leases.items() if lease.ends_ns <= now_ns}
        if not ended:
            return
        for lease in ended:
            del self._leases[lease]
        self._remove([key for key, n in self._lease_of.items() if n in ended])

    def snapshot(self):
        """Return a copy of the state, for `restore`."""
        state = self._revision, self._entries, self._lease_of, self._leases
        return copy.deepcopy(state)

    def restore(self, snapshot=(1, {}, {}, {})) -> None:
        """Go back to a snapshot, or to an empty store."""
        state = copy.deepcopy(snapshot)
        self._revision, self._entries, self._lease_of, self._leases = state
        for lease in self._leases.values():
            lease.ends_ns = self._clock.monotonic_ns() + lease.ttl_ns
        self.compact()

    def compact(self) -> None:
        """Discard the history."""
        self._history.clear()
        self._compacted = self._revision

    async def _round_trip(self) -> None:
        """Yield to the event loop, as every call to a real store does."""
        await asyncio.sleep(0)
        self._check_reachable()

    def _check_reachable(self) -> None:
        if not self._is_reachable:
            raise KvUnavailable("the key-value store in memory is away")
        self.expire_leases()

    def _remove(self, keys: Sequence[str]) -> bool:
        existing = [key for key in keys if key in self._entries]
        if not existing:
            return False
        self._revision += 1
        for key in existing:
            self._lease_of.pop(key, None)
            self._change(key, None)
        self._wake(existing)
        return True

    def _change(self, key: str, entry: KvEntry | None) -> None:
        if entry is None:
            del self._entries[key]
        else:
            self._entries[key] = entry
        self._history.append((self._revision, KvChange(key, entry)))
        if len(self._history) > HISTORY_MAX:
            self._compacted = self._history[HISTORY_MAX // 2][0]
            self._history = [c for c in self._history if c[0] > self._compacted]

    def _wake(self, keys: Collection[str] | None = None) -> None:
        """Wake the watches that cover any of `keys`; all watches if it is None."""
        for wakeup, prefix in self._wakeups.items():
            if keys is None or any(key.startswith(prefix) for key in keys):
                wakeup.set()
