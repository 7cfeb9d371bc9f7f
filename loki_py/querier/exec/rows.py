"""Read the rows of a scan task, and apply its filters."""

from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

from loki_py.cluster.peer_fragments import PeerFragment
from loki_py.errors import CorruptData
from loki_py.model.batch import EntryBatch
from loki_py.querier.plan.tasks import ScanTask
from loki_py.scan.fragments import no_rows, projected
from loki_py.scan.spec import Columns, ReadStats


class TaskRows(NamedTuple):
    """A fetched task. Both functions raise DataUnreadable or Unavailable.

    Attributes:
        decode: returns the task's rows.
        filtered: drops the deleted, expired and duplicate rows.
    """

    decode: Callable[[], EntryBatch]
    filtered: Callable[[EntryBatch], EntryBatch]


def fetch_rows(task: ScanTask, columns: Columns, stats: ReadStats) -> TaskRows:
    """Fetch what a task needs.

    Args:
        columns: the columns that the scan needs.

    Raises: DataUnreadable, Unavailable.
    """
    fragment, duplicates = task.fragment, task.duplicates
    unique = None if task.tombstones else _unique_of_peer(task, columns, stats)

    def filtered(batch: EntryBatch) -> EntryBatch:
        if duplicates and unique is None:
            batch = duplicates.unique(batch, fragment.origin, stats)
        if task.tombstones:
            batch = batch.filter(task.tombstones.live(batch))
        if task.has_filters and task.columns != columns:
            batch = projected(batch, columns)
        return (
            replace(batch, streams=task.relabel(batch.streams))
            if task.relabel
            else batch
        )

    if unique is None:
        return TaskRows(fragment.fetch(task.columns, stats), filtered)
    return TaskRows(lambda: unique, filtered)


def _unique_of_peer(
    task: ScanTask, columns: Columns, stats: ReadStats
) -> EntryBatch | None:
    """Drop a peer's duplicates by hash; fetch no lines if all rows are duplicates.

    Returns None unless the task deduplicates a peer's fragment that has digests.
    """
    fragment = task.fragment
    if not (task.duplicates and isinstance(fragment, PeerFragment)):
        return None
    digests = fragment.digests()
    if digests is None:
        return None
    is_own = task.duplicates.assign(digests, fragment.origin, stats)
    if not is_own.any():
        stats.units_repeated += 1
        return no_rows(fragment.streams, columns)
    batch = fragment.read(replace(columns, search=None), stats)
    if len(batch) != len(digests):
        raise CorruptData(
            f"{fragment.origin} sent {len(batch)} rows, and {len(digests)} digests"
        )
    return batch.filter(is_own)
