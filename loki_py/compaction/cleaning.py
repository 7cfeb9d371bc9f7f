"""Finish or undo a tenant's merges; only this step of a round deletes indexed data.

The last index file that a merge writes hides the merge's sources and records the
reasons. The merge stays *open* for a delay, and then ends in one of two ways:

- Finished, if the new packs pass verification and every reason still applies: the
  sources are deleted, index files first.
- Undone, as soon as a reason no longer applies or a new pack is lost: the sources stay.
  Later merges that have kept or read the lost pack are undone first.

Either way, that last index file is then swapped for a copy that hides nothing. So
sources that remain, or are later restored from a backup, become live again. If the
backup also has the original last index file, the merge is open again and its reasons
are checked again.

Blocking; used by one thread at a time for each tenant.
"""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass

from loki_py.base.runtime.logs import logger_of
from loki_py.compaction.catalog import Catalog, FileSummary, end_ns_of, pack_keys_of
from loki_py.compaction.index_jobs import copy_index, is_still_expired
from loki_py.compaction.process import JobRunner
from loki_py.compaction.reports import Report
from loki_py.compaction.size_limits import Cutoff
from loki_py.compaction.workspace import AtStep
from loki_py.deletion.due import Due
from loki_py.deletion.horizons import Horizon, record_horizon
from loki_py.errors import CorruptData, ObjectNotFound, Unavailable
from loki_py.index.files import MergeRecord
from loki_py.model.tombstones import Tombstones
from loki_py.storage.abc import ObjectStore
from loki_py.storage.inventory import check_pack, problem_of
from loki_py.storage.removal import Reason, remove_object

log = logger_of("compactor")


def reason_of(record: MergeRecord) -> Reason:
    """Return why a merge's sources are deleted; the most severe reason wins."""
    if record.size_limit:
        return Reason.SIZE_LIMIT
    if record.requests or record.late_requests:
        return Reason.DELETE_REQUEST
    return Reason.EXPIRED if record.retention else Reason.REPLACED


@dataclass(frozen=True, slots=True)
class Cleaner:
    """Ends the open merges of one tenant by the rules that are in force now.

    Attributes:
        suspect: packs that recently failed to be read.
        forget: records that packs are gone on purpose; see `Audit.forget`.
    """

    store: ObjectStore
    jobs: JobRunner
    catalog: Catalog
    due: Due
    cutoff: Cutoff
    report: Report
    suspect: Collection[str] = ()
    at_step: AtStep = lambda _: None
    forget: Callable[[Collection[str]], None] = lambda _: None

    def clean(self, ripe: Collection[str], *, checks_all: bool) -> Iterator[None]:
        """Undo merges that are no longer justified; finish merges whose delay is over.

        Yields before it turns to a merge; the caller may stop there.

        Args:
            ripe: the merges whose delay is over, as keys of their last index files.
            checks_all: whether to also verify the new packs of merges not in `ripe`.

        Raises: Unavailable; the next round resumes the work.
        """
        catalog = self.catalog
        # First, because a merge that is undone for another reason keeps its packs.
        merges = catalog.open_merges()
        if any(self._bad_packs(each, checks_all=checks_all) for each in merges):
            yield
            self._bring_back_sources()
        for merge in reversed(catalog.open_merges()):
            if self.objects_to_delete(merge) and (objection := self.undo_reason(merge)):
                yield
                self._undo(merge, objection)
        waiting = catalog.open_merges()
        # Verifying a merge needs its new packs, even if they have been merged again. So
        # a merge must end before the later merge that replaced its packs.
        while first := _next_of(waiting, catalog):
            waiting.remove(first)
            yield
            self._end(first, is_ripe=first.key in ripe, is_checked=checks_all)

    def objects_to_delete(self, merge: FileSummary) -> list[str]:
        """Return the objects that finishing the merge deletes, in deletion order."""
        catalog = self.catalog
        sources = catalog.sources_of(merge)
        packs = set(merge.merge.packs if merge.merge else ())
        others = (file for key, file in catalog.files.items() if key not in sources)
        return [*sources, *sorted(packs & catalog.packs - pack_keys_of(others))]

    def erased(self) -> frozenset[str]:
        """Return the request ids in `Due.erasing` whose hidden objects are all gone."""
        waiting = (
            merge.merge.requests
            for merge in self.catalog.open_merges()
            if merge.merge and merge.merge.requests and self.objects_to_delete(merge)
        )
        return self.due.erasing.difference(*waiting)

    def undo_reason(self, merge: FileSummary) -> str:
        """Return why the merge must be undone, or "" if it is still justified."""
        record, due = merge.merge, self.due
        if record is None:
            return "an earlier release merged it without recording a reason"
        if lost := set(record.siblings) - self.catalog.files.keys():
            return f"its index file {min(lost)} is lost"
        active = {each.id for each in due.requests} | due.processed
        lapsed = set(record.requests) - active - due.erasing
        if lapsed := lapsed | set(record.late_requests) - active:
            return f"delete request {min(lapsed)} is no longer in force"
        if record.size_limit and merge.day >= self.cutoff.first_day:
            return f"the day fits {record.size_limit} again"
        if record.retention and not self._is_still_expired(merge, record):
            return "the retention period is longer now"
        return ""

    def _is_still_expired(self, merge: FileSummary, record: MergeRecord) -> bool:
        assert record.retention is not None
        due = self.due
        if record.retention == due.retention and record.now_ns <= due.now_ns:
            return True
        then = Tombstones((), record.retention, record.now_ns)
        now = Tombstones((), due.retention, due.now_ns)
        is_known = merge.replaces <= self.catalog.files.keys()
        return is_known and self.jobs.run(is_still_expired, merge.replaces, then, now)

    def _end(self, merge: FileSummary, *, is_ripe: bool, is_checked: bool) -> None:
        """Finish the merge if its delay is over; undo it if a new pack is bad."""
        catalog, remains = self.catalog, self.objects_to_delete(merge)
        if remains:
            assert merge.merge is not None
            if not is_ripe or _is_blocked(merge, catalog):
                return
            if not is_checked and self._bad_packs(merge, checks_all=True):
                self._bring_back_sources()
                return
            self._record_horizon(merge, merge.merge)
            for key in remains:
                self._remove(key, reason_of(merge.merge))
        if merge.key not in catalog.replaced():
            self._close(merge)

    def _record_horizon(self, merge: FileSummary, record: MergeRecord) -> None:
        """Keep ingesters from taking the dropped entries for lost ones."""
        if record.size_limit:
            horizon = Horizon(merge.written_ns, end_ns_of(merge.day))
        elif record.retention:
            horizon = Horizon(merge.written_ns, record.now_ns, record.retention)
        else:
            return
        tenant = self.report.tenant
        try:
            record_horizon(self.store, tenant, horizon)
        except Unavailable as error:  # a full disk must not stop what frees it
            log.warning("horizon not recorded", tenant=tenant, reason=str(error))

    def _bad_packs(self, merge: FileSummary, *, checks_all: bool) -> dict[str, str]:
        """Return an error message for each new pack that fails verification, by key."""
        problems, catalog = {}, self.catalog
        # Deleting the sources does not affect the packs that the merge has kept.
        for ref in catalog.written_by(merge) if self.objects_to_delete(merge) else ():
            try:
                if (
                    checks_all
                    or ref.key in self.suspect
                    or ref.key not in catalog.packs
                ):
                    check_pack(self.store, ref)
            except (CorruptData, ObjectNotFound) as error:
                problems[ref.key] = problem_of(ref.key, error)
        return problems

    def _bring_back_sources(self) -> None:
        """Undo the merges that wrote bad packs, and those that have used these packs.

        A bad pack leaves the index only if its sources have all its entries; otherwise
        queries must report the loss. The merge that wrote it is undone last, so that
        queries report it until then, and a crash leaves the work to the next round.
        """
        catalog, merges = self.catalog, []
        waiting = catalog.open_merges()
        while first := _next_of(waiting, catalog):
            waiting.remove(first)
            merges.append((first, self._bad_packs(first, checks_all=True)))
        problems = {key: why for _, bad in merges for key, why in bad.items()}
        dropped = catalog.replaceable(problems)
        self.forget(dropped)
        for merge, bad in reversed(merges):
            used = pack_keys_of(catalog.outputs_of(merge))
            used.update(merge.merge.packs if merge.merge else ())
            if causes := {*bad, *(used & dropped)}:
                self._drop_from_copies(dropped)
                self._undo(merge, problems[min(causes)], without=dropped)
        self._drop_from_copies(dropped)
        for key in sorted(dropped - catalog.packs):
            remove_object(self.store, key, Reason.REPLACED)  # so that it is no loss

    def _drop_from_copies(self, packs: Collection[str]) -> None:
        """Remove packs from the live files that undone merges have left."""
        catalog = self.catalog
        outputs = {f.key for m in catalog.open_merges() for f in catalog.outputs_of(m)}
        for file in catalog.live():
            if file.key not in outputs and not pack_keys_of([file]).isdisjoint(packs):
                self._close(file, packs)

    def _undo(
        self, merge: FileSummary, why: str, *, without: Collection[str] = ()
    ) -> None:
        """Make the merge's sources live again, and remove packs from its files."""
        for file in self.catalog.outputs_of(merge):
            if file is merge or not pack_keys_of([file]).isdisjoint(without):
                self._close(file, without)
        self.report.undone(merge.day, why)

    def _close(self, file: FileSummary, without: Collection[str] = ()) -> None:
        """Swap an index file for a copy that hides no other index files."""
        catalog = self.catalog
        others = (each for each in catalog.live() if each is not file)
        needed = pack_keys_of([file]).difference(without, pack_keys_of(others))
        if needed and file.key not in catalog.replaced():
            catalog.add([self.jobs.run(copy_index, file.key, set(without))])
        self._remove(file.key, Reason.REPLACED)

    def _remove(self, key: str, reason: Reason) -> None:
        # Only now, so that a full disk is freed first. Until now, this file shows why
        # those packs are gone.
        if file := self.catalog.files.get(key):
            self.forget(self.catalog.deleted_for(file))
        size_bytes = remove_object(self.store, key, reason)
        self.catalog.remove(key)
        self.report.deleted(key, reason, size_bytes)
        self.at_step(f"{key.split('/')[1]} deleted")


def _follows(merge: FileSummary, other: FileSummary, catalog: Catalog) -> bool:
    """Return whether `merge` replaced an output of `other`."""
    return any(file.key in merge.replaces for file in catalog.outputs_of(other))


def _is_blocked(merge: FileSummary, catalog: Catalog) -> bool:
    """Return whether an earlier, unfinished merge still needs this merge's sources."""
    earlier = (each for each in catalog.open_merges() if _follows(merge, each, catalog))
    return any(map(catalog.sources_of, earlier))


def _next_of(waiting: list[FileSummary], catalog: Catalog) -> FileSummary | None:
    """Return the next merge to end: its sources came from no other waiting merge."""
    waiting[:] = [merge for merge in waiting if merge.key in catalog.files]
    for merge in waiting:
        if not any(_follows(merge, other, catalog) for other in waiting):
            return merge
    return None
