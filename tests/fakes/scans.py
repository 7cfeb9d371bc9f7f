"""Plan and run one leaf over given fragments, as the querier does."""

from concurrent.futures import Executor, Future

from loki_py.model.tombstones import NO_TOMBSTONES
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.leaf_run import LeafRun, Threads
from loki_py.querier.plan.footers import Footers
from loki_py.querier.plan.pack_fragments import PackFragment
from loki_py.querier.plan.tasks import LeafScan, TenantFragments
from loki_py.scan.evaluators import Shortcuts
from loki_py.scan.spec import ReadStats, Scan

ALL = Scan((), -(1 << 63), (1 << 63) - 1)


class Inline(Executor):
    """Runs each task immediately, on the calling thread."""

    def submit(self, fn, /, *args):
        future = Future()
        try:
            future.set_result(fn(*args))
        except Exception as error:  # noqa: BLE001
            future.set_exception(error)
        return future


def inline_threads(for_waiting):
    """Return threads whose runners are the calling thread."""
    return Threads(for_waiting, Inline(), 2, lambda _: False)


class Batches:
    """An evaluator that collects the batches."""

    by_line = False
    held_bytes = rows_matched = 0
    shortcuts = Shortcuts()

    def __init__(self):
        self.added = []

    def map(self, batch):
        return batch

    def add(self, partial):
        self.added.append(partial)

    def bytes_of(self, _):
        return 0

    def enough(self, _):
        return False


def run_leaf(
    fragments,
    scan,
    evaluator,
    *,
    tombstones=NO_TOMBSTONES,
    threads=None,
    context=None,
    stops_early=False,
    copies=None,
    **how,
):
    """Run a leaf to completion and return its `LeafRun`. Blocking.

    `how` is passed to `LeafScan`.
    """
    packs = [each for each in fragments if isinstance(each, PackFragment)]
    recent = [each for each in fragments if not isinstance(each, PackFragment)]
    leaf = LeafScan(scan, evaluator, evaluator if stops_early else None, **how)
    context = context or QueryContext("t", explain=True)
    run = LeafRun(leaf, context, threads or inline_threads(Inline()))
    found = TenantFragments(recent, packs, tombstones, copies=copies)
    run.scan([plan := run.plan(found)])
    run.own_duplicates = plan.own_duplicates
    return run


def batches_of(fragments, scan=ALL, stats=None, **how):
    """Return the fragments' entries, without duplicates or deleted rows. Blocking."""
    batches = Batches()
    (stats or ReadStats()).add(run_leaf(fragments, scan, batches, **how).stats)
    return batches.added


def opened(pack):
    """Return the row groups of a `PackFragment`. Blocking."""
    return pack.with_rows(Footers().opened(pack).chunks().selection)
