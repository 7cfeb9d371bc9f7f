"""Check a tenant's objects against its index, and repair the index from the packs.

`findings_of` only reads. Blocking; for the command line.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial

from loki_py.compaction.catalog import Catalog, FileSummary, folder_of, pack_keys_of
from loki_py.compaction.index_jobs import copy_index, index_pack
from loki_py.compaction.workspace import Workspace
from loki_py.deletion.store import DeleteStore
from loki_py.errors import (
    CorruptData,
    DataUnreadable,
    ObjectNotFound,
    Undecodable,
    UnknownVersion,
)
from loki_py.index.files import decode_index_file
from loki_py.storage.abc import ObjectStore
from loki_py.storage.confirmed import has_object, read_listed
from loki_py.storage.inventory import decode_pack, keys_of, problem_of, read_entry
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
    def of(cls, store: ObjectStore, tenant: str) -> "CheckedCatalog":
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


def findings_of(store: ObjectStore, tenant: str, on_pack: OnPack) -> list[Finding]:
    """Decode the delete requests, index files and live packs; return what is wrong.

    The store may be in use: the index is read again before a pack is reported.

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
    listing = CheckedCatalog.of(store, tenant)
    return [
        *_of_requests(store, tenant),
        *_of_index(listing),
        *_of_live_packs(listing.catalog, errors),
        *_of_strays(sorted({*strays} & {*listing.catalog.unindexed()}), errors),
    ]


def rebuild_index(space: Workspace, tenant: str) -> Iterator[RebuiltDay]:
    """Index all packs that lack an index file, and remove missing packs from the index.

    Nothing else may write to the store. A damaged index file stays while any pack is
    unreadable, since that file may be the only record of what is missing.

    Raises: UnknownVersion, Unavailable.
    """
    store, listing = space.store, CheckedCatalog.of(space.store, tenant)
    catalog, problems = listing.catalog, {}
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
    while file := next(_incomplete(catalog), None):
        lost |= pack_keys_of([file]) - catalog.packs
        _drop_lost_packs(space, catalog, file)
    days = [folder_of(key) for key in pack_keys_of(catalog.live())]
    for day in sorted({*days, *map(folder_of, [*problems, *lost])}):
        gone = sorted(key for key in lost if folder_of(key) == day)
        own = [problem for key, problem in problems.items() if folder_of(key) == day]
        yield RebuiltDay(day, days.count(day), gone, own)


def _incomplete(catalog: Catalog) -> Iterator[FileSummary]:
    return (f for f in catalog.live() if not pack_keys_of([f]) <= catalog.packs)


def _drop_lost_packs(space: Workspace, catalog: Catalog, file: FileSummary) -> None:
    """Swap an index file for a copy without its missing packs, and undo its merge.

    The copy hides no files, so the remaining sources of that merge become live again.
    """
    merges = [
        m for m in catalog.open_merges() if m.merge and file.key in m.merge.siblings
    ]
    for old in (*merges, file):
        lost = pack_keys_of([old]) - catalog.packs
        if len(lost) < len(old.packs) and old.key not in catalog.replaced():
            catalog.add([copy_index(space, old.key, lost)])
        remove_object(space.store, old.key, Reason.REPLACED)
        catalog.remove(old.key)


def _of_requests(store: ObjectStore, tenant: str) -> Iterator[Finding]:
    try:
        DeleteStore(store).list(tenant)
    except DataUnreadable as error:
        repair = "copy it back from a backup, or run `loki-py delete cancel --force ID`"
        yield Finding(str(error), repair)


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
