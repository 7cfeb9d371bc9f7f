"""Merge what was written on one day for one tenant. Blocking.

The new packs are written first, then one index file, in the folder of that day. It
names all packs that count from then on, and the index files that it stands for:
readers see the old set or the new one, whatever happens in between. The old objects
are deleted later (`cleaning`).
"""

import contextlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from loki_py.compaction.output import PACK_BYTES
from loki_py.compaction.plan import Merge, Plan, Stored, plan_of, stored_of
from loki_py.compaction.rewrite import PackDamaged, Rewriter
from loki_py.errors import CorruptData, ObjectNotFound, Unavailable
from loki_py.index.files import (
    IndexFile,
    PackEntry,
    decode_index_file,
    encode_index_file,
)
from loki_py.model.object_keys import (
    ObjectKey,
    ObjectKind,
    prefix_of,
)
from loki_py.model.removals import Removals, StreamRemovals
from loki_py.runtime.clock import Clock, new_ulid
from loki_py.storage.abc import ObjectStore

FILES_AT_ONCE_MAX = 100
"""Packs of more index files are merged in several steps, each of them published."""


@dataclass(frozen=True, slots=True, order=True)
class TenantDay:
    """What was written for a tenant on a day, yyyy-mm-dd (UTC)."""

    tenant: str
    day: str

    def prefix(self, kind: ObjectKind) -> str:
        """Return what all keys of this kind, and no others, start with."""
        return f"{prefix_of(self.tenant, kind)}{self.day}/"


class DataDamaged(CorruptData):
    """An object cannot be merged, now or later.

    Attributes:
        index_key: the index file that is damaged, or names a pack that is.
    """

    def __init__(self, message: str, *, index_key: str) -> None:
        super().__init__(message)
        self.index_key = index_key

    def __reduce__(self) -> Any:
        """Let another process raise it again."""
        return partial(DataDamaged, index_key=self.index_key), self.args


class Superseded(Unavailable):
    """Another compactor has merged the same files in the meantime."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """A merge that was published.

    Attributes:
        index_key, index: the new index file.
        replaced_packs: keys of packs that no query needs any more.
        packs_written, packs_kept: how many the index file names.
        rows, duplicates, removed: rows written, and rows dropped for either reason.
        line_bytes: lines written.
    """

    index_key: str
    index: bytes = field(repr=False)
    replaced_packs: tuple[str, ...]
    packs_written: int
    packs_kept: int
    rows: int
    duplicates: int
    removed: int
    line_bytes: int


AtStep = Callable[[str], None]
"""Called at each step with its name, so that tests can end the process there."""


@dataclass(frozen=True, slots=True)
class DayMerger:
    """Merges days, one at a time.

    Attributes:
        writer: the instance; part of every key.
        folder: where packs are written before their upload.
        pack_bytes: compressed size of a pack.
    """

    store: ObjectStore
    writer: str
    folder: Path
    clock: Clock
    at_step: AtStep = lambda _: None
    pack_bytes: int = PACK_BYTES

    def merge(
        self,
        place: TenantDay,
        files: Mapping[str, IndexFile],
        removals: Removals,
        *,
        deleted_through_ns: int = 0,
    ) -> Outcome | None:
        """Merge the packs of these index files; None if there is nothing to do.

        Args:
            files: all index files of the day that count, by key, oldest first. There
                may be too many for one step: then the next call goes on.
            removals: entries that are not written again.
            deleted_through_ns: what the new index file says of delete requests.

        Raises:
            DataDamaged: the others can be merged without that file.
            Superseded, Unavailable, OSError: nothing has changed; later it may work.
        """
        self._empty_folder()
        keys, (stored, over, plan) = list(files), _planned(files, removals)
        if any(merge.files_count > FILES_AT_ONCE_MAX for merge in plan.merges):
            keys = keys[:FILES_AT_ONCE_MAX]
            stored, over, plan = _planned({key: files[key] for key in keys}, removals)
        if len(keys) <= 1 and not plan.merges and not plan.rows_gone:
            return None
        self.at_step("planned")
        work = _Work(self, place, keys, stored, over)
        try:
            written = [entry for merge in plan.merges for entry in work.merge(merge)]
            work.check(plan, written)
            self.at_step("packs written")
            entries = [*(stored.entry_of(pack) for pack in plan.kept), *written]
            replaces = self._replaced_by(work, entries, files)
        except Exception:
            work.delete_written()
            raise
        index = encode_index_file(
            entries,
            tenant=place.tenant,
            writer=self.writer,
            replaces=replaces,
            deleted_through_ns=deleted_through_ns,
        )
        key = self.new_key(place, "index")
        # If this fails, the file may exist all the same, so the packs must stay.
        self.store.put(key, index)
        self.at_step("index written")
        return work.outcome(plan, written, key, index)

    def _replaced_by(
        self,
        work: "_Work",
        entries: Sequence[PackEntry],
        files: Mapping[str, IndexFile],
    ) -> list[str]:
        """Return the index files that one with these packs replaces.

        Raises: Superseded if it must not be written.
        """
        listed = set(self.store.list(work.place.prefix("index")))
        self._check_not_superseded(work.keys, listed - files.keys())
        for entry in entries:
            try:
                self.store.size(entry.key)
            except ObjectNotFound as error:
                raise Superseded(f"another compactor deleted {entry.key}") from error
        older = {old for key in work.keys for old in files[key].replaces} & listed
        return sorted(older.union(work.keys))

    def _check_not_superseded(self, keys: Sequence[str], new: set[str]) -> None:
        for key in new:
            try:
                file = decode_index_file(self.store.get(key))
            except (CorruptData, ObjectNotFound):
                continue
            if not set(file.replaces).isdisjoint(keys):
                raise Superseded(f"index file {key} replaces the same files")

    def new_key(self, place: TenantDay, kind: ObjectKind) -> str:
        """Return the key of an object that is written now, in the folder of the day."""
        ulid = new_ulid(self.clock.now_ns())
        return ObjectKey(place.tenant, kind, place.day, ulid, self.writer).text

    def _empty_folder(self) -> None:
        """Remove what an interrupted merge left."""
        self.folder.mkdir(parents=True, exist_ok=True)
        for leftover in self.folder.iterdir():
            leftover.unlink()


def _planned(
    files: Mapping[str, IndexFile], removals: Removals
) -> tuple[Stored, StreamRemovals, Plan]:
    stored = stored_of(list(files.values()))
    over = removals.over(stored.streams)
    return stored, over, plan_of(stored, over)


@dataclass(slots=True)
class _Work:
    """One merge of a day while it runs.

    Attributes:
        keys: of the index files, by their numbers in `stored`.
        rows, duplicates, removed: of the rows read so far.
    """

    merger: DayMerger
    place: TenantDay
    keys: Sequence[str]
    stored: Stored
    removals: StreamRemovals
    rows: int = 0
    duplicates: int = 0
    removed: int = 0
    _written: list[str] = field(default_factory=list)

    def merge(self, merge: Merge) -> list[PackEntry]:
        """Write the new packs of one merge."""
        merger = self.merger
        rewriter = Rewriter(
            merger.store,
            self.place.tenant,
            merger.writer,
            merger.folder,
            self._upload,
            self.stored.streams,
            self.removals,
            merger.pack_bytes,
        )
        try:
            entries = rewriter.rewrite(merge)
        except PackDamaged as error:
            file = next(p.file for p in merge.packs if p.ref.key == error.key)
            raise DataDamaged(str(error), index_key=self.keys[file]) from error
        self.rows += rewriter.rows
        self.duplicates += rewriter.duplicates
        self.removed += rewriter.removed
        return entries

    def check(self, plan: Plan, written: Sequence[PackEntry]) -> None:
        """Check that each row of the old packs is accounted for.

        Raises: CorruptData.
        """
        before = sum(pack.rows for pack in self.stored.packs)
        kept = sum(pack.rows for pack in plan.kept) + plan.rows_gone
        new = sum(int(entry.chunks["rows"].sum()) for entry in written)
        if before != kept + new + self.duplicates + self.removed:
            raise CorruptData(
                f"{before} rows are in the index; {kept} were not read, {new} written, "
                f"{self.duplicates} duplicates, {self.removed} removed"
            )

    def delete_written(self) -> None:
        """Delete the new packs, as far as possible: a full disk needs the room."""
        with contextlib.suppress(Unavailable):
            for key in self._written:
                self.merger.store.delete(key)

    def outcome(
        self, plan: Plan, written: Sequence[PackEntry], key: str, index: bytes
    ) -> Outcome:
        kept = {pack.ref.key for pack in plan.kept}
        replaced = {pack.ref.key for pack in self.stored.packs} - kept
        return Outcome(
            key,
            index,
            tuple(sorted(replaced)),
            len(written),
            len(plan.kept),
            self.rows,
            self.duplicates,
            self.removed + plan.rows_gone,
            sum(int(entry.chunks["bytes"].sum()) for entry in written),
        )

    def _upload(self, path: Path, _: int) -> str:
        key = self.merger.new_key(self.place, "packs")
        self._written.append(key)
        self.merger.store.put(key, path)
        self.merger.at_step("pack written")
        return key
