"""Compare a tenant's objects with the ledger, and record those that have vanished.

- An index file is no loss. Its packs are indexed again without the usual wait.
- A pack gets a marker, which makes queries fail, and then leaves the index. The marker
  goes when the pack is back or has expired, or when its removal is recorded after all.
- For the objects of delete requests, see `DeleteStore.put_back`.

Blocking; used by one thread at a time for each tenant.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from loki_py.base.runtime.logs import logger_of
from loki_py.compaction.catalog import Catalog, FileSummary, pack_keys_of
from loki_py.deletion.requests import RequestState
from loki_py.deletion.store import DeleteStore, marker_of, span_of
from loki_py.model import losses
from loki_py.model.losses import Span
from loki_py.storage.abc import ObjectStore
from loki_py.storage.confirmed import has_object, put_confirmed
from loki_py.storage.inventory import keys_of
from loki_py.storage.ledger import REMOVED_NS, Ledger, Records
from loki_py.storage.removal import Reason, remove_object

CopyIndex = Callable[[str, set[str]], FileSummary]
"""Calls `index_jobs.copy_index`."""

log = logger_of("compactor")


@dataclass(slots=True)
class Audit:
    """What the compactor knows of one tenant's ledger.

    Attributes:
        pages: the ledger's pages as last listed; it is read only if they have changed.
        markers: the pack and the span of each marker, by its key.
    """

    ledger: Ledger
    requests: DeleteStore
    tenant: str
    pages: frozenset[str] | None = None
    records: Records = field(default_factory=Records)
    markers: Mapping[str, tuple[str, Span]] = field(default_factory=dict)
    _is_read: bool = False

    @property
    def marked(self) -> dict[str, Span]:
        """The vanished packs, by key."""
        return dict(self.markers.values())

    def is_expected(self, key: str) -> bool:
        return key in self.records.expected or key in self.marked

    def check_requests(self, *, retained_from_ns: int) -> None:
        """Read the ledger, and put back what has vanished of the delete requests."""
        tenant, is_first = self.tenant, not self._is_read
        if is_first or self.pages != self.records.pages:
            self.records, self._is_read = self.ledger.read(tenant), True
        expected = self.records.of_kind("deletes")
        if not (is_first or expected):
            return
        listed = self.requests.keys(tenant)
        vanished = self.ledger.vanished(tenant, expected.keys() - listed)
        expired = {k for k in vanished if expected[k].end_ns <= retained_from_ns}
        for key in sorted(vanished - expired):
            self.requests.put_back(tenant, key, listed)
        for key in sorted(expired):  # a remaining marker must not look like a loss
            if key == marker_of(key, RequestState.RECEIVED):
                put_confirmed(
                    self.ledger.store, marker_of(key, RequestState.CANCELLED), b""
                )
        self.forget(expired)
        if new := self._unknown_of({key: span_of(key) for key in listed}):
            self.ledger.keep(tenant, new)
            self.records = self.ledger.read(tenant)

    def keep(self, catalog: Catalog) -> None:
        """Expect the live packs and requests from now on, and fold the ledger."""
        requests = {key: span_of(key) for key in self.requests.last_read(self.tenant)}
        live = _spans_of(catalog.live())
        packs = {key: span for key, span in live.items() if key in catalog.packs}
        new = self._unknown_of(requests | packs)
        records, now_ns = self.records, self.ledger.clock.now_ns()
        has_old = any(abs(now_ns - ns) > REMOVED_NS for ns in records.removed.values())
        if new or has_old or len(records.pages) > 1:
            records = replace(records, expected=records.expected | new)
            self.records = self.ledger.fold(self.tenant, records)

    def take_back(self, catalog: Catalog) -> None:
        """Let `keep` expect the live packs that were once removed, and are restored."""
        ledger, records = self.ledger, self.records
        new = (pack_keys_of(catalog.live()) & catalog.packs) - records.expected.keys()
        # The journal of a directory remembers a removal for longer than the pages.
        removed = new if ledger.is_local else new & records.removed.keys()
        if keys := sorted(key for key in removed if not ledger.may_expire(key)):
            self.records = ledger.take_back(self.tenant, records, keys)

    def clear(self) -> None:
        """Expect nothing, since some compactor deletes packs without recording it."""
        if self.records.pages:
            pages = self.records.pages
            self.records = self.ledger.fold(self.tenant, Records(pages=pages))

    def forget(self, keys: Collection[str]) -> None:
        """Record that objects are gone on purpose."""
        if new := set(keys) - self.records.removed.keys():
            self.records = self.ledger.remove_from(self.tenant, self.records, new)

    def unlisted(self, catalog: Catalog) -> dict[str, Span]:
        """Return the packs that should be in the catalog's listing, and are not."""
        return unlisted_packs(catalog, self.records.of_kind("packs") | self.marked)

    def absent(self, keys: Iterable[str]) -> set[str]:
        return {key for key in keys if not has_object(self.ledger.store, key)}

    def record(
        self, catalog: Catalog, copy: CopyIndex, *, retained_from_ns: int
    ) -> None:
        """Make the markers and the index match the packs that exist."""
        store, unlisted = self.ledger.store, self.unlisted(catalog)
        gone = self.absent(unlisted)
        retained = (key for key in gone if unlisted[key].end_ns > retained_from_ns)
        lost = self.ledger.vanished(self.tenant, retained)
        new = {
            losses.marker_of(key, unlisted[key]): (key, unlisted[key])
            for key in sorted(lost - self.marked.keys())
        }
        self.markers = {**self.markers, **new}  # replaced, since the status reads it
        for marker, (key, _) in new.items():
            log.error("a pack has vanished", tenant=self.tenant, key=key)
            put_confirmed(store, marker, b"")
        drop_packs(store, copy, catalog, gone, self.forget)
        self.forget(gone - lost)
        # A pack that is back needs its marker until an index file lists it.
        needed = lost.union(unlisted.keys() - gone, catalog.unindexed())
        for marker in sorted(
            m for m, (k, _) in self.markers.items() if k not in needed
        ):
            remove_object(store, marker, Reason.REPLACED)
        self.markers = {m: v for m, v in self.markers.items() if v[0] in needed}

    def _unknown_of(self, spans: Mapping[str, Span]) -> dict[str, Span]:
        """Return the objects that the ledger should expect, and does not name yet."""
        records, may_expire = self.records, self.ledger.may_expire
        unknown = spans.keys() - records.expected.keys() - records.removed.keys()
        return {key: spans[key] for key in unknown if not may_expire(key)}


def unlisted_packs(catalog: Catalog, expected: Mapping[str, Span]) -> dict[str, Span]:
    """Return the live or expected packs that a listing lacks.

    Those are left out that a merge has replaced, or that undoing one would replace.
    """
    live = _spans_of(catalog.live())
    hidden = pack_keys_of(catalog.files.values()) | catalog.replaced_packs()
    wanted = live | {k: s for k, s in expected.items() if k in live or k not in hidden}
    absent = wanted.keys() - catalog.packs
    return {key: wanted[key] for key in absent - catalog.replaceable(absent)}


def drop_packs(
    store: ObjectStore,
    copy_index: CopyIndex,
    catalog: Catalog,
    gone: set[str],
    forget: Callable[[Collection[str]], None],
) -> None:
    """Swap index files for copies without some missing packs, and undo their merges.

    A copy hides no files, so the remaining sources of such a merge become live again.
    """
    while file := next((f for f in catalog.live() if pack_keys_of([f]) & gone), None):
        merges = (m for m in catalog.open_merges() if file in catalog.outputs_of(m)[1:])
        for old in (*merges, file):
            lost = pack_keys_of([old]) & gone
            if len(lost) < len(old.packs) and old.key not in catalog.replaced():
                catalog.add([copy_index(old.key, lost)])
            forget(catalog.deleted_for(old))
            remove_object(store, old.key, Reason.REPLACED)
            catalog.remove(old.key)


def needs_audit(ledger: Ledger, requests: DeleteStore, tenant: str) -> bool:
    """Return whether listings show a marker or lack an object; no index is read."""
    store, expected = ledger.store, ledger.read(tenant).expected
    listed = {*keys_of(store, tenant, "packs"), *requests.keys(tenant)}
    return bool(expected.keys() - listed) or any(
        store.list(losses.markers_prefix(tenant))
    )


def accept_packs(ledger: Ledger, tenant: str, loss_id: str) -> bool:
    """Give up the vanished packs of a day; return whether there were any."""
    markers = losses.marked_in(ledger.store.list(losses.markers_prefix(tenant)))
    own = {m: k for m, (k, _) in markers.items() if losses.loss_id_of(k) == loss_id}
    expected = ledger.expected_locally(tenant, "packs")
    unmarked = (key for key in expected if losses.loss_id_of(key) == loss_id)
    keys = ledger.vanished(tenant, unmarked).union(own.values())
    ledger.remove(tenant, keys)
    for marker in sorted(own):
        remove_object(ledger.store, marker, Reason.REPLACED)
    return bool(keys)


def _spans_of(files: Iterable[FileSummary]) -> dict[str, Span]:
    return {p.key: Span(f.oldest_ns, f.newest_ns + 1) for f in files for p in f.packs}
