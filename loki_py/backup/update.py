"""Bring a backup up to date without ever making it worse. Blocking.

Files are staged and checked, then added, and only then are others removed. Each step
leaves a directory that a store can start on, with all lines of the backup before. While
the store has lost something, files are only added (docs/formats/backup.md).
"""

import os
from collections.abc import Callable, Collection, Iterator, Mapping
from enum import IntEnum, auto
from pathlib import Path
from typing import NamedTuple

import msgspec

from loki_py.backup.checks import begins_with, is_block_file, is_segment
from loki_py.backup.losses import Comparison
from loki_py.backup.staging import Copied, Staging, files_in, parts_of_store
from loki_py.compaction.catalog import FileSummary, pack_keys_of
from loki_py.datadir.store_record import OBJECTS
from loki_py.model.object_keys import FEEDER_FOLDER
from loki_py.storage import journal
from loki_py.storage.journal import lasting_of

VERSION = 1

type Parts = list[tuple[Path, str]]
"""Folders of the store, each with its place."""


class Manifest(msgspec.Struct, frozen=True):
    """What a backup remembers for the next one; part of the stored format.

    Attributes:
        journals: the folders in which the store has recorded its removals since.
        accepted: the places of losses that the operator has accepted.
    """

    version: int = VERSION
    journals: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()


class Updated(NamedTuple):
    """The result of an update.

    Attributes:
        losses: a message for each loss that was not accepted before.
    """

    copied: Copied
    losses: list[str]
    manifest: Manifest


class _Step(IntEnum):
    """Files are added in this order, and removed in the opposite one.

    A file comes after those that it names, or that make it harmless.
    """

    PACKS = auto()
    INDEX_FILES = auto()
    HIDING_INDEX_FILES = auto()
    OTHER_OBJECTS = auto()
    DELETE_REQUESTS = auto()  # after the objects that cancel them
    BLOCK_FILES = auto()
    LOCAL_FILES = auto()
    RECEIPTS = auto()  # they say that entries are stored
    IDS = auto()


def update(
    sources: Mapping[str, Path],
    target: Path,
    manifest: Manifest | None,
    on_file: Callable[[Copied], None],
    *,
    accepts_losses: bool,
) -> Updated:
    """Update the copies in `target`, which nobody else may use meanwhile.

    Args:
        sources: the files and folders by their names in the backup, in the order in
            which entries move. One that is missing leaves its former copy.
        manifest: None unless the target has a whole backup.

    Raises: OSError, UnknownVersion; Unavailable if objects change too fast.
    """
    names = [name for name, source in sources.items() if source.exists()]
    former = {place for name in names for place in files_in(target / name, name)}
    journals = _journals_of(sources)
    comparison = Comparison(staging := Staging(target, on_file), former)
    staging.begin()
    added = set[str]()
    for name in (OBJECTS, "blocks"):
        for key, is_added in _records(journals, name):
            (added.add if is_added else added.discard)(key)
    _stage(staging, sources)
    comparison.check()
    gone = _gone(comparison, added, journals, manifest)
    losses = comparison.losses(gone, names)
    # A first backup does not repeat the losses that the index no longer shows.
    known = {*manifest.accepted} if manifest else gone - {*comparison.indexed_packs()}
    if copies := set(filter(is_block_file, gone & former)):
        known |= copies - comparison.unflushed_block_files()  # packs have their entries
    new = {place: text for place, text in losses.items() if place not in known}
    for name in names:
        if sources[name].is_dir():
            (target / name).mkdir(exist_ok=True)
    recording = {*manifest.journals} if manifest else set()
    if manifest and new and not accepts_losses:
        _apply(comparison, _harmless(comparison), ())
    else:
        _mirror(comparison)
        recording.update(place.partition("/")[0] for _, place in journals)
    accepted = sorted(losses.keys() - (() if accepts_losses else new.keys()))
    manifest = Manifest(VERSION, tuple(sorted(recording)), tuple(accepted))
    return Updated(staging.copied, [*new.values()], manifest)


def _stage(staging: Staging, sources: Mapping[str, Path]) -> None:
    # A receipt says that entries are stored, so it must not be newer than the WAL.
    for folder, place in _parts_named(sources, FEEDER_FOLDER):
        staging.stage(folder, place)
    for name, source in sources.items():
        if name != OBJECTS:
            staging.stage(source, name)
    for folder, place in _parts_named(sources):
        if folder.name != FEEDER_FOLDER:
            staging.stage_objects(folder, place)


def _gone(
    comparison: Comparison, added: set[str], journals: Parts, manifest: Manifest | None
) -> set[str]:
    """Return the files that the store lacks, but did not remove.

    The store records a removal first, so now its journals have all that we have seen.

    Args:
        added: the objects and block files that it had before the files were staged, by
            its journals.
    """

    def removed(name: str) -> Iterator[str]:
        return (place for place, is_added in _records(journals, name) if not is_added)

    recorded = manifest.journals if manifest else ()
    # The local pattern files of 0.4.0 have the same names, but leave no record.
    objects = (each for each in comparison.former if each.startswith(f"{OBJECTS}/"))
    gone = added.union(filter(lasting_of, objects if manifest else ()))
    if "blocks" in recorded:
        gone |= comparison.unflushed_block_files()
    gone.difference_update(comparison.staging.sizes, *map(removed, (OBJECTS, "blocks")))
    if manifest and OBJECTS not in recorded:
        gone -= comparison.merged(gone)
    if "wal" in recorded:
        keys = (place.removeprefix("wal/") for place in removed("wal"))
        gone.update(comparison.lost_segments(keys))
    return gone


def _journals_of(sources: Mapping[str, Path]) -> Parts:
    local = ((sources[name] / journal.FOLDER, name) for name in ("wal", "blocks"))
    found = [(path, f"{name}/{path.name}") for path, name in local if path.is_dir()]
    return found + _parts_named(sources, journal.FOLDER)


def _parts_named(sources: Mapping[str, Path], name: str = "") -> Parts:
    parts = parts_of_store(sources[OBJECTS], OBJECTS) if OBJECTS in sources else ()
    return [(path, place) for path, place in parts if name in {"", path.name}]


def _records(journals: Parts, name: str) -> Iterator[tuple[str, bool]]:
    """Yield the records of one of the store's folders, with places for keys."""
    for folder, place in journals:
        if place.startswith(f"{name}/"):
            root = place.removesuffix(journal.FOLDER)
            yield from ((root + key, flag) for key, flag in journal.records_in(folder))


def _mirror(comparison: Comparison) -> None:
    """Make the backup equal to the store, but keep good copies of what that needs."""
    staging, former, damaged = comparison.staging, comparison.former, comparison.damaged
    added = staging.staged - {place for place in damaged if place in former}
    for place in added & damaged.keys():
        os.utime(staging.path_of(place), ns=(0, 0))  # so that it is checked again
    needed = staging.sizes.keys() | comparison.indexed_packs().keys()
    _apply(comparison, added, set(former) - needed)


def _harmless(comparison: Comparison) -> set[str]:
    """Return the staged files that add entries, and neither hide nor replace any."""
    staging, former = comparison.staging, comparison.former
    foreign = comparison.foreign_folders()
    own = {place for place in staging.staged if place.partition("/")[0] not in foreign}
    intact = own - comparison.damaged.keys()

    def is_whole(file: FileSummary | None, root: str) -> bool:
        packs = (root + key for key in pack_keys_of([file] if file else []))
        return file is not None and all(p in intact or p in former for p in packs)

    def is_harmless(place: str) -> bool:
        if is_segment(place):  # its number may have been used again
            old = staging.target / place
            return place not in former or begins_with(staging.path_of(place), old)
        if not (found := lasting_of(place)):
            return is_block_file(place)
        if (file := comparison.stored_index(place)) is None:
            return True
        siblings = file.merge.siblings if file.merge else ()
        files = file, *(comparison.stored_index(found.root + key) for key in siblings)
        return all(is_whole(each, found.root) for each in files)

    return set(filter(is_harmless, intact))


def _apply(
    comparison: Comparison, added: Collection[str], removed: Collection[str]
) -> None:
    adding = {p: _step_of(p, comparison.stored_index(p)) for p in added}
    removing = {p: _step_of(p, comparison.former_index(p)) for p in removed}
    for step in _Step:
        comparison.staging.install([p for p, own in adding.items() if own is step])
    for step in reversed(_Step):
        comparison.staging.remove([p for p, own in removing.items() if own is step])


def _step_of(place: str, index_file: FileSummary | None) -> _Step:
    folder, found = place.partition("/")[0], lasting_of(place)
    if folder != OBJECTS:
        if is_block_file(place):
            return _Step.BLOCK_FILES
        return _Step.LOCAL_FILES if folder in {"wal", "blocks"} else _Step.IDS
    if found is None:
        return _Step.RECEIPTS if f"/{FEEDER_FOLDER}/" in place else _Step.OTHER_OBJECTS
    if found.kind == "index":
        is_hiding = index_file is not None and bool(index_file.replaces)
        return _Step.HIDING_INDEX_FILES if is_hiding else _Step.INDEX_FILES
    if place.endswith(".request"):
        return _Step.DELETE_REQUESTS
    return _Step.PACKS if found.kind == "packs" else _Step.OTHER_OBJECTS
