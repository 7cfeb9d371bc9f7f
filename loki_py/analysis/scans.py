"""Scan all lines of a query, or a share of them if they are many.

These are ordinary scans, so limits and deletes apply, and clusters work, as for any
query.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Protocol

from loki_py.errors import DataUnreadable
from loki_py.querier.context import QueryContext
from loki_py.querier.plan.sampling import INTERVALS, Extent, Sampling
from loki_py.querier.plan.tasks import LeafScan
from loki_py.querier.service import LeafOutcome, Querier
from loki_py.scan.evaluators import Evaluator
from loki_py.scan.spec import Scan

WHOLE_BYTES_MAX = 512 << 20
"""A query that selects at most this many bytes of lines is scanned in full."""

SHARE_BYTES = 192 << 20
"""Of a larger one, a share of about this size is scanned. Packs are read beyond that,
so that small services have rows throughout; see `querier/plan/sampling.py`."""

ROW_BYTES = 256
"""The assumed size of a line in an ingester that has not said how large its lines
are."""

WIDENING = 8
"""If a share holds too few matching lines, the scan is repeated with one that is this
many times as large."""


class Collector(Evaluator[Any], Protocol):
    """An evaluator of a share of the lines."""

    @property
    def rows_matched(self) -> int: ...

    def collected(self) -> object:
        """Free what only further rows would have needed."""
        ...


@dataclass(frozen=True, slots=True)
class Scans:
    """The scans of one request. Methods raise RequestRejected or Unavailable.

    Attributes:
        warnings: has those of all scans as its keys.
    """

    querier: Querier
    tenant: str
    warnings: dict[str, None] = field(default_factory=dict)

    async def extent_of(self, scan: Scan) -> Extent:
        """Return what a scan would read. Data that is missed here may stay unread."""
        selected = await self.querier.select(self.tenant, scan)
        if selected.missing:
            raise DataUnreadable("; ".join(selected.missing))
        self.warnings.update(dict.fromkeys(selected.warnings))
        recent = [part for tenant in selected.tenants for part in tenant.recent]
        packs = [pack for tenant in selected.tenants for pack in tenant.packs]
        fragments = [*recent, *packs]
        recent_bytes = sum(f.line_bytes_max or f.rows_max * ROW_BYTES for f in recent)
        line_bytes = selected.line_bytes + recent_bytes
        return Extent(
            sum(fragment.rows_expected for fragment in fragments),
            line_bytes,
            min((fragment.min_ns for fragment in fragments), default=scan.start_ns),
            max((fragment.max_ns + 1 for fragment in fragments), default=scan.end_ns),
            SHARE_BYTES / line_bytes if line_bytes > WHOLE_BYTES_MAX else 1.0,
        )

    async def read[C: Collector](
        self, scan: Scan, new: Callable[[float], C], share: float, *, rows_min: int = 0
    ) -> C:
        """Fill a collector from a share, or from more if too few rows match.

        Args:
            new: makes a collector for a share.
        """

        async def attempt(context: QueryContext) -> tuple[C, list[LeafOutcome]]:
            collector = new(share)
            sampling = Sampling(scan.start_ns, scan.end_ns, share, INTERVALS)
            leaf = LeafScan(scan, collector, sampling=sampling if share < 1 else None)
            outcome = await self.querier.scan(context, leaf)
            await self.querier.executor.call(collector.collected)
            return collector, [outcome]

        while True:
            filled, _, warnings = await self.querier.run(self.tenant, attempt)
            self.warnings.update(dict.fromkeys(warnings))
            if share >= 1 or filled.rows_matched >= rows_min:
                return filled
            share = min(1.0, share * WIDENING)
