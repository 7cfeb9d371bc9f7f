"""Refresh the result of a repeated range query: evaluate only what may have changed.

The sources say from which timestamp on their entries have changed (`scan.versions`).
Before that, the earlier points of a metric query and the earlier lines of a log query
are still exact. The rest is an ordinary query over a shorter range
(docs/decisions/0030-a-refresh-evaluates-what-has-changed.md).

Pure.
"""

from abc import ABC, abstractmethod
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import Any

import numpy as np
import pyarrow as pa

from loki_py.base.runtime.lru import Lru
from loki_py.base.time_units import HOUR_NS, NS_PER_S
from loki_py.logql import ast
from loki_py.logql.exec.grid import range_grid
from loki_py.logql.exec.log_leaf import LogPartial
from loki_py.logql.exec.range_plan import all_ranges_of
from loki_py.logql.plan import LogPlan, MetricPlan, Plan
from loki_py.logql.query_spec import QuerySpec
from loki_py.model.batch import EntryBatch
from loki_py.model.results import Indices, Matrix, Result
from loki_py.scan.spec import Scan
from loki_py.scan.versions import Since, Version

AGE_NS_MAX = HOUR_NS
"""After this long a result is computed in full, so that damaged data is noticed."""

LATE_NS_MIN = NS_PER_S // 2
"""New entries are expected to be at least this much older than the last refresh."""

VALUE_BYTES_MAX = 8 << 20
"""The size of the largest result that is remembered."""

ENTRY_BYTES, SERIES_BYTES = 4_096, 200
"""About how much memory a remembered result takes besides its values, and a series."""


@dataclass(frozen=True, slots=True)
class Earlier[Value]:
    """The last result of a query.

    Attributes:
        start_ns, end_ns: the range in which `value` is complete.
        versions: what each leaf has read.
        reached_ns: when it was last refreshed, or `end_ns` if that is earlier.
        whole_at_ns: when it was last computed in full.
        lates_ns: how far before their `reached_ns` the last two refreshes had to begin.
    """

    value: Value
    start_ns: int
    end_ns: int
    versions: Sequence[Version]
    reached_ns: int
    whole_at_ns: int
    lates_ns: tuple[int, ...]


class Refresh[Value](ABC):
    """One run of a query whose result is remembered.

    Plan `spec`, select the leaves' scans as `scan_of` changes them, and repeat both
    until `accepts`. Then scan the leaves and call `finish`.

    Attributes:
        spec: the part of the query that must be evaluated.
    """

    def __init__(
        self,
        whole: QuerySpec,
        results: Lru[Earlier[Any]],
        key: Hashable,
        *,
        series_max: int,
        now_ns: int,
    ) -> None:
        self.spec = self._whole = whole
        self._results, self._key = results, key
        self._series_max, self._now_ns = series_max, now_ns
        self._versions: Sequence[Version] = ()
        self._late_ns = 0
        self._has_guessed_wrong = False
        earlier = results.get(key)
        if earlier and not 0 <= now_ns - earlier.whole_at_ns <= AGE_NS_MAX:
            earlier = None
        self._earlier: Earlier[Value] | None = earlier
        if earlier:
            # A guess saves a round of calls; if it is wrong, we select again.
            late_ns = min(earlier.lates_ns)
            self._narrow(earlier.reached_ns - late_ns - late_ns // 2 - LATE_NS_MIN)

    @property
    def is_narrowed(self) -> bool:
        return self.spec is not self._whole

    def scan_of(self, leaf: int, scan: Scan) -> Scan:
        """Return a leaf's scan, which also asks what has changed in the whole range."""
        earlier = self._earlier
        positions = earlier.versions[leaf].changes.positions if earlier else ()
        start_ns = (
            scan.start_ns - self._first_ns(self.spec) + self._first_ns(self._whole)
        )
        return replace(scan, since=Since(positions, start_ns))

    def accepts(self, plan: Plan, versions: Sequence[Version | None]) -> bool:
        """Return whether `spec` covers all changes; otherwise extend it.

        The third call returns True at the latest.
        """
        self._versions = [each for each in versions if each is not None]
        was_narrowed, earlier = self.is_narrowed, self._earlier
        if len(self._versions) < len(versions):
            self._versions = ()
            self.give_up()
            return not was_narrowed
        if earlier is None:
            return True
        leaves = zip(self._versions, earlier.versions, _offsets_ns(plan), strict=True)
        changed_ns = min(new.changed_from_ns(old) + by_ns for new, old, by_ns in leaves)
        self._late_ns = max(earlier.reached_ns - changed_ns, 0)
        if not was_narrowed or self._start_of(changed_ns) >= self.spec.start_ns:
            return True
        self._narrow(changed_ns)
        if self._has_guessed_wrong:
            self.spec = self._whole
        self._has_guessed_wrong = True
        return False

    def give_up(self) -> None:
        """Forget the earlier result, and evaluate the whole query."""
        self._results.drop(self._key)
        self.spec, self._earlier = self._whole, None

    @abstractmethod
    def finish(self, plan: Plan) -> Result | None:
        """Return the result of the whole query; None if we have to `give_up`. Blocking.

        Raises: QueryInvalid, LimitExceeded.
        """

    @abstractmethod
    def _first_ns(self, spec: QuerySpec) -> int:
        """Return the time of the first point or line that a query may return."""

    @abstractmethod
    def _start_of(self, changed_ns: int) -> int:
        """Return the latest start of `spec` that covers all changes from this time."""

    def _narrow(self, changed_ns: int) -> None:
        start_ns, whole = self._start_of(changed_ns), self._whole
        is_later = start_ns > whole.start_ns
        self.spec = replace(whole, start_ns=start_ns) if is_later else whole

    def _may_remember(self, size_bytes: int) -> bool:
        return bool(self._versions) and size_bytes <= VALUE_BYTES_MAX

    def _remember(
        self, value: Value, size_bytes: int, start_ns: int, end_ns: int
    ) -> None:
        earlier, now_ns = self._earlier, self._now_ns
        new = Earlier(
            value,
            start_ns,
            end_ns,
            self._versions,
            reached_ns=min(now_ns, end_ns),
            whole_at_ns=earlier.whole_at_ns if earlier and self.is_narrowed else now_ns,
            lates_ns=(*earlier.lates_ns[-1:], self._late_ns) if earlier else (0,),
        )
        size_bytes += sum(each.packs.nbytes for each in self._versions)
        self._results.put(
            self._key, new, size_bytes + ENTRY_BYTES + len(self.spec.text)
        )


class MetricRefresh(Refresh[Matrix]):
    """Each point depends on its own windows only, so earlier points are taken over."""

    def finish(self, plan: Plan) -> Result | None:
        result, whole = plan.finish(), self._whole
        matrix = result.data
        assert isinstance(matrix, Matrix)
        if self.is_narrowed:
            assert self._earlier is not None
            times_ns = range_grid(whole.start_ns, whole.end_ns, whole.step_ns).times_ns
            matrix = _continued(self._earlier.value, matrix, times_ns)
        if result.warnings or len(matrix.labels) > self._series_max > 0:
            # Only the whole query can refuse or truncate the series.
            return None if self.is_narrowed else result
        size_bytes = (
            matrix.step.nbytes + matrix.value.nbytes + matrix.timestamp_ns.nbytes
        )
        size_bytes += SERIES_BYTES * len(matrix.labels)
        size_bytes += sum(map(len, chain.from_iterable(chain(*matrix.labels))))
        first_ns, last_ns = matrix.timestamp_ns[[0, -1]].tolist()
        if self._may_remember(size_bytes):
            self._remember(matrix, size_bytes, first_ns, last_ns + 1)
        return replace(result, data=matrix)

    def _first_ns(self, spec: QuerySpec) -> int:
        return spec.start_ns // spec.step_ns * spec.step_ns

    def _start_of(self, changed_ns: int) -> int:
        whole, earlier = self._whole, self._earlier
        assert earlier is not None
        if earlier.start_ns > whole.start_ns:
            return whole.start_ns
        # The results of fragments are cached only for queries with several points.
        start_ns = min(changed_ns, earlier.end_ns, whole.end_ns - whole.step_ns)
        return -(-start_ns // whole.step_ns) * whole.step_ns


class LogRefresh(Refresh[EntryBatch]):
    """The earlier lines are added after the new ones, as if a fragment had them."""

    def finish(self, plan: Plan) -> Result | None:
        assert isinstance(plan, LogPlan)
        evaluator, whole = plan.leaf.evaluator, self._whole
        start_ns = self.spec.start_ns
        if self.is_narrowed:
            assert self._earlier is not None
            rows = self._earlier.value
            times = rows.timestamp_ns
            rows = rows.filter((times >= whole.start_ns) & (times < start_ns))
            evaluator.add(LogPartial(rows, len(rows)))
            start_ns = max(min(start_ns, self._earlier.start_ns), whole.start_ns)
        rows = evaluator.rows()
        if len(rows) >= whole.limit:
            start_ns = int(rows.timestamp_ns.min())
        elif start_ns > whole.start_ns:
            return None
        result = plan.finish()
        size_bytes = rows.total_line_bytes() + replace(rows, line=None).held_bytes
        size_bytes += SERIES_BYTES * len(rows.streams)
        if self._may_remember(size_bytes):
            self._remember(_detached(rows), size_bytes, start_ns, whole.end_ns)
        return result

    def _first_ns(self, spec: QuerySpec) -> int:
        return spec.start_ns

    def _start_of(self, changed_ns: int) -> int:
        whole, earlier = self._whole, self._earlier
        assert earlier is not None
        if whole.end_ns < earlier.end_ns:  # the next page of lines
            return whole.start_ns
        return min(changed_ns, earlier.end_ns, whole.end_ns - 1)


def refresh_of(
    spec: QuerySpec,
    expr: ast.Expr,
    results: Lru[Earlier[Any]],
    reader: Hashable,
    *,
    series_max: int,
    now_ns: int,
) -> Refresh[Any] | None:
    """Return the refresh of a query; None if its result is not remembered.

    Args:
        reader: the tenant, and whatever else decides what the caller sees.
    """
    if spec.afresh or spec.instant:
        return None
    kind: type[Refresh[Any]]
    if isinstance(expr, ast.LogQuery):
        if spec.forward or spec.limit < 1:  # its first lines soon leave the range
            return None
        kind, form = LogRefresh, spec.limit
    else:
        if spec.end_ns - spec.start_ns <= spec.step_ns or not any(all_ranges_of(expr)):
            return None
        kind, form = MetricRefresh, spec.step_ns
    # Panels with the same query and other ranges must not replace each other's results.
    range_ns = max(spec.end_ns - spec.start_ns, 1)
    place = range_ns.bit_length(), round((now_ns - spec.end_ns) / range_ns)
    key = reader, spec.text, form, place
    return kind(spec, results, key, series_max=series_max, now_ns=now_ns)


def _offsets_ns(plan: Plan) -> list[int]:
    """Return for each leaf how much later than an entry its first point can be."""
    if isinstance(plan, MetricPlan):
        return [each.range.offset_ns for each in plan.ranges]
    return [0]


def _detached(rows: EntryBatch) -> EntryBatch:
    """Copy rows, so that they keep no file or head alive; list each stream once."""
    assert rows.line is not None
    numbers: dict[str, int] = {}
    number = [numbers.setdefault(each.text, len(numbers)) for each in rows.streams]
    streams = [*{each.text: each for each in rows.streams}.values()]
    stream = np.array(number, np.uint32).take(rows.stream)
    line = rows.line.cast(pa.large_string())
    return replace(rows, streams=streams, stream=stream, line=line).copy()


def _continued(earlier: Matrix, later: Matrix, times_ns: Indices) -> Matrix:
    """Return the points at `times_ns`: those of `earlier` until `later` begins."""
    first_later = len(times_ns) - len(later.timestamp_ns)
    step = earlier.step - earlier.timestamp_ns.searchsorted(times_ns[0])
    rows = np.flatnonzero((step >= 0) & (step < first_later))
    counts = np.diff(rows.searchsorted(earlier.offsets))
    used = np.flatnonzero(counts)
    kept = [*map(earlier.labels.__getitem__, used.tolist())]
    labels = sorted({*kept, *later.labels})
    number_of = dict(zip(labels, range(len(labels)), strict=True))
    numbers = np.array([*map(number_of.get, chain(kept, later.labels))], np.int64)
    series = numbers.repeat(np.concatenate([counts[used], np.diff(later.offsets)]))
    order = series.argsort(kind="stable")
    return Matrix(
        labels,
        times_ns,
        series[order].searchsorted(np.arange(len(labels) + 1)),
        np.concatenate([step[rows], later.step + first_later])[order],
        np.concatenate([earlier.value[rows], later.value])[order],
    )
