"""A small, strongly consistent key-value store with leases and watches."""

from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from loki_py.errors import LokiError, Unavailable


class KvUnavailable(Unavailable):
    """The store did not respond in time.

    If this was a write, it may have happened or not.
    """


class RevisionConflict(LokiError):
    """A key has changed since the caller read it; nothing was written."""


class LeaseGone(LokiError):
    """The lease has expired, or the store has lost its data."""


class RevisionCompacted(LokiError):
    """The store no longer has the changes since a revision; read all keys again."""


@dataclass(frozen=True, slots=True)
class KvEntry:
    """A value and the revision of its last write."""

    value: bytes
    revision: int


@dataclass(frozen=True, slots=True)
class KvListing:
    """The keys with a prefix, all read at the same revision.

    Attributes:
        revision: the revision of the whole store; a watch can resume after it.
        entries: by key.
    """

    revision: int
    entries: Mapping[str, KvEntry] = field(default_factory=dict)

    def revision_of(self, key: str) -> int:
        """Return the revision of a key, 0 if it does not exist."""
        entry = self.entries.get(key)
        return 0 if entry is None else entry.revision


@dataclass(frozen=True, slots=True)
class KvChange:
    """One key was written, or deleted (then `entry` is None)."""

    key: str
    entry: KvEntry | None


class KvStore(Protocol):
    """The key-value store of the rings.

    One revision counter covers all keys. It grows with every write, unless the store
    loses its data or is restored from a snapshot. A write is seen by every later
    `read`, from every process. Every method except `watch` ends within the store's call
    timeout, and raises KvUnavailable if the store does not respond. `watch` raises
    KvUnavailable if the store stops responding.

    Used on one event loop.
    """

    async def read(self, prefix: str, *, keys_only: bool = False) -> KvListing:
        """Return all keys that start with `prefix`, read at the same revision.

        With `keys_only`, the values are empty.
        """
        ...

    async def write(
        self,
        puts: Mapping[str, bytes | None],
        *,
        lease: int = 0,
        expected: Mapping[str, int | KvEntry] | None = None,
    ) -> int:
        """Write all keys if no expected revision has changed; return the new revision.

        Args:
            puts: values by key, None to delete the key; all or none are written.
            lease: the keys are deleted when this lease ends; 0 means no lease. Any
                previous lease of the keys is replaced.
            expected: the revision that a key must still have; 0 if it must not exist.
                An entry requires its value too, because a restored store gives its
                revisions to other writes.

        Raises: RevisionConflict, LeaseGone.
        """
        ...

    async def delete(self, key: str) -> bool:
        """Delete a key; return whether it existed."""
        ...

    def watch(
        self, prefix: str, *, after_revision: int
    ) -> AsyncGenerator[Sequence[KvChange]]:
        """Yield the changes of a prefix after a revision, in order, indefinitely.

        The first yield is empty and says that the watch has started. The caller closes
        the generator with `aclose`.

        Raises: RevisionCompacted, KvUnavailable.
        """
        ...

    async def grant(self, ttl_s: int) -> int:
        """Return a new lease, which ends `ttl_s` after its last `keep_alive`."""
        ...

    async def keep_alive(self, lease: int) -> None:
        """Renew the lease for its full TTL.

        Raises: LeaseGone.
        """
        ...

    async def compact_if_only(self, prefix: str, revision: int) -> None:
        """Discard the changes before a revision, if all keys start with `prefix`.

        Does nothing if our user may not do that, or if it has been done.
        """
        ...

    async def close(self) -> None:
        """Close connections and end watches."""
        ...
