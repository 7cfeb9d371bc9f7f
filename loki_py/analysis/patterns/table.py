"""The patterns of all streams and their counts, in limited memory.

Counts are taken out from time to time to be stored. The patterns stay in the table, so
that later lines can match them.

Pure: the caller supplies the clock.
"""

from collections import OrderedDict
from collections.abc import Sequence

from loki_py.analysis.patterns.drain import Drain, LineCluster
from loki_py.analysis.patterns.tokens import tokens_of
from loki_py.base.time_units import HOUR_NS, MINUTE_NS
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Conditions, selects
from loki_py.model.pattern_rows import SPAN_NS, PatternRows, RowsBuilder

RETAINED_NS = 3 * HOUR_NS
"""How long a pattern is remembered after its last line."""

IDLE_NS = 30 * MINUTE_NS
"""How long the patterns of a stream and level are remembered after its last line, if
their counts are stored. Most such streams belong to pods that are gone."""

CLUSTERS_MAX = 100_000
"""Maximum clusters; beyond it, those of the least active streams are evicted."""

SAMPLES_MAX = 1_000_000
"""Maximum counts (one per cluster and time interval) in the table; beyond it, lines
that would need a new count are not counted."""

CLUSTER_BYTES = 1_700
SAMPLE_BYTES = 100
"""About how much memory a cluster takes with its part of the tree, and a count."""


class PatternTable:
    """Holds one `Drain` tree for each tenant, stream and level.

    Not thread-safe.

    Attributes:
        samples_count: approximate number of counts.
        uncounted: lines that were not counted because of `SAMPLES_MAX`.
    """

    def __init__(self) -> None:
        self._trees: OrderedDict[tuple[str, LabelSet, str], Drain] = OrderedDict()
        self._clusters = 0
        self.samples_count = 0
        self.uncounted = 0

    def __len__(self) -> int:
        return self._clusters

    @property
    def size_bytes(self) -> int:
        return self._clusters * CLUSTER_BYTES + self.samples_count * SAMPLE_BYTES

    @property
    def size_bytes_max(self) -> int:
        return CLUSTERS_MAX * CLUSTER_BYTES + SAMPLES_MAX * SAMPLE_BYTES

    def add(
        self,
        key: tuple[str, LabelSet, str],
        lines: Sequence[str],
        timestamps_ns: Sequence[int],
        *,
        weight: float,
        now_ns: int,
    ) -> None:
        """Count lines.

        Args:
            key: tenant, stream and level.
            weight: how many pushed lines each given line represents.
            now_ns: the monotonic clock.
        """
        tree = self._trees.setdefault(key, Drain())
        self._trees.move_to_end(key)
        before = len(tree)
        for line, time_ns in zip(lines, timestamps_ns, strict=True):
            tokens = tokens_of(line)
            if tokens is None:
                continue
            cluster = tree.add(tokens)
            cluster.seen_ns = now_ns
            self._count(cluster, time_ns // SPAN_NS, weight)
        self._clusters += len(tree) - before
        while self._clusters > CLUSTERS_MAX and len(self._trees) > 1:
            self._uncount(self._trees.popitem(last=False)[1])

    def _count(self, cluster: LineCluster, span: int, weight: float) -> None:
        samples = cluster.samples
        if span in samples:
            samples[span] += weight
        elif self.samples_count < SAMPLES_MAX:
            samples[span] = weight
            self.samples_count += 1
        else:
            self.uncounted += 1

    def forget(self, *, now_ns: int) -> None:
        """Remove old patterns with their counts, and the patterns of idle streams."""
        self.samples_count = 0
        for key, tree in list(self._trees.items()):
            is_idle = all(cluster.seen_ns < now_ns - IDLE_NS for cluster in tree)
            for cluster in tree:
                is_old = cluster.seen_ns < now_ns - RETAINED_NS
                if is_old or (is_idle and not cluster.samples):
                    tree.remove(cluster)
                    self._clusters -= 1
                else:
                    self.samples_count += len(cluster.samples)
            if not len(tree):
                del self._trees[key]

    def rows(
        self, tenant: str, matchers: Conditions, *, start_ns: int, end_ns: int
    ) -> PatternRows:
        """Return the counts of matching streams in [start, end)."""
        built = RowsBuilder()
        for (owner, labels, level), tree in self._trees.items():
            if owner != tenant or not selects(matchers, labels):
                continue
            for cluster in tree:
                chosen = {
                    span: lines
                    for span, lines in cluster.samples.items()
                    if start_ns <= span * SPAN_NS < end_ns
                }
                if chosen:
                    built.add(labels, level, cluster.pattern, chosen)
        return built.rows()

    def counted(self, only: str | None = None) -> dict[str, PatternRows]:
        """Return all counts by tenant, or those of one tenant."""
        built: dict[str, RowsBuilder] = {}
        for (tenant, labels, level), tree in self._trees.items():
            for cluster in tree if only in {None, tenant} else ():
                if cluster.samples:
                    rows = built.setdefault(tenant, RowsBuilder())
                    rows.add(labels, level, cluster.pattern, cluster.samples)
        return {tenant: rows.rows() for tenant, rows in built.items()}

    def take(self) -> dict[str, PatternRows]:
        """Return all counts by tenant, and reset them."""
        counted = self.counted()
        for tree in self._trees.values():
            for cluster in tree:
                cluster.samples = {}
        self.samples_count = 0
        return counted

    def take_tenant(self, tenant: str) -> dict[str, PatternRows]:
        """Return the counts of one tenant, and forget its patterns too."""
        counted = self.counted(tenant)
        for key in [key for key in self._trees if key[0] == tenant]:
            self._uncount(self._trees.pop(key))
        return counted

    def _uncount(self, tree: Drain) -> None:
        self._clusters -= len(tree)
        self.samples_count -= sum(len(cluster.samples) for cluster in tree)
