"""Count the masked texts of a query: exactly if its lines are few, else by a sample."""

from functools import partial

from loki_py.analysis.patterns.counts import Counts, MessageCounter, Steps
from loki_py.analysis.patterns.texts import Texts
from loki_py.analysis.scans import Scans
from loki_py.querier.plan.sampling import Extent

EXACT_LINES_MAX = 100_000
"""Up to this many matching lines are counted exactly, however much must be read."""

ESTIMATE_ERROR_MAX = 4
"""A share may overestimate the matching lines by this factor, because of bursts."""

MASKED_LINES = 50_000
"""Of more lines, about this many are masked, except those that have shapes."""

LINES_MIN = 5_000
"""A share with fewer matching lines is too small."""


async def counted(
    scans: Scans,
    texts: Texts,
    extent: Extent,
    steps: Steps,
    *,
    uses_shapes: bool,
    masked_lines: int = 0,
) -> Counts:
    """Count the lines of a query. Raises: RequestRejected, Unavailable.

    Args:
        masked_lines: replaces MASKED_LINES.
    """
    scan = texts.scan_of(extent.start_ns, extent.end_ns, uses_shapes=uses_shapes)
    new = partial(MessageCounter, texts, extent, steps)
    if extent.rows > EXACT_LINES_MAX:
        sampling = partial(new, masked_lines or MASKED_LINES)
        first = await scans.read(scan, sampling, extent.share, rows_min=LINES_MIN)
        margin = ESTIMATE_ERROR_MAX if first.share < 1 else 1
        if (
            first.counts.is_exact
            or round(first.counts.total) > margin * EXACT_LINES_MAX
        ):
            return first.counts
    return (await scans.read(scan, partial(new, None), 1)).counts


async def sampled(
    scans: Scans, texts: Texts, extent: Extent, steps: Steps, lines_count: int
) -> Counts:
    """Read about `lines_count` lines of the selector, for the examples among them."""
    scan = texts.scan_of(extent.start_ns, extent.end_ns, uses_shapes=False)
    new = partial(MessageCounter, texts, extent, steps, lines_count)
    share = min(extent.share, lines_count / max(extent.rows, 1))
    return (await scans.read(scan, new, share, rows_min=lines_count // 4)).counts
