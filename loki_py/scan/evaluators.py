"""Evaluators turn the entries of a scan into its result.

The executor calls `map` on pool threads and `add` in scan order. It treats partial
results as opaque.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.labels import LabelSet
from loki_py.model.rollups import RollupQuery, Rollups
from loki_py.model.runs import TimeRuns
from loki_py.scan.fragments import Fragment


class RollupEvaluator[Partial](RollupQuery, Protocol):
    """An evaluator that needs only sums over entries."""

    def map_rollups(self, streams: Sequence[LabelSet], rollups: Rollups) -> Partial:
        """Return the same result as `map`, but computed from the entries' rollups."""
        ...


@dataclass(frozen=True, slots=True)
class Shortcuts[Partial]:
    """Cheaper ways to compute the result of `map`; each is None if not supported.

    Attributes:
        from_times: from the timestamps of each stream alone.
        from_runs: from a fragment's `run_bytes`, the total line size of each run.
            Returns None if these totals do not determine the result; `map` then gets
            the rows without their lines.
        from_rollups: from the sums that are stored in packs.
        of_parts: takes a batch and the exclusive end row of each slice of it, and
            returns a partial result for each slice. This lets small tasks share a
            batch.
    """

    from_times: Callable[[Sequence[TimeRuns]], Partial] | None = None
    from_runs: Callable[[Fragment], Partial | None] | None = None
    from_rollups: RollupEvaluator[Partial] | None = None
    of_parts: Callable[[EntryBatch, Rows], Sequence[Partial]] | None = None


class Evaluator[Partial](Protocol):
    """Turns batches into partial results, and accumulates them."""

    @property
    def by_line(self) -> bool:
        """Whether each line may be slow to evaluate; if so, batches start small."""
        ...

    @property
    def held_bytes(self) -> int:
        """About how much memory the accumulated result takes."""
        ...

    @property
    def shortcuts(self) -> Shortcuts[Partial]: ...

    def map(self, batch: EntryBatch) -> Partial:
        """Return the partial result of a batch; thread-safe."""
        ...

    def bytes_of(self, partial: Partial) -> int:
        """Return about how much memory a partial result takes."""
        ...

    def add(self, partial: Partial) -> None:
        """Accumulate a partial result; called on one thread, in scan order.

        Raises: RequestRejected if the query fails on these entries.
        """
        ...


class EarlyStop(Protocol):
    """Tells a scan when it has found enough of the newest, or oldest, entries."""

    @property
    def limit(self) -> int:
        """How many entries are wanted."""
        ...

    @property
    def rows_matched(self) -> int:
        """How many of the added entries passed the pipeline."""
        ...

    def enough(self, bound_ns: int, /) -> bool:
        """Return whether the remaining fragments cannot change the result.

        Args:
            bound_ns: the newest timestamp of the remaining fragments if the scan is
                newest first; otherwise their oldest timestamp.
        """
        ...
