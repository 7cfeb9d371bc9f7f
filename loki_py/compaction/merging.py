"""Merge the packs of some index files into new packs, one set for each day.

The new packs are written first, then an index file for each of their days. The last
index file replaces all sources and records why, so writing it commits the merge. Until
then, the other new index files only add duplicates, which queries drop. Nothing that
existed before is deleted here; see `cleaning`.

Blocking; runs in the merge process.
"""

import contextlib
import shutil
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import msgspec

from loki_py.base.runtime.logs import logger_of
from loki_py.compaction.catalog import FileSummary, pack_keys_of
from loki_py.compaction.index_jobs import summarize
from loki_py.compaction.plan import (
    IndexContents,
    MergePlan,
    passes_of,
    plan_of,
    stored_of,
)
from loki_py.compaction.rewrite import Rewriter
from loki_py.compaction.workspace import Superseded, Workspace
from loki_py.deletion.due import Due
from loki_py.errors import CorruptData, LokiError, ObjectNotFound
from loki_py.index.files import MergeRecord, PackEntry
from loki_py.model.object_keys import day_of
from loki_py.model.tombstones import NO_TOMBSTONES, StreamTombstones, Tombstones
from loki_py.storage.inventory import keys_of
from loki_py.storage.removal import Reason, remove_object

log = logger_of("compactor")


@dataclass(frozen=True, slots=True)
class MergeJob:
    """Live index files of a tenant to be merged into new ones.

    Attributes:
        files: in flush order, which is preserved for entries with equal timestamps.
        known: all index files of the tenant when the job was planned.
        upgrades: rewrite the packs in any case, to get them in the current format.
    """

    tenant: str
    files: tuple[FileSummary, ...]
    due: Due
    known: Collection[str] = ()
    upgrades: bool = False

    @property
    def keys(self) -> set[str]:
        return {file.key for file in self.files}

    @property
    def day(self) -> str:
        """The day folder for the merge's last index file, which hides the sources.

        It is the day of the newest entry. Queries list all days from their start on, so
        a query that finds a source file also finds the file that hides it.
        """
        return day_of(max(file.newest_ns for file in self.files))


@dataclass(frozen=True, slots=True)
class PublishedMerge:
    """A merge that was published.

    Attributes:
        files: the new index files.
        rows, duplicates, removed: rows written, deduplicated, and deleted or expired.
        line_bytes: bytes of the lines written.
    """

    files: tuple[FileSummary, ...]
    record: MergeRecord
    packs_written: int
    rows: int
    duplicates: int
    removed: int
    line_bytes: int


def merge_files(space: Workspace, job: MergeJob) -> PublishedMerge | None:
    """Do the merge; return None if there is nothing to change.

    Raises:
        PackDamaged: the merge can be retried without the files that list the pack.
        Superseded, Unavailable, OSError: a later try may work.
    """
    stored, tombstones, plan = _planned(space, job)
    if not plan.rewritten and not plan.rows_gone:
        return None
    space.at_step("planned")
    uploads = _Uploads(space, job)
    rewriter = Rewriter(
        space.store,
        job.tenant,
        space.writer,
        _emptied(space.folder),
        uploads.add,
        stored.streams,
        tombstones,
        space.pack_bytes,
    )
    try:
        passes = passes_of(plan.rewritten, rewriter.days_of)
        written = [entry for each in passes for entry in rewriter.rewrite(each)]
        _check_rows(stored, plan, written, rewriter.duplicates + rewriter.removed)
        space.at_step("packs written")
        entries = [*map(stored.entry_of, plan.unchanged), *written]
        _check_current(space, job, entries)
    except Exception:
        uploads.remove()
        raise
    removed = rewriter.removed + plan.rows_gone
    record = _record_of(
        job, stored, plan, tombstones.tombstones if removed else NO_TOMBSTONES
    )
    return PublishedMerge(
        _publish(space, job, entries, record),
        record,
        len(written),
        rewriter.rows,
        rewriter.duplicates,
        removed,
        sum(int(entry.chunks["bytes"].sum()) for entry in written),
    )


def preview_merge(space: Workspace, job: MergeJob) -> MergeRecord:
    """Return the packs the merge would replace, and every reason that may apply."""
    stored, tombstones, plan = _planned(space, job)
    return _record_of(job, stored, plan, tombstones.tombstones)


def drop_files(space: Workspace, job: MergeJob, limit: str) -> FileSummary:
    """Hide the files because of a size limit, using a merge with no output packs.

    Raises: Superseded, Unavailable.
    """
    _check_current(space, job, ())
    record = MergeRecord(packs=tuple(sorted(pack_keys_of(job.files))), size_limit=limit)
    return _publish(space, job, (), record)[0]


def _planned(
    space: Workspace, job: MergeJob
) -> tuple[IndexContents, StreamTombstones, MergePlan]:
    first, *others = files = job.files
    stored = stored_of([space.read_index(file.key) for file in files])
    due = job.due.within(
        oldest_ns=min(file.oldest_ns for file in files),
        newest_ns=max(file.newest_ns for file in files),
        applied=frozenset.intersection(*(file.deletes_applied for file in files)),
    )
    tombstones = (due.tombstones() if due else NO_TOMBSTONES).over(stored.streams)
    rewrite_all = job.upgrades or bool(others) or not first.is_in_place
    return stored, tombstones, plan_of(stored, tombstones, rewrite_all=rewrite_all)


def _record_of(
    job: MergeJob, stored: IndexContents, plan: MergePlan, tombstones: Tombstones
) -> MergeRecord:
    """Return a record of the replaced packs and the tombstones that affect them."""
    unchanged = {pack.ref.key for pack in plan.unchanged}
    replaced = [pack for pack in stored.packs if pack.ref.key not in unchanged]

    def affects(some: Tombstones) -> bool:
        over = some.over(stored.streams)
        return any(over.touched(pack.runs).any() for pack in replaced)

    ids = [each.id for each in tombstones.requests if affects(Tombstones((each,)))]
    expires = affects(replace(tombstones, requests=()))
    return MergeRecord(
        packs=tuple(pack.ref.key for pack in replaced),
        requests=tuple(each for each in ids if each not in job.due.processed),
        late_requests=tuple(each for each in ids if each in job.due.processed),
        retention=tombstones.retention if expires else None,
        now_ns=tombstones.now_ns if expires else 0,
    )


def _check_rows(
    stored: IndexContents, plan: MergePlan, written: Sequence[PackEntry], dropped: int
) -> None:
    """Raise CorruptData unless each row of the old packs is accounted for."""
    before = sum(pack.rows for pack in stored.packs)
    unread = sum(pack.rows for pack in plan.unchanged) + plan.rows_gone
    new = sum(int(entry.chunks["rows"].sum()) for entry in written)
    if before != unread + new + dropped:
        raise CorruptData(
            f"the index has {before} rows, but {unread} were not read, {new} written "
            f"and {dropped} dropped as duplicates or removed"
        )


def _check_current(
    space: Workspace, job: MergeJob, entries: Sequence[PackEntry]
) -> None:
    """Raise Superseded if another compactor removed the merge's sources or packs."""
    listed = set(keys_of(space.store, job.tenant, "index"))
    new, _ = summarize(space, listed.difference(job.known))
    replaced = {key for file in new for key in file.replaces}
    for file in job.files:
        if file.key in replaced or file.key not in listed:
            raise Superseded(f"another compactor has replaced {file.key}")
    for entry in entries:
        try:
            space.store.size(entry.key)
        except ObjectNotFound as error:
            raise Superseded(f"another compactor has deleted {entry.key}") from error


def _publish(
    space: Workspace, job: MergeJob, entries: Sequence[PackEntry], record: MergeRecord
) -> tuple[FileSummary, ...]:
    days: dict[str, list[PackEntry]] = {}
    for entry in entries:
        days.setdefault(day_of(entry.chunks["through"][0]), []).append(entry)
    last = days.pop(job.day, [])
    oldest_ns = min(file.oldest_ns for file in job.files)
    newest_ns = max(file.newest_ns for file in job.files)
    due = job.due.within(oldest_ns=oldest_ns, newest_ns=newest_ns, applied=())
    applied = [each.id for each in due.requests] if due else []
    flushed_ns = min(file.flushed_ns for file in job.files)
    publish = partial(
        space.publish, job.tenant, deletes_applied=applied, flushed_ns=flushed_ns
    )
    siblings = [publish(day, packs) for day, packs in sorted(days.items())]
    commit = publish(
        job.day,
        last,
        replaces=[file.key for file in job.files],
        merge=msgspec.structs.replace(
            record, siblings=tuple(file.key for file in siblings)
        ),
    )
    return (*siblings, commit)


def _emptied(folder: Path) -> Path:
    """Recreate the scratch folder, removing any files of an interrupted merge."""
    with contextlib.suppress(FileNotFoundError):
        shutil.rmtree(folder)
    folder.mkdir(parents=True)
    return folder


@dataclass(slots=True)
class _Uploads:
    """The packs that a merge has uploaded and not yet published."""

    space: Workspace
    job: MergeJob
    keys: list[str] = field(default_factory=list)

    def add(self, path: Path, timestamp_ns: int) -> str:
        key = self.space.new_key(self.job.tenant, "packs", day_of(timestamp_ns))
        self.keys.append(key)
        self.space.store.put(key, path)
        self.space.at_step("pack written")
        return key

    def remove(self) -> None:
        """Delete the uploaded packs after a failure, since the disk may be full.

        Packs that cannot be deleted are indexed and merged later, as after a crash.
        """
        store, job = self.space.store, self.job
        try:
            listed = set(keys_of(store, job.tenant, "index"))
            # During a long merge, another compactor may have indexed the uploaded
            # packs. Packs that are indexed must stay.
            new, _ = summarize(self.space, listed.difference(job.known))
            for key in sorted(set(self.keys) - pack_keys_of(new)):
                remove_object(store, key, Reason.FAILED_WRITE)
        except (LokiError, OSError) as error:
            log.warning("cannot delete the packs of a failed merge", reason=str(error))
