"""The step that joins the small tasks of ingesters, because each has a fixed cost."""

from collections.abc import Hashable, Iterator

from loki_py.cluster.peer_fragments import PeerFragment
from loki_py.querier.plan.step import Step, Tasks, Thread
from loki_py.querier.plan.tasks import AccessPath, LeafScan, ScanTask
from loki_py.scan.fragments import FragmentGroup
from loki_py.scan.spec import ReadStats

LOCAL_ROWS = 50_000
"""Local tasks that read lines are joined up to about this many rows."""

SEARCHED_ROWS = 200_000
"""The row target for joined local tasks with a line search. It is higher than
LOCAL_ROWS because few of the searched lines become rows."""

REMOTE_ROWS = 1_500_000
"""The row target for one call to a peer, limited so that a cancelled query stops
soon."""


class Coalesce(Step[None]):
    """Gives every REMOTE task a `FragmentGroup`, even for a single fragment.

    Those are joined even if the scan may stop early, because the other process reads a
    group with several threads and stops early by itself.
    """

    name = "coalesce"
    thread = Thread.COORDINATOR

    def __init__(self, leaf: LeafScan) -> None:
        # A batch joins only neighbours, if the evaluator allows it, and so keeps order.
        keeps_order = leaf.is_ordered and leaf.evaluator.shortcuts.of_parts
        self._joins_local = not (leaf.stops_early or keeps_order)

    def takes(self, task: ScanTask) -> bool:
        if task.access is not AccessPath.LINES or not self._joins_local:
            return task.access is AccessPath.REMOTE
        return task.fragment.is_local and not (task.has_filters or task.cache_key)

    def apply(self, tasks: Tasks, _: object, _stats: ReadStats) -> list[Tasks]:
        alike: dict[Hashable, list[ScanTask]] = {}
        for task in tasks:
            rows = task.fragment
            key = rows.call_key if isinstance(rows, PeerFragment) else id(rows.streams)
            alike.setdefault(key, []).append(task)
        joined: dict[ScanTask, Tasks] = {}
        for first, *others in (g for each in alike.values() for g in _groups(each)):
            members = FragmentGroup([task.fragment for task in (first, *others)])
            is_group = others or first.access is AccessPath.REMOTE
            joined[first] = [first.of(members) if is_group else first]
        return [joined.get(task, ()) for task in tasks]


def _groups(tasks: Tasks) -> Iterator[list[ScanTask]]:
    """Yield consecutive tasks in groups with about equal numbers of rows."""
    is_remote = tasks[0].access is AccessPath.REMOTE
    rows_max = SEARCHED_ROWS if tasks[0].columns.search else LOCAL_ROWS
    total = sum(task.fragment.rows_max for task in tasks)
    most = total / max(-(-total // (REMOTE_ROWS if is_remote else rows_max)), 1)
    group: list[ScanTask] = []
    rows = 0
    for task in tasks:
        # A peer can read the packs of a flush only if one call has all its fragments.
        continues = is_remote and group and task.origin == group[-1].origin
        if group and not continues and rows + task.fragment.rows_max / 2 > most:
            yield group
            group, rows = [], 0
        group.append(task)
        rows += task.fragment.rows_max
    yield group
