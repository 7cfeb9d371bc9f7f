"""Find what a store has lost, by comparing its staged files with its backup. Blocking.

A file is lost if it is damaged, or if it is gone although the store did not remove it.
"""

from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from loki_py.analysis.patterns.store import decode_pattern_file
from loki_py.app import volumes
from loki_py.app.local_checks import check_segment
from loki_py.base.system.mapped_file import MappedFile
from loki_py.chunks.block.reader import BlockFile
from loki_py.compaction.catalog import Catalog, FileSummary, pack_keys_of
from loki_py.deletion.requests import decode_request
from loki_py.errors import CorruptData, TruncatedData, Undecodable, UnknownVersion
from loki_py.index.files import PackRef, decode_index_file
from loki_py.ingester.blockstore import BLOCKS_SUFFIX, DAMAGED_SUFFIX
from loki_py.ingester.wal.replay import QUARANTINE_FOLDER
from loki_py.ingester.wal.segment import SEGMENT_HEADER_BYTES
from loki_py.ingester.wal.segment_file import SEGMENT_SUFFIX
from loki_py.model.object_keys import parts_of_key
from loki_py.storage.backup import READ_BYTES, STAGED, Staging
from loki_py.storage.filesystem import FilesystemStore
from loki_py.storage.inventory import check_pack, read_entry
from loki_py.storage.journal import Lasting, lasting_of

_EDITED_KINDS = frozenset({"rules", "views", "patterns"})
"""The store removes these objects without a trace in the index."""


@dataclass(slots=True)
class Comparison:
    """The store's files against those of the backup; all paths are places.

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
        """Read the index, and compare each staged file with its checksums."""
        staging = self.staging
        file: FileSummary | None
        for place, found in _of_kind(staging.sizes, "index"):
            try:
                file = _summary_of(staging.path_of(place), found)
            except UnknownVersion as error:
                raise UnknownVersion(error.problem_of(place)) from error
            except CorruptData as error:
                self.damaged[place] = error.problem_of(place)
                file = self.former_index(place)
            self.stored.setdefault(found.owner, Catalog()).add([file] if file else [])
        refs = self.indexed_packs()
        for place in sorted(staging.staged):
            staging.on_file(staging.copied)
            try:
                self._check_staged(place, refs.get(place))
            except (UnknownVersion, Undecodable):
                continue  # its bytes are as they were written
            except (CorruptData, msgspec.DecodeError) as error:
                self.damaged[place] = f"{place} is damaged: {error}"
        for place, ref in refs.items():
            if (size := staging.sizes.get(place)) not in {None, ref.object_bytes}:
                wrong = TruncatedData(f"it has {size} bytes, not {ref.object_bytes}")
                self.damaged[place] = wrong.problem_of(place)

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
        """Return a message for each loss, by place.

        Args:
            gone: the lasting objects that the store had, and has not removed.
            folders: the names of the store's folders.
        """
        has = self.staging.sizes
        live = {
            root + key
            for (root, _), catalog in self.stored.items()
            for key in pack_keys_of(catalog.live())
        }
        names = (Path(each) for each in (*self.former, *has))
        records = (each.name for each in names if each.parent.name == volumes.RECORDS)
        marks = filter(None, map(volumes.mark_of, records))
        found = {each: f"{each} is missing" for each in {*gone, *live} - has.keys()}
        for mark in {"/".join(each) for each in marks if each[0] in folders} - {*has}:
            found[mark] = f"{mark} is missing, so its folder was emptied or unmounted"
        for place in filter(_is_quarantined, has):
            found[place] = f"{place} was quarantined as damaged"
        return found | self.damaged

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

    def _check_staged(self, place: str, ref: PackRef | None) -> None:
        """Raises: CorruptData, msgspec.DecodeError."""
        path, target = self.staging.path_of(place), self.staging.target
        found, parts = lasting_of(place), None
        if found and (parts := parts_of_key(found.key)) and parts.kind == "packs":
            store = FilesystemStore(target / STAGED / found.root)
            if ref:
                check_pack(store, ref)
            else:
                read_entry(store, parts.tenant, found.key)
        elif parts and parts.kind == "patterns":
            decode_pattern_file(path.read_bytes())
        elif found and path.suffix == ".request":
            decode_request(path.read_bytes())
        elif found and path.suffix == ".json":
            msgspec.json.decode(path.read_bytes())
        elif place.startswith("blocks/") and path.suffix == BLOCKS_SUFFIX:
            if not BlockFile(MappedFile(path).buffer()).is_intact():
                raise CorruptData("a block does not match its checksum")
        elif is_segment(place):
            _check_segment(path, target / place)


def _check_segment(path: Path, former: Path) -> None:
    if path.stat().st_size >= SEGMENT_HEADER_BYTES:
        check_segment(MappedFile(path).buffer())
    is_shorter = former.exists() and path.stat().st_size < former.stat().st_size
    if is_shorter and begins_with(former, path):
        raise TruncatedData("it is shorter than its copy in the backup")


def is_segment(place: str) -> bool:
    return place.rpartition("/")[0] == "wal" and place.endswith(SEGMENT_SUFFIX)


def begins_with(path: Path, other: Path) -> bool:
    """Return whether a file begins with all bytes of the other."""
    with path.open("rb") as whole, other.open("rb") as start:
        parts = iter(lambda: start.read(READ_BYTES), b"")
        return all(whole.read(len(part)) == part for part in parts)


def _is_quarantined(place: str) -> bool:
    is_block_file = place.endswith(BLOCKS_SUFFIX + DAMAGED_SUFFIX)
    return is_block_file or place.startswith(f"wal/{QUARANTINE_FOLDER}/")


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
