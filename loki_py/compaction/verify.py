"""Check a tenant's objects against its index, and repair the index from the packs.

`findings_of` only reads. Blocking; for the command line.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial

from loki_py.base.runtime.clock import SystemClock
from loki_py.compaction.audit import drop_packs, unlisted_packs
from loki_py.compaction.catalog import Catalog, FileSummary, folder_of, pack_keys_of
from loki_py.compaction.index_jobs import copy_index, index_pack
from loki_py.compaction.workspace import Workspace
from loki_py.deletion.requests import RequestState
from loki_py.deletion.store import DeleteStore, RequestsLost, marker_of
from loki_py.errors import (
    CorruptData,
    DataUnreadable,
    ObjectNotFound,
    Undecodable,
    UnknownVersion,
)
from loki_py.index.files import decode_index_file
from loki_py.model.losses import Loss, Span, losses_of_packs, marked_in, markers_prefix
from loki_py.model.tombstones import FIRST_NS
from loki_py.storage.abc import ObjectStore
from loki_py.storage.confirmed import has_object, read_listed
from loki_py.storage.inventory import decode_pack, keys_of, problem_of, read_entry
from loki_py.storage.ledger import Ledger
from loki_py.storage.removal import Reason, remove_object

_REBUILD = "stop the store and run `loki-py index rebuild`"
_UPGRADE = "run the release that wrote it, or a later one"
_REPORT = (
    "keep it, since no byte is lost; install the library versions of "
    "requirements.lock, and report the error"
)
_RESTORE = (
    "copy it back from a backup; to continue without its entries, move it away if it "
    f"exists, {_REBUILD}"
)
_BY_UNDOING = (
    "run `loki-py compact`: the packs that it was merged from still exist; then move "
    "it away if it exists"
)
_BY_INDEXING = f"wait until the compactor indexes it after 10 minutes, or {_REBUILD}"

_REPORTED = RequestState.CANCELLED, RequestState.LOST
"""With one of these markers, a request needs no finding about its other objects."""

_Errors = dict[str, CorruptData | ObjectNotFound]

OnPack = Callable[[int, int], None]
"""Progress callback; gets the checked and the total bytes of a tenant's packs."""


@dataclass(frozen=True, slots=True)
class Finding:
    """What is wrong with an object, and how to repair it."""

    problem: str
    repair: str


def repair_of(error: Exception, if_damaged: str) -> str:
    """Return the repair advice for a file; never advise discarding an intact file."""
    if isinstance(error, UnknownVersion):
        return _UPGRADE
    return _REPORT if isinstance(error, Undecodable) else if_damaged


@dataclass(frozen=True, slots=True)
class RebuiltDay:
    """The state of one day after `rebuild_index`.

    Attributes:
        lost: the keys of missing packs that were removed from the index.
        problems: why packs could not be indexed.
    """

    day: str
    packs_count: int
    lost: list[str]
    problems: list[str]


@dataclass(slots=True)
class CheckedCatalog:
    """A tenant's catalog, and the errors of index files that cannot be read."""

    catalog: Catalog = field(default_factory=Catalog)
    errors: _Errors = field(default_factory=dict)

    @classmethod
    def of(cls, store: ObjectStore, tenant: str) -> CheckedCatalog:
        missed: set[str] = set()

        def read(key: str) -> FileSummary | CorruptData | ObjectNotFound:
            try:
                return FileSummary.of(key, decode_index_file(store.get(key)))
            except CorruptData as error:
                return error
            except ObjectNotFound as error:
                if key in missed:  # it is still listed, so no compactor has deleted it
                    return error
                missed.add(key)
                raise

        found = cls()
        listing = partial(keys_of, store, tenant, "index")
        for key, file in read_listed(listing, read).items():
            if isinstance(file, FileSummary):
                found.catalog.files[key] = file
            else:
                found.errors[key] = file
                found.catalog.damaged[key] = problem_of(key, file)
        found.catalog.packs = set(keys_of(store, tenant, "packs"))
        return found


def findings_of(
    store: ObjectStore,
    tenant: str,
    on_pack: OnPack,
    ledger: Ledger | None = None,
    *,
    retained_from_ns: Callable[[], int] = lambda: FIRST_NS,
) -> list[Finding]:
    """Decode the delete requests, index files and live packs; return what is wrong.

    The store may be in use: the index is read again before a pack is reported.

    Args:
        retained_from_ns: returns the timestamp before which no entry is missed.

    Raises: Unavailable.
    """
    catalog = CheckedCatalog.of(store, tenant).catalog
    refs = {pack.key: pack for file in catalog.live() for pack in file.packs}
    errors: _Errors = {}
    done_bytes, total_bytes = 0, sum(ref.object_bytes for ref in refs.values())
    on_pack(done_bytes, total_bytes)
    strays = catalog.unindexed()
    for key in [*sorted(refs), *strays]:
        try:
            if key in refs:
                done_bytes += refs[key].object_bytes
                decode_pack(store, refs[key])
            else:
                read_entry(store, tenant, key)
        except (CorruptData, ObjectNotFound) as error:
            errors[key] = error
        on_pack(done_bytes, total_bytes)
    ledger = ledger or Ledger(store, SystemClock())
    expected = _expected_of(ledger, tenant)
    listing = CheckedCatalog.of(store, tenant)
    lost = _lost_packs(ledger, tenant, listing.catalog, expected, retained_from_ns)
    return [
        *_of_requests(ledger, tenant, retained_from_ns),
        *(Finding(each.message, each.remedy) for each in losses_of_packs(lost)),
        *_of_index(listing),
        *_of_live_packs(listing.catalog, errors),
        *_of_strays(sorted({*strays} & {*listing.catalog.unindexed()}), errors),
    ]


def rebuild_index(
    space: Workspace, tenant: str, ledger: Ledger | None = None
) -> Iterator[RebuiltDay]:
    """Index all packs that lack an index file, and accept the loss of missing packs.

    Nothing else may write to the store. A damaged index file stays while any pack is
    unreadable, since that file may be the only record of what is missing.

    Raises: UnknownVersion, Unavailable.
    """
    store, listing = space.store, CheckedCatalog.of(space.store, tenant)
    catalog, problems = listing.catalog, {}
    ledger = ledger or Ledger(store, space.clock)
    for key, error in listing.errors.items():
        if isinstance(error, UnknownVersion):
            raise UnknownVersion(problem_of(key, error))
    for key in catalog.unindexed():
        try:
            catalog.add([index_pack(space, tenant, key)])
        except CorruptData as error:
            problems[key] = problem_of(key, error)
    for key in () if problems else listing.errors:
        remove_object(store, key, Reason.REPLACED)
    # A pack leaves the index only if the store says that this very key is missing.
    unlisted = sorted(pack_keys_of(catalog.files.values()) - catalog.packs)
    catalog.packs.update(key for key in unlisted if has_object(store, key))
    lost: set[str] = set()
    while absent := pack_keys_of(catalog.live()) - catalog.packs:
        lost |= absent
        drop_packs(
            store,
            partial(copy_index, space),
            catalog,
            absent,
            partial(ledger.remove, tenant),
        )
    expected = unlisted_packs(catalog, _expected_of(ledger, tenant))
    lost |= ledger.vanished(tenant, expected)
    ledger.remove(tenant, lost)
    for marker in sorted(marked_in(store.list(markers_prefix(tenant)))):
        remove_object(store, marker, Reason.REPLACED)
    days = [folder_of(key) for key in pack_keys_of(catalog.live())]
    for day in sorted({*days, *map(folder_of, [*problems, *lost])}):
        gone = sorted(key for key in lost if folder_of(key) == day)
        own = [problem for key, problem in problems.items() if folder_of(key) == day]
        yield RebuiltDay(day, days.count(day), gone, own)


def losses_in(
    ledger: Ledger, tenant: str, *, retained_from_ns: Callable[[], int]
) -> list[Loss]:
    """Return the losses of packs that no index file lists. Raises: Unavailable."""
    expected = _expected_of(ledger, tenant)
    catalog = CheckedCatalog.of(ledger.store, tenant).catalog
    return losses_of_packs(
        _lost_packs(ledger, tenant, catalog, expected, retained_from_ns)
    )


def _expected_of(ledger: Ledger, tenant: str) -> dict[str, Span]:
    marked = marked_in(ledger.store.list(markers_prefix(tenant))).values()
    return ledger.read(tenant).of_kind("packs") | dict(marked)


def _lost_packs(
    ledger: Ledger,
    tenant: str,
    catalog: Catalog,
    expected: Mapping[str, Span],
    retained_from_ns: Callable[[], int],
) -> dict[str, Span]:
    live, unlisted = pack_keys_of(catalog.live()), unlisted_packs(catalog, expected)
    keys = (
        k for k in unlisted.keys() - live if unlisted[k].end_ns > retained_from_ns()
    )
    return {key: unlisted[key] for key in ledger.vanished(tenant, keys)}


def _of_requests(
    ledger: Ledger, tenant: str, retained_from_ns: Callable[[], int]
) -> Iterator[Finding]:
    requests, expected = (
        DeleteStore(ledger.store),
        ledger.read(tenant).of_kind("deletes"),
    )
    listed = requests.keys(tenant)
    unlisted = (
        k for k in expected.keys() - listed if expected[k].end_ns > retained_from_ns()
    )
    for key in sorted(ledger.vanished(tenant, unlisted)):
        if listed.isdisjoint(marker_of(key, state) for state in _REPORTED):
            repair = "copy it back from a backup, or start the store and see its status"
            yield Finding(f"{key} has vanished", repair)
    try:
        requests.list(tenant)
    except RequestsLost as lost:
        yield from (Finding(each.message, each.remedy) for each in lost.losses)
    except DataUnreadable as error:
        yield Finding(str(error), _UPGRADE)


def _of_index(listing: CheckedCatalog) -> Iterator[Finding]:
    replaced = listing.catalog.replaced()
    for key, error in listing.errors.items():
        if isinstance(error, UnknownVersion) or key not in replaced:
            yield Finding(problem_of(key, error), repair_of(error, _REBUILD))


def _of_live_packs(catalog: Catalog, errors: _Errors) -> Iterator[Finding]:
    replaceable = catalog.replaceable(errors)
    for key in sorted(pack_keys_of(catalog.live()) & errors.keys()):
        repair = _BY_UNDOING if key in replaceable else _RESTORE
        yield Finding(problem_of(key, errors[key]), repair_of(errors[key], repair))


def _of_strays(keys: list[str], errors: _Errors) -> Iterator[Finding]:
    for key in keys:
        error = errors.get(key)
        if error is None:
            yield Finding(f"pack {key} has no index file", _BY_INDEXING)
        else:
            repair = (
                "no index file names it: copy it back from a backup, or move it away"
            )
            yield Finding(problem_of(key, error), repair_of(error, repair))
