"""Merge the packs of some index files into new packs, by day or window.

The new packs are written first, then an index file for each day or window. The last
index file replaces all sources and records why, so writing it commits the merge. Until
then, the other new index files only add duplicates, which queries drop. Nothing that
existed before is deleted here; see `cleaning`.

Blocking; runs in the merge process.
"""

import shutil
from bisect import bisect
from collections.abc import Collection, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import msgspec

from loki_py.base.runtime.clock import new_ulid
from loki_py.base.runtime.lanes import is_small
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.turns import taking
from loki_py.compaction.catalog import FileSummary, pack_keys_of
from loki_py.compaction.index_jobs import summarize
from loki_py.compaction.plan import (
    IndexContents,
    MergePlan,
    files_of,
    passes_of,
    plan_of,
    stored_of,
)
from loki_py.compaction.rewrite import Rewriter
from loki_py.compaction.schedule import Group
from loki_py.compaction.workspace import Overtaken, Superseded, Workspace
from loki_py.deletion.due import Due
from loki_py.errors import CorruptData, LokiError
from loki_py.index.files import MergeRecord, PackEntry
from loki_py.model.object_keys import day_of
from loki_py.model.tombstones import NO_TOMBSTONES, StreamTombstones, Tombstones
from loki_py.storage.confirmed import has_object
from loki_py.storage.removal import Reason, remove_object

log = logger_of("compactor")


@dataclass(frozen=True, slots=True)
class MergeJob:
    """Live index files of a tenant to be merged into new ones.

    Attributes:
        known: all index files of the tenant when the job was planned.
        began_ns: a merge that drops entries is dated no earlier, even if the clock is
            set back. Its delay counts from that date.
    """

    tenant: str
    group: Group
    due: Due
    known: Collection[str] = ()
    began_ns: int = 0

    @property
    def files(self) -> tuple[FileSummary, ...]:
        return self.group.files

    @property
    def line_bytes(self) -> int:
        return sum(file.line_bytes for file in self.files)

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
    with taking(space.turn) if is_small(job.line_bytes) else nullcontext():
        return _merged(space, job)


def _merged(space: Workspace, job: MergeJob) -> PublishedMerge | None:
    stored, tombstones, plan = _planned(space, job)
    if not (plan.rewritten or plan.rows_gone or _regroups(job)):
        return None
    space.at_step("planned")
    uploads = _Uploads(space, job)
    folder = space.folder / new_ulid(space.clock.now_ns())
    folder.mkdir(parents=True)
    rewriter = Rewriter(
        space.store,
        job.tenant,
        space.writer,
        folder,
        uploads.add,
        stored.streams[:] if plan.rewritten else (),
        tombstones,
        job.group.pack_bytes,
    )
    try:
        passes = passes_of(plan.rewritten, job.group.cuts_ns, rewriter.days_of)
        written = [entry for each in passes for entry in rewriter.rewrite(each)]
        _check_rows(stored, plan, written, rewriter.duplicates + rewriter.removed)
        space.at_step("packs written")
        entries = [*map(stored.entry_of, plan.unchanged), *written]
        _check_current(space, job, entries)
    except Exception:
        uploads.remove()
        raise
    finally:
        shutil.rmtree(folder, ignore_errors=True)  # the next round tries again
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


def _regroups(job: MergeJob) -> bool:
    """Return whether the job joins or splits index files, even if all packs stay."""
    [file, *others], cuts_ns = job.files, job.group.cuts_ns
    return bool(others) or bisect(cuts_ns, file.oldest_ns) < bisect(
        cuts_ns, file.newest_ns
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
    files, group = job.files, job.group
    stored = stored_of([space.read_index(file.key) for file in files])
    due = job.due.within(
        oldest_ns=min(file.oldest_ns for file in files),
        newest_ns=max(file.newest_ns for file in files),
        applied=frozenset.intersection(*(file.deletes_applied for file in files)),
    )
    dues = [due, *(file.due_of(job.due) for file in files)]
    bound = {
        each: (each.tombstones() if each else NO_TOMBSTONES).over(stored.streams)
        for each in set(dues)
    }
    of_files = [bound[each] for each in dues[1:]]
    plan = plan_of(stored, of_files, settled=group.settled, cuts_ns=group.cuts_ns)
    return stored, bound[due], plan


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
    listed, new, _ = summarize(space, job.tenant, job.known)
    replaced = {key for file in new for key in file.replaces}
    for file in job.files:
        if file.key in replaced or file.key not in listed:
            raise Overtaken(f"another compactor has replaced {file.key}")
    for entry in entries:
        if not has_object(space.store, entry.key):
            raise Superseded(
                f"another compactor has deleted {entry.key}, or the store has lost it"
            )


def _publish(
    space: Workspace, job: MergeJob, entries: Sequence[PackEntry], record: MergeRecord
) -> tuple[FileSummary, ...]:
    days = [
        (day_of(packs[0].newest_ns), packs)
        for packs in files_of(entries, job.group.cuts_ns)
    ]
    last = days.pop()[1] if days and days[-1][0] == job.day else []
    oldest_ns = min(file.oldest_ns for file in job.files)
    newest_ns = max(file.newest_ns for file in job.files)
    due = job.due.within(oldest_ns=oldest_ns, newest_ns=newest_ns, applied=())
    applied = [each.id for each in due.requests] if due else []
    flushed_ns = max(min(file.flushed_ns for file in job.files), 1)  # 0 is left out
    publish = partial(
        space.publish, job.tenant, deletes_applied=applied, flushed_ns=flushed_ns
    )
    siblings = [publish(day, packs) for day, packs in days]
    if job.group.has_tail:
        publish = partial(publish, flushed_ns=job.files[-1].flushed_ns)
    commit = publish(
        job.day,
        last,
        replaces=[file.key for file in job.files],
        merge=msgspec.structs.replace(
            record, siblings=tuple(file.key for file in siblings)
        ),
        earliest_ns=job.began_ns if record.drops_entries else 0,
    )
    return (*siblings, commit)


@dataclass(slots=True)
class _Uploads:
    """The packs that a merge has uploaded and not yet published."""

    space: Workspace
    job: MergeJob
    keys: list[str] = field(default_factory=list)

    def add(self, path: Path, timestamp_ns: int) -> str:
        key = self.space.new_key(self.job.tenant, "packs", day_of(timestamp_ns))
        self.keys.append(key)
        store = self.space.store
        if self.job.group.will_keep(path.stat().st_size):
            store = self.space.lasting_store or store
        store.put(key, path)
        self.space.at_step("pack written")
        return key

    def remove(self) -> None:
        """Delete the uploaded packs after a failure, since the disk may be full.

        Packs that cannot be deleted are indexed and merged later, as after a crash.
        """
        store, job = self.space.store, self.job
        try:
            # During a long merge, another compactor may have indexed the uploaded
            # packs. Packs that are indexed must stay.
            new = summarize(self.space, job.tenant, job.known).files
            for key in sorted(set(self.keys) - pack_keys_of(new)):
                remove_object(store, key, Reason.FAILED_WRITE)
        except (LokiError, OSError) as error:
            log.warning("cannot delete the packs of a failed merge", reason=str(error))
