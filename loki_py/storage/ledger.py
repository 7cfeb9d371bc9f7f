"""The ledger: which packs and delete requests an object store must have.

    @ledger/<tenant>/<ulid>.json.gz     see docs/formats/ledger.md

Each *page* names keys that are kept, and keys that were removed on purpose. A key is
expected if some page keeps it and none removes it. So the order of pages does not
matter, and any process may add one. The compactor folds them into one.

The pages of a directory are beside its journal, where no backup copies them: they would
not match the copy. Blocking; methods may raise Unavailable unless they say otherwise.
"""

import gzip
import zlib
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cache, partial
from pathlib import Path

import msgspec

from loki_py.base.encoding.ulid import created_ns_of
from loki_py.base.runtime.clock import Clock, new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.base.time_units import DAY_NS
from loki_py.errors import CorruptData, Unavailable
from loki_py.model.losses import Span
from loki_py.model.object_keys import LEDGER_FOLDER, ledger_prefix, tenant_of
from loki_py.storage import journal
from loki_py.storage.abc import ObjectStore
from loki_py.storage.confirmed import has_object, put_confirmed, read_listed
from loki_py.storage.documents import decode_versioned
from loki_py.storage.filesystem import FilesystemStore
from loki_py.storage.removal import Reason, remove_object

VERSION = 1

REMOVED_NS = DAY_NS
"""How long a removal stays recorded, so that it outlasts any older listing."""

_SUFFIX = ".json.gz"

log = logger_of("storage")


class _Page(msgspec.Struct, frozen=True):
    kept: Mapping[str, Span] = {}
    removed: Mapping[str, int] = {}
    version: int = VERSION


@dataclass(slots=True)
class Records:
    """The sum of a tenant's pages.

    Attributes:
        expected: the timestamps that each expected object may concern, by its key.
        removed: when each key was removed.
        pages: the keys of the pages.
    """

    expected: dict[str, Span] = field(default_factory=dict)
    removed: dict[str, int] = field(default_factory=dict)
    pages: frozenset[str] = frozenset()

    def of_kind(self, kind: str) -> dict[str, Span]:
        return {k: s for k, s in self.expected.items() if k.split("/")[1] == kind}


@dataclass(frozen=True, slots=True)
class Ledger:
    """The ledger of one object store.

    Attributes:
        directory: returns the store's directory, or None for a bucket.
        lifetime_ns: older objects may be deleted by others; 0 if none may.
    """

    store: ObjectStore
    clock: Clock
    directory: Callable[[], Path | None] = lambda: None
    lifetime_ns: int = 0
    _store_in: Callable[[Path], ObjectStore] = field(
        default_factory=lambda: cache(FilesystemStore), init=False
    )

    @property
    def is_local(self) -> bool:
        """Whether reading and writing it needs no request."""
        return self.directory() is not None

    def pages_by_tenant(self) -> dict[str, frozenset[str]]:
        found: dict[str, set[str]] = {}
        for key in self._pages_in(f"{LEDGER_FOLDER}/"):
            if tenant := tenant_of(key.split("/")[1]):
                found.setdefault(tenant, set()).add(key)
        return {tenant: frozenset(keys) for tenant, keys in found.items()}

    def read(self, tenant: str) -> Records:
        """Return the records; nothing is expected while a page is damaged."""
        listing = partial(self._pages_in, ledger_prefix(tenant))
        pages = read_listed(listing, self._page_at)
        readable = [*filter(None, pages.values())]
        removed = {key: ns for page in readable for key, ns in page.removed.items()}
        expected = {
            key: span
            for page in (readable if len(readable) == len(pages) else ())
            for key, span in page.kept.items()
            if key not in removed and not self.may_expire(key)
        }
        return Records(expected, removed, frozenset(pages))

    def expected_locally(self, tenant: str, kind: str) -> dict[str, Span]:
        """Return the expected objects of a directory; none of a bucket."""
        return self.read(tenant).of_kind(kind) if self.is_local else {}

    def may_expire(self, key: str) -> bool:
        """Return whether an object is so old that a lifecycle rule may delete it."""
        if not self.lifetime_ns:
            return False
        written_ns = created_ns_of(key.rpartition("/")[2])
        return self.clock.now_ns() - written_ns >= self.lifetime_ns

    def vanished(self, tenant: str, keys: Iterable[str]) -> set[str]:
        """Return those of the keys whose objects are gone without a reason."""
        gone = {key for key in keys if not has_object(self.store, key)}
        if gone:  # only now, because a removal may have been recorded meanwhile
            gone -= self.read(tenant).removed.keys()
        if gone and (directory := self.directory()):
            records = journal.records_in(directory / journal.FOLDER)
            is_there = {key: is_added for key, is_added in records if key in gone}
            gone = {key for key in gone if is_there.get(key, True)}
        return {key for key in gone if not self.may_expire(key)}

    def keep(self, tenant: str, spans: Mapping[str, Span]) -> None:
        """Expect objects that are durable. A failure is only logged.

        The compactor adds what is lacking at its next round.
        """
        try:
            self._write(tenant, _Page(kept=spans))
        except Unavailable as error:
            log.warning("objects are not in the ledger yet", reason=str(error))

    def remove(self, tenant: str, keys: Collection[str]) -> None:
        """Stop expecting objects."""
        self.remove_from(tenant, Records(), keys)

    def remove_from(
        self, tenant: str, records: Records, keys: Collection[str]
    ) -> Records:
        """Stop expecting objects; return the records with the new page added.

        No page is read. Each removal adds one, so reading them after each of 600
        removals would take 180,000 requests.
        """
        removed = dict.fromkeys(keys, self.clock.now_ns())
        written = self._write(tenant, _Page(removed=removed))
        expected = {k: span for k, span in records.expected.items() if k not in removed}
        return Records(
            expected, records.removed | removed, records.pages.union(written)
        )

    def take_back(self, tenant: str, records: Records, keys: Iterable[str]) -> Records:
        """Revoke the removal of objects that are there again, as from a backup."""
        back = {key for key in keys if has_object(self.store, key)}
        if back and (directory := self.directory()):
            journal.note_added(directory, *sorted(back))
        if back.isdisjoint(records.removed):
            return records
        removed = {key: ns for key, ns in records.removed.items() if key not in back}
        return self.fold(tenant, replace(records, removed=removed))

    def fold(self, tenant: str, records: Records) -> Records:
        """Replace the pages that were read by one with these records."""
        now_ns = self.clock.now_ns()
        # While other pages exist, they may still keep a key that was removed.
        is_alone = len(records.pages) == 1
        removed = {
            key: at_ns
            for key, at_ns in records.removed.items()
            if not (is_alone and abs(now_ns - at_ns) > REMOVED_NS)
        }
        written = self._write(tenant, _Page(records.expected, removed))
        for key in sorted(records.pages):
            remove_object(self._pages, key, Reason.REPLACED, quiet=True)
        return Records(records.expected, removed, frozenset(written))

    @property
    def _pages(self) -> ObjectStore:
        directory = self.directory()
        return self._store_in(directory / journal.FOLDER) if directory else self.store

    def _pages_in(self, prefix: str) -> list[str]:
        return [key for key in self._pages.list(prefix) if key.endswith(_SUFFIX)]

    def _write(self, tenant: str, page: _Page) -> list[str]:
        """Store a page unless it is empty; return its key, if any."""
        if not (page.kept or page.removed):
            return []
        key = f"{ledger_prefix(tenant)}{new_ulid(self.clock.now_ns())}{_SUFFIX}"
        data = gzip.compress(msgspec.json.encode(page), compresslevel=1, mtime=0)
        put_confirmed(self._pages, key, data)
        return [key]

    def _page_at(self, key: str) -> _Page | None:
        try:
            data = gzip.decompress(self._pages.get(key))
            return decode_versioned(data, _Page, version=VERSION, what="ledger page")
        except (CorruptData, gzip.BadGzipFile, EOFError, zlib.error) as error:
            log.warning("a ledger page cannot be read", key=key, error=str(error))
            return None
