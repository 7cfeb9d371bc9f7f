"""The compactor's in-memory view of one tenant's index. Pure."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from datetime import date

from loki_py.base.encoding.ulid import created_ns_of
from loki_py.base.time_units import DAY_NS
from loki_py.deletion.due import Due
from loki_py.index.files import REPAIR_WRITER, IndexFile, MergeRecord, PackRef
from loki_py.model.object_keys import day_of, parts_of_key

COMPRESSION_RATIO_MAX = 20
"""Lines that compress better than this weigh as if they did not: a merge decodes
them."""

CHUNK_WEIGHT_BYTES = 1_024
"""The least that a chunk weighs. It bounds the memory of a merge for label sets."""


@dataclass(frozen=True, slots=True)
class FileSummary:
    """The metadata of an index file, without its list of chunks.

    Attributes:
        oldest_ns, newest_ns: inclusive time bounds of its entries; 0 if it has none.
        has_duplicates: whether two of its packs may hold the same entry.
        flushed_ns: the earliest flush time of its packs; see `PackRef`.
        is_merged: whether a merge wrote it, rather than a flush.
        chunks_count, line_bytes: the totals of its packs.
    """

    key: str
    packs: tuple[PackRef, ...]
    oldest_ns: int
    newest_ns: int
    replaces: frozenset[str] = frozenset()
    merge: MergeRecord | None = None
    deletes_applied: frozenset[str] = frozenset()
    has_duplicates: bool = False
    flushed_ns: int = 0
    is_merged: bool = False
    chunks_count: int = 0
    line_bytes: int = 0

    @classmethod
    def of(cls, key: str, file: IndexFile) -> FileSummary:
        oldest, newest = file.chunks["from"].min(), file.chunks["through"].max()
        return cls(
            key,
            file.packs,
            int(oldest or 0),  # type: ignore[arg-type]
            int(newest or 0),  # type: ignore[arg-type]
            frozenset(file.replaces),
            file.merge,
            file.deletes_applied,
            file.writer == REPAIR_WRITER and len(file.packs) > 1,
            file.flushed_ns,
            file.is_merged,
            len(file.chunks),
            int(file.chunks["bytes"].sum()),
        )

    @property
    def day(self) -> str:
        return folder_of(self.key)

    @property
    def written_ns(self) -> int:
        return written_ns_of(self.key)

    @property
    def size_bytes(self) -> int:
        return sum(pack.object_bytes for pack in self.packs)

    @property
    def weight_bytes(self) -> int:
        """What merging the file costs, in compressed bytes of ordinary lines."""
        lines_bytes = max(self.size_bytes, self.line_bytes // COMPRESSION_RATIO_MAX)
        return max(lines_bytes, CHUNK_WEIGHT_BYTES * self.chunks_count)

    @property
    def writer(self) -> str:
        parts = parts_of_key(self.key)
        return parts.writer if parts else ""

    @property
    def size_limit(self) -> str:
        """The name of the size limit that caused this merge; "" for other files."""
        return self.merge.size_limit if self.merge else ""

    @property
    def is_in_place(self) -> bool:
        """Whether the file has no duplicates, and only entries of its folder's day."""
        is_of_day = day_of(self.oldest_ns) == self.day == day_of(self.newest_ns)
        return is_of_day and not self.has_duplicates

    def overlaps(self, other: FileSummary) -> bool:
        """Return whether the time ranges of two files have a timestamp in common."""
        return self.oldest_ns <= other.newest_ns and other.oldest_ns <= self.newest_ns

    def due_of(self, due: Due) -> Due | None:
        """Return the due tombstones that may affect this file, or None."""
        return due.within(
            oldest_ns=self.oldest_ns,
            newest_ns=self.newest_ns,
            applied=self.deletes_applied,
        )


@dataclass(slots=True)
class Catalog:
    """A tenant's objects as last listed, plus this compactor's changes since then.

    Attributes:
        files: the readable index files by key.
        damaged: the error message of each unreadable index file, by key.
        packs: the keys of all packs.
    """

    files: dict[str, FileSummary] = field(default_factory=dict)
    damaged: dict[str, str] = field(default_factory=dict)
    packs: set[str] = field(default_factory=set)

    def add(self, files: Iterable[FileSummary]) -> None:
        """Add index files that we have written."""
        for file in files:
            self.files[file.key] = file
            self.packs.update(pack.key for pack in file.packs)

    def remove(self, key: str) -> None:
        """Forget an object that we have deleted."""
        self.files.pop(key, None)
        self.damaged.pop(key, None)
        self.packs.discard(key)

    def keys(self) -> set[str]:
        """Return the keys of all index files."""
        return self.files.keys() | self.damaged.keys()

    def replaced(self) -> set[str]:
        """Return the keys of the index files that a merge has replaced."""
        return {key for file in self.files.values() for key in file.replaces}

    def live(self) -> list[FileSummary]:
        """Return the files whose packs queries read, in the order of their keys."""
        keys = sorted(self.files.keys() - self.replaced())
        return [self.files[key] for key in keys if self.files[key].packs]

    def open_merges(self) -> list[FileSummary]:
        """Return the merges that can still be undone, oldest first.

        Each merge is represented by the last index file that it wrote.
        """
        found = [file for file in self.files.values() if file.replaces or file.merge]
        return sorted(found, key=lambda file: file.written_ns)

    def sources_of(self, merge: FileSummary) -> list[str]:
        """Return the index files that a merge replaced and that still exist."""
        return sorted(merge.replaces & self.keys())

    def outputs_of(self, merge: FileSummary) -> list[FileSummary]:
        """Return a merge's remaining index files, starting with `merge` itself."""
        siblings = merge.merge.siblings if merge.merge else ()
        return [merge, *filter(None, map(self.files.get, siblings))]

    def written_by(self, merge: FileSummary) -> list[PackRef]:
        """Return the packs of a merge, except those that it kept from its sources."""
        kept = pack_keys_of(filter(None, map(self.files.get, merge.replaces)))
        outputs = self.outputs_of(merge)
        return [ref for file in outputs for ref in file.packs if ref.key not in kept]

    def replaceable(self, bad: Collection[str]) -> set[str]:
        """Return the bad packs whose entries come back if open merges are undone.

        The sources of the merge that wrote such a pack are good, or replaceable too.
        """
        good, found = self.packs.difference(bad), set[str]()
        waiting = [m for m in self.open_merges() if m.replaces <= self.files.keys()]
        while whole := [m for m in waiting if m.merge and {*m.merge.packs} <= good]:
            waiting = [merge for merge in waiting if merge not in whole]
            written = {ref.key for merge in whole for ref in self.written_by(merge)}
            found |= written.intersection(bad)
            good |= found
        return found

    def replaced_packs(self) -> set[str]:
        """Return the packs that open merges have replaced, also the deleted ones."""
        return {
            k for file in self.files.values() if file.merge for k in file.merge.packs
        }

    def deleted_for(self, file: FileSummary) -> set[str]:
        """Return the deleted packs of which only the file's merge record tells."""
        replaced = set(file.merge.packs if file.merge else ()) - self.packs
        return replaced - pack_keys_of(self.files.values()) if replaced else replaced

    def unindexed(self) -> list[str]:
        """Return the packs that neither an index file nor a merge record lists."""
        named = pack_keys_of(self.files.values()) | self.replaced_packs()
        return sorted(self.packs - named)


def pack_keys_of(files: Iterable[FileSummary]) -> set[str]:
    return {pack.key for file in files for pack in file.packs}


def written_ns_of(key: str) -> int:
    """Return when an index file or pack was written, by the clock of its writer."""
    return created_ns_of(key.rpartition("/")[2])


def day_number_of(timestamp_ns: int) -> int:
    """Return the day of a timestamp's folder, counted from 1970."""
    return max(timestamp_ns // DAY_NS, 0)


def end_ns_of(day: str) -> int:
    return ((date.fromisoformat(day) - date(1970, 1, 1)).days + 1) * DAY_NS


def folder_of(key: str) -> str:
    """Return the day in the key of an index file or pack."""
    return key.split("/")[2]
