"""Find what a store has lost, by comparing its staged files with its backup. Blocking.

A file is lost if it is damaged, or if it is gone although the store did not remove it.
"""

import re
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from loki_py.backup.checks import (
    begins_with,
    damage_of,
    is_block_file,
    is_segment,
    segment_in,
)
from loki_py.backup.staging import STAGED, Staging
from loki_py.compaction.catalog import Catalog, FileSummary, pack_keys_of
from loki_py.datadir import volumes
from loki_py.datadir.store_record import OBJECTS, RECORDS
from loki_py.errors import CorruptData, UnknownVersion
from loki_py.index.files import PackRef, decode_index_file
from loki_py.ingester.blocks.store import BLOCKS_SUFFIX, DAMAGED_SUFFIX
from loki_py.ingester.blocks.unflushed import unflushed_parts
from loki_py.ingester.wal.replay import QUARANTINE_FOLDER
from loki_py.storage.identity import FOLDER
from loki_py.storage.journal import Lasting, lasting_of

_STORE_MARK = re.compile(rf"/({FOLDER}/\w{{26}})/\w{{26}}$")

_EDITED_KINDS = frozenset({"rules", "views", "patterns"})
"""The store removes these objects without a trace in the index."""


@dataclass(slots=True)
class Comparison:
    """The store's files against those of the backup.

    Each file is named by its path within the backup, such as `wal/0000000007.wal`.

    Attributes:
        former: the files of the backup.
        damaged: what is wrong with the store's version of a file.
        stored: the store's index files, by `Lasting.owner`; for a damaged one, the
            backup's version.
    """

    staging: Staging
    former: Collection[str]
    damaged: dict[str, str] = field(default_factory=dict)
    stored: dict[tuple[str, str], Catalog] = field(default_factory=dict)

    def check(self) -> None:
        """Read the index, and check each staged file. Raises: UnknownVersion."""
        staging = self.staging
        index = dict(_of_kind(staging.sizes, "index"))
        for place, found in index.items():
            if place in staging.staged:
                self._check_staged(place, None)
            catalog = self.stored.setdefault(found.owner, Catalog())
            catalog.add(filter(None, [self._read_index(place, found)]))
        refs = self.indexed_packs()
        for place in sorted(staging.staged - index.keys()):
            self._check_staged(place, refs.get(place))
        for place, ref in refs.items():
            if (size := staging.sizes.get(place)) not in {None, ref.object_bytes}:
                self._note_damage(place, f"it has {size} bytes, not {ref.object_bytes}")

    def indexed_packs(self) -> dict[str, PackRef]:
        return {
            root + ref.key: ref
            for (root, _), catalog in self.stored.items()
            for file in catalog.files.values()
            for ref in file.packs
        }

    def stored_index(self, place: str) -> FileSummary | None:
        found = lasting_of(place)
        catalog = self.stored.get(found.owner) if found else None
        return catalog.files.get(found.key) if found and catalog else None

    def former_index(self, place: str) -> FileSummary | None:
        """Return the backup's version of a file, if that is a readable index file."""
        found = lasting_of(place)
        if found and found.kind == "index" and place in self.former:
            with suppress(CorruptData):
                return _summary_of(self.staging.target / place, found)
        return None

    def losses(self, gone: Collection[str], folders: Collection[str]) -> dict[str, str]:
        """Return a message for each loss, by place; those of whole folders first.

        Args:
            gone: the files that the store had, and has not removed.
            folders: the names of the store's folders.
        """
        has = self.staging.sizes
        live = {
            root + key
            for (root, _), catalog in self.stored.items()
            for key in pack_keys_of(catalog.live())
        }
        marks = _recorded_marks([*self.former, *has]) - _marks_among(has)
        found = {
            mark: f"{mark} is missing: its folder is empty, unmounted or another's"
            for mark in sorted(marks)
            if mark.partition("/")[0] in folders
        }
        missing = sorted({*gone, *(live - has.keys())})
        found |= {place: f"{place} is missing" for place in missing}
        for place in filter(_is_quarantined, has):
            found[place] = f"{place} was quarantined as damaged"
        return found | self.damaged

    def foreign_folders(self) -> set[str]:
        """Return the folders that lack their mark, unless the store has used them."""
        has = self.staging.sizes.keys()
        marks = _marks_among(has)
        missing = _recorded_marks([*self.former, *has]) - marks
        used = {mark.partition("/")[0] for mark in _recorded_marks(has) & marks}
        return {mark.partition("/")[0] for mark in missing} - used

    def unflushed_block_files(self) -> set[str]:
        """Return the backup's block files with entries that no pack of it has."""
        parts = unflushed_parts(self.staging.target / "blocks")
        return {f"blocks/{path.name}" for _, path in parts}

    def lost_segments(self, removed: Iterable[str]) -> Iterator[str]:
        """Yield the backup's segments whose records the store neither has nor cut.

        Args:
            removed: the keys in the WAL's journal, each a name and a size.
        """
        staging = self.staging
        old = {
            place: segment
            for place in filter(is_segment, self.former)
            if place in staging.staged or place not in staging.sizes
            if (segment := segment_in(staging.target / place))
        }
        reached = dict.fromkeys((each.name for each in old.values()), 0)
        for name, _, size in (key.partition("/") for key in removed):
            if name in reached and size.isdecimal():
                reached[name] = max(reached[name], int(size))
        for place, (name, whole_bytes) in old.items():
            new = (
                segment_in(staging.path_of(place)) if place in staging.staged else None
            )
            if new is None or new.name != name:
                if reached[name] < whole_bytes:
                    yield place
            elif new.whole_bytes < whole_bytes:
                self._note_damage(place, "it is shorter than its copy in the backup")

    def merged(self, gone: Collection[str]) -> set[str]:
        """Return the objects of `gone` that the index shows to be replaced by a merge.

        This is the only evidence of what a release without a journal has removed.
        """
        found = {each for each in gone if _kind_of(each) in _EDITED_KINDS}
        for place, index in _of_kind(gone, "index"):
            old = self.former_index(place)
            files = self.stored.get(index.owner, Catalog()).files.values()
            if old and (not old.packs or any(_may_replace(new, old) for new in files)):
                packs = pack_keys_of([old]).union(old.merge.packs if old.merge else ())
                keys = *packs, *old.replaces, index.key
                found.update(index.root + each for each in keys)
        return found

    def _read_index(self, place: str, found: Lasting) -> FileSummary | None:
        if place not in self.damaged:
            try:
                return _summary_of(self.staging.path_of(place), found)
            except UnknownVersion as error:
                raise UnknownVersion(error.problem_of(place)) from error
            except CorruptData as error:
                self._note_damage(place, str(error))
        return self.former_index(place)

    def _check_staged(self, place: str, ref: PackRef | None) -> None:
        staging, target = self.staging, self.staging.target
        staging.on_file(staging.copied)
        if damage := damage_of(target / STAGED, place, ref):
            self._note_damage(place, damage)
        elif place in self.former and (lasting_of(place) or is_block_file(place)):
            # These never change, so one of two versions is wrong, even if both decode.
            new, old = staging.path_of(place), target / place
            is_same = begins_with(new, old) and begins_with(old, new)
            if not (is_same or damage_of(target, place, ref)):
                self._note_damage(place, "it differs from its copy in the backup")

    def _note_damage(self, place: str, damage: str) -> None:
        self.damaged[place] = f"{place} is damaged: {damage}"


def _recorded_marks(places: Iterable[str]) -> set[str]:
    """Return the places of the marks that the records among `places` name."""
    parts = (place.partition("/") for place in places)
    names = (name for folder, _, name in parts if folder == RECORDS)
    return {"/".join(mark) for mark in map(volumes.mark_of, names) if mark}


def _marks_among(places: Collection[str]) -> set[str]:
    """Return the marks of volumes, and the folders of store marks without a prefix."""
    of_stores = filter(None, map(_STORE_MARK.search, places))
    of_volumes = (place for place in places if "/volume-" in place)
    return {*of_volumes, *(f"{OBJECTS}/{each[1]}" for each in of_stores)}


def _is_quarantined(place: str) -> bool:
    has_blocks = place.endswith(BLOCKS_SUFFIX + DAMAGED_SUFFIX)
    return has_blocks or place.startswith(f"wal/{QUARANTINE_FOLDER}/")


def _may_replace(new: FileSummary, old: FileSummary) -> bool:
    is_later = new.flushed_ns <= old.flushed_ns and old.written_ns <= new.written_ns
    return new.is_merged and is_later and new.overlaps(old)


def _summary_of(path: Path, found: Lasting) -> FileSummary:
    return FileSummary.of(found.key, decode_index_file(path.read_bytes()))


def _kind_of(place: str) -> str:
    return found.kind if (found := lasting_of(place)) else ""


def _of_kind(places: Collection[str], kind: str) -> Iterator[tuple[str, Lasting]]:
    for place in sorted(places):
        if (found := lasting_of(place)) and found.kind == kind:
            yield place, found
