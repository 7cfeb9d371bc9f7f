"""Delete objects that no query needs any more: replaced ones, and leftovers.

Running queries may still read them, so they stay for a grace period. An index file is
deleted after its packs and before the file that replaced it. So after a crash we find
the remains again, and queries still know to ignore them.

Blocking.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from loki_py.compaction.day import AtStep, TenantDay
from loki_py.index.files import IndexFile
from loki_py.model.object_keys import made_ns_of, parts_of_key
from loki_py.runtime.clock import Clock
from loki_py.storage.abc import ObjectStore


@dataclass(frozen=True, slots=True)
class FileFacts:
    """What is remembered of an index file.

    Attributes:
        replaces: keys of the index files that it stands for.
        packs: keys of its packs.
        oldest_ns, newest_ns: bounds of its entries, both included; 0 if there are none.
        deleted_through_ns: see `IndexFile`.
    """

    replaces: frozenset[str]
    packs: frozenset[str]
    oldest_ns: int
    newest_ns: int
    deleted_through_ns: int = 0

    @classmethod
    def of(cls, file: IndexFile) -> "FileFacts":
        oldest, newest = file.chunks["from"].min(), file.chunks["through"].max()
        return cls(
            frozenset(file.replaces),
            frozenset(pack.key for pack in file.packs),
            int(oldest or 0),  # type: ignore[arg-type]
            int(newest or 0),  # type: ignore[arg-type]
            file.deleted_through_ns,
        )


def living(files: Mapping[str, FileFacts]) -> list[str]:
    """Return the keys of the files that no other one replaces, oldest first."""
    replaced = frozenset[str]().union(*(file.replaces for file in files.values()))
    return sorted(files.keys() - replaced)


@dataclass(frozen=True, slots=True)
class Cleaner:
    """Deletes objects that have not been needed for `grace_ns`."""

    store: ObjectStore
    clock: Clock
    grace_ns: int
    at_step: AtStep = lambda _: None
    _unnamed_ns: dict[str, int] = field(default_factory=dict)

    def delete_replaced(self, files: Mapping[str, FileFacts]) -> int:
        """Delete what was replaced long enough ago; return how many objects.

        Args:
            files: all index files of a day, by key.
        """
        left = dict(files)
        since_ns = self.clock.now_ns() - self.grace_ns
        deleted = 0
        for key in sorted(files):
            by = [other for other, file in left.items() if key in file.replaces]
            if not by or min(map(_made_ns, by)) > since_ns:
                continue
            gone = left.pop(key)
            needed = frozenset[str]().union(*(file.packs for file in left.values()))
            for pack in sorted(gone.packs - needed):
                self.store.delete(pack)
                self.at_step("pack deleted")
                deleted += 1
            self.store.delete(key)
            self.at_step("index file deleted")
            deleted += 1
        for key, file in left.items():
            # All that the day had is deleted or expired.
            is_last = not file.packs and left.keys().isdisjoint(file.replaces)
            if is_last and _made_ns(key) <= since_ns:
                self.store.delete(key)
                deleted += 1
        return deleted

    def delete_unnamed(self, place: TenantDay, files: Mapping[str, FileFacts]) -> int:
        """Delete packs that no index file has named for the grace period.

        Interrupted flushes and merges leave them. We measure the period on our own
        monotonic clock: a jump of the wall clock must not age a pack whose index file
        is about to be written. A day without any index file is left alone, because its
        index was probably lost.
        """
        if not files:
            return 0
        named = frozenset[str]().union(*(file.packs for file in files.values()))
        prefix = place.prefix("packs")
        unnamed = set(self.store.list(prefix)) - named
        now_ns = self.clock.monotonic_ns()
        for key in [key for key in self._unnamed_ns if key.startswith(prefix)]:
            if key not in unnamed:
                del self._unnamed_ns[key]
        deleted = 0
        for key in sorted(unnamed):
            if now_ns - self._unnamed_ns.setdefault(key, now_ns) >= self.grace_ns:
                self.store.delete(key)
                del self._unnamed_ns[key]
                deleted += 1
        return deleted

    def waits_for(self, place: TenantDay) -> bool:
        """Return whether there are packs that may have to be deleted later."""
        prefix = place.prefix("packs")
        return any(key.startswith(prefix) for key in self._unnamed_ns)


def _made_ns(key: str) -> int:
    parts = parts_of_key(key)
    assert parts is not None
    return made_ns_of(parts.ulid)
