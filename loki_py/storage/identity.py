"""The marks that identify an object store, and a store that checks them.

A mark is an empty object (docs/formats/store-marks.md):

    @store/<store id>/<ulid>

A cluster records its newest mark in etcd, and a single process in its data directory.
A store that has neither that mark nor a later one is another store, or an outdated
copy. Blocking; called on threads.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from loki_py.base.encoding.ulid import ULID_PATTERN
from loki_py.base.runtime.clock import new_ulid
from loki_py.errors import NotReady, ObjectNotFound, Unavailable
from loki_py.storage.abc import ObjectStore, StoreRefused
from loki_py.storage.confirmed import put_confirmed
from loki_py.storage.deferred import ForwardingStore
from loki_py.storage.removal import Reason, remove_object

FOLDER = "@store"
VERSION = 1

RENEWAL_S = 600.0
"""How often the mark is renewed, so that no lifecycle rule of the bucket expires it."""

CHECKS_MAX = 10
"""How often a call checks the store, if the mark changes during each check."""

_KEY = re.compile(rf"{FOLDER}/({ULID_PATTERN})/({ULID_PATTERN})")


class Mark(NamedTuple):
    """Marks with the same store id sort in the order in which they were written."""

    store_id: str
    ulid: str

    @property
    def key(self) -> str:
        return f"{FOLDER}/{self.store_id}/{self.ulid}"


def mark_of(key: str) -> Mark | None:
    match = _KEY.fullmatch(key)
    return Mark(match[1], match[2]) if match else None


def marks_in(store: ObjectStore, store_id: str = "") -> list[Mark]:
    """Return the marks with this store id, or all of them, in ascending order."""
    return sorted(filter(None, map(mark_of, store.list(f"{FOLDER}/{store_id}"))))


def write_mark(
    store: ObjectStore, store_id: str, *, after: Mark | None, now_ns: int
) -> Mark:
    """Write a mark that is later than `after` and than those in the store."""
    last = max(filter(None, [after, *marks_in(store, store_id)]), default=None)
    mark = Mark(store_id, new_ulid(now_ns, after=last.key if last else ""))
    put_confirmed(store, mark.key, b"")
    return mark


def remove_marks_before(store: ObjectStore, recorded: Mark) -> None:
    for mark in marks_in(store, recorded.store_id):
        if mark < recorded:
            remove_object(store, mark.key, Reason.REPLACED, quiet=True)


class Expected(NamedTuple):
    """What a process knows about the store that it should have.

    Attributes:
        mark: the last known mark, from etcd or else from our ingester's disk.
        disk_store_id: the id of the store that our ingester's disk was last used with.
    """

    mark: Mark | None
    disk_store_id: str = ""


class Owner(NamedTuple):
    """Whose store is expected, and what to do if it is another; for messages."""

    name: str
    remedy: str


CLUSTER = Owner(
    "the cluster",
    "Give all processes the same common.storage, and share a directory among all their "
    "machines. If this is the right store, POST accept=store to /ring of this process",
)


class CheckedStore(ForwardingStore):
    """An `ObjectStore` that refuses all calls if it is not its owner's store.

    Until one check has completed, every call begins with a check. So no flush or query
    reaches a wrong store, even if that was unreachable at the start.

    Args:
        place: names the process and its store, at the beginning of a refusal.
        history_files: names the files that hold `Expected.disk_store_id`.
        is_directory: whether each listing and write checks again, because a directory
            that was unmounted looks like an empty store.

    Attributes:
        expected: None until etcd or the data directory has been read.
        refusal: why the store must not be used; empty if it may.
        proven: the expected mark at the last check that found it.
    """

    def __init__(
        self,
        unchecked: ObjectStore,
        place: str,
        history_files: str,
        *,
        is_directory: bool = False,
        owner: Owner = CLUSTER,
    ) -> None:
        self._is_directory, self._owner = is_directory, owner
        self.unchecked = unchecked
        self.expected: Expected | None = None
        self.refusal = ""
        self.proven: Mark | None = None
        self._place, self._history_files = place, history_files
        self._checked: Expected | None = None

    @property
    def has_slow_reads(self) -> bool:
        return self.unchecked.has_slow_reads

    def list(self, prefix: str) -> Iterator[str]:
        self.check_directory()
        return super().list(prefix)

    def put(self, key: str, source: bytes | Path) -> None:
        self.check_directory()
        super().put(key, source)

    def check_directory(self) -> None:
        if self._is_directory:
            self.check()

    def chosen(self) -> ObjectStore:
        for _ in range(CHECKS_MAX):
            if self.proven or (self.expected and self.expected == self._checked):
                break
            self.check()
        else:
            raise Unavailable("the store's mark keeps changing while it is checked")
        if self.refusal:
            raise StoreRefused(self.refusal)
        return self.unchecked

    def check(self) -> None:
        """Compare the store with `expected`. Raises: Unavailable."""
        if (expected := self.expected) is None:
            raise NotReady("the object store is not used before its mark is known")
        try:
            why = self._difference(expected)
        except ObjectNotFound as error:  # a proxy without a route answers 404 to all
            raise Unavailable(f"the object store cannot be listed: {error}") from error
        if expected == self.expected:  # otherwise a newer check decides
            self.refusal = why and f"{self._place}, {why}"
            self.proven = self.proven if why else expected.mark
            self._checked = expected

    def _difference(self, expected: Expected) -> str:
        store, (mark, disk_store_id) = self.unchecked, expected
        if mark and not (self.has(mark) or self._was_deleted(mark)):
            kind = "an outdated copy of" if marks_in(store, mark.store_id) else "not"
            owner, remedy = self._owner
            return f"which is {kind} {owner}'s store: it lacks {mark.key}. {remedy}"
        is_settled = self.proven or disk_store_id in {"", mark and mark.store_id}
        if not (is_settled or marks_in(store, disk_store_id)):
            return (
                f"but its disk was used with another store, which has {FOLDER}/"
                f"{disk_store_id}. Correct common.storage or common.path_prefix; or, "
                f"to use both together, delete {self._history_files} and restart"
            )
        return ""

    def has(self, mark: Mark) -> bool:
        """Return whether the store has this mark or a later one."""
        # Look the key up first: NFS serves listings from a cache.
        with suppress(ObjectNotFound):
            self.unchecked.size(mark.key)
            return True
        return any(each >= mark for each in marks_in(self.unchecked, mark.store_id))

    def _was_deleted(self, mark: Mark) -> bool:
        """Whether somebody has deleted the mark, rather than unmounted the store."""
        folders = self.unchecked.folders("") if mark == self.proven else ()
        return any(name != FOLDER for name in folders)
