"""Make one batch of admitted pushes, and give each push its share of the result."""

from bisect import bisect
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

import numpy as np

from loki_py.cluster.protocols import STORED, Discard, PushResult
from loki_py.distributor.pending import PendingPush
from loki_py.distributor.rate_limits import BURST_RAISED
from loki_py.errors import LokiError, Overloaded
from loki_py.model.group_batch import GroupBatch


def by_batch(pushes: Iterable[PendingPush]) -> Iterable[list[PendingPush]]:
    """Divide pushes into those that were decoded into the same batch."""
    sharing = defaultdict(list)
    for pending in pushes:
        sharing[id(pending.unwritten[0].joined)].append(pending)
    return sharing.values()


class Write:
    """The first unwritten parts of some pushes, which share a batch.

    Attributes:
        group: that batch, without the rows of any other push.
    """

    def __init__(self, pushes: Sequence[PendingPush]) -> None:
        first = pushes[0].unwritten[0]
        if not first.tenants:  # see `Prepared.unchecked`
            raise Overloaded(BURST_RAISED)
        joined = first.joined
        self.group = GroupBatch.of_pushes(joined, first.tenants)
        self._stream_edges = joined.stream_edges
        self._positions: Sequence[int] = range(len(joined.batch.streams))
        if len(pushes) < len(first.tenants):
            is_kept = np.zeros(len(joined), np.bool_)
            is_kept[[pending.unwritten[0].position for pending in pushes]] = True
            is_row_kept = is_kept.repeat(np.diff(joined.row_edges))
            self.group, self._positions = self.group.filter(is_row_kept)
        self._undecided = defaultdict(list)
        for pending in pushes:
            self._undecided[pending.push.sender.tenant].append(pending)

    def decide(self, tenants: Collection[str], result: PushResult) -> None:
        """Give the pushes of these tenants their results, unless they have them."""
        results: Mapping[int, PushResult] = {}
        if result.rejected:
            results = _by_push(result.renumbered(self._positions), self._stream_edges)
        for tenant in tenants:
            for pending in self._undecided.pop(tenant, ()):
                pending.note_written(results.get(pending.unwritten[0].position, STORED))


def _by_push(result: PushResult, edges: Sequence[int]) -> Mapping[int, PushResult]:
    """Assign each error and discard to the push that has its stream."""
    rejected: dict[int, dict[int, LokiError]] = defaultdict(dict)
    discards: dict[int, list[Discard]] = defaultdict(list)
    for stream, error in result.rejected.items():
        rejected[bisect(edges, stream) - 1][stream] = error
    for discard in result.discards:
        discards[bisect(edges, discard.stream) - 1].append(discard)
    return {push: PushResult(own, discards[push]) for push, own in rejected.items()}
