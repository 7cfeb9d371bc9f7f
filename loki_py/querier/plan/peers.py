"""The steps that get partial results, or else rows, from other ingesters."""

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import cast

from loki_py.cluster.peer_fragments import PeerFragment
from loki_py.errors import CorruptData
from loki_py.model.batch import EntryBatch
from loki_py.querier.plan.step import Step, Tasks, Thread
from loki_py.querier.plan.tasks import AccessPath, LeafScan, ScanTask
from loki_py.scan.fragments import BatchFragment, Fragment, FragmentGroup
from loki_py.scan.spec import Columns, ReadStats

CALL_ROWS = 1_500_000
"""The row target for one call, limited so that a cancelled query stops soon."""


class JoinCalls(Step[None]):
    """Joins the fragments that one peer evaluates into `FragmentGroup`s.

    It does so even if the scan may stop early, because the peer reads a group with
    several threads, and stops early by itself.
    """

    name = "calls"
    thread = Thread.COORDINATOR

    def takes(self, task: ScanTask) -> bool:
        return task.access is AccessPath.REMOTE

    def apply(self, tasks: Tasks, _: object, _stats: ReadStats) -> list[Tasks]:
        groups: dict[ScanTask, list[Fragment]] = {}
        last: dict[Hashable, tuple[ScanTask, int, str]] = {}
        for task in tasks:
            key = cast("PeerFragment", task.fragment).call_key
            first, rows, origin = last.get(key, (task, 0, ""))
            # A peer can read the packs of a flush only if one call has all its rows.
            if rows >= CALL_ROWS and task.origin != origin:
                first, rows = task, 0
            groups.setdefault(first, []).append(task.fragment)
            last[key] = first, rows + task.fragment.rows_max, task.origin
        return [[t.of(FragmentGroup(groups[t]))] if t in groups else [] for t in tasks]


@dataclass(frozen=True, slots=True)
class ReceivedRows(BatchFragment):
    """Rows that a peer has sent, and that its statistics have counted."""

    def read(self, _columns: Columns, _stats: ReadStats) -> EntryBatch:
        return self.batch


class Peers(Step[None]):
    name = "peers"
    thread = Thread.CALLER

    def __init__(self, leaf: LeafScan) -> None:
        self._leaf = leaf

    def takes(self, task: ScanTask) -> bool:
        is_remote = task.access is AccessPath.REMOTE
        return is_remote or isinstance(task.fragment, PeerFragment)

    def apply(self, tasks: Tasks, _: object, stats: ReadStats) -> Iterator[Tasks]:
        for task in tasks:
            if isinstance(task.fragment, FragmentGroup):
                assert self._leaf.spec is not None
                members = cast("Sequence[PeerFragment]", task.fragment.members)
                partials = members[0].evaluate(members, self._leaf.spec, stats)
                yield [task.done(AccessPath.REMOTE, *partials)]
            else:
                yield self._received(task, cast("PeerFragment", task.fragment), stats)

    def _received(self, task: ScanTask, rows: PeerFragment, stats: ReadStats) -> Tasks:
        """Drop duplicates by their hashes first, so that their lines are not sent."""
        digests = rows.digests() if task.duplicates and not task.tombstones else None
        if digests is None or task.duplicates is None:
            return [task.of(ReceivedRows(rows.read(task.columns, stats), rows.origin))]
        is_own = task.duplicates.assign(digests, task.origin, stats)
        if not is_own.any():
            stats.units_repeated += 1
            return []
        columns = self._leaf.scan.columns
        batch = rows.read(replace(columns, search=None), stats)
        if len(batch) != len(digests):
            raise CorruptData(
                f"{rows.origin} sent {len(batch)} rows, and {len(digests)} digests"
            )
        received = ReceivedRows(batch.filter(is_own), rows.origin)
        return [replace(task, fragment=received, columns=columns, duplicates=None)]
