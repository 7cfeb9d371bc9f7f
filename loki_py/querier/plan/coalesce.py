"""The planning step that joins small tasks, because each has a fixed cost."""

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace

from loki_py.cluster.peer_fragments import PeerFragment
from loki_py.querier.plan.tasks import AccessPath, ScanTask
from loki_py.scan.fragments import FragmentGroup

LOCAL_ROWS = 50_000
"""Local tasks that read lines are joined up to about this many rows."""

SEARCHED_ROWS = 200_000
"""The row target for joined local tasks with a line search. It is higher than
LOCAL_ROWS because few of the searched lines become rows."""

REMOTE_ROWS = 1_500_000
"""The row target for one call to a peer, limited so that a cancelled query stops
soon."""


def coalesced(tasks: Sequence[ScanTask], *, stops_early: bool) -> list[ScanTask]:
    """Return the same work in fewer tasks.

    Every returned REMOTE task has a `FragmentGroup`, even for a single fragment. REMOTE
    tasks are joined even if the scan may stop early, because the other process reads a
    group with several threads and stops early by itself.
    """
    found: list[ScanTask] = []
    alike: dict[Hashable, list[ScanTask]] = {}
    for task in tasks:
        fragment = task.fragment
        is_plain = fragment.is_local and not (task.has_filters or task.cache_key)
        if task.access is AccessPath.REMOTE:
            assert isinstance(fragment, PeerFragment)
            alike.setdefault(fragment.call_key, []).append(task)
        elif task.access is AccessPath.LINES and is_plain and not stops_early:
            alike.setdefault(id(fragment.streams), []).append(task)
        else:
            found.append(task)
    for first, *others in alike.values():
        is_remote = first.access is AccessPath.REMOTE
        rows_max = SEARCHED_ROWS if first.columns.search else LOCAL_ROWS
        for group in _groups([first, *others], REMOTE_ROWS if is_remote else rows_max):
            members = FragmentGroup([task.fragment for task in group])
            is_group = is_remote or len(group) > 1
            found.append(replace(group[0], fragment=members) if is_group else group[0])
    return found


def _groups(tasks: Sequence[ScanTask], rows_max: int) -> Iterator[list[ScanTask]]:
    """Yield consecutive tasks in groups with about equal numbers of rows."""
    total = sum(task.fragment.rows_max for task in tasks)
    most = total / max(-(-total // rows_max), 1)
    group: list[ScanTask] = []
    rows = 0
    for task in tasks:
        if group and rows + task.fragment.rows_max / 2 > most:
            yield group
            group, rows = [], 0
        group.append(task)
        rows += task.fragment.rows_max
    yield group
