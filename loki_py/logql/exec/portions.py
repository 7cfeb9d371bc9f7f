"""Evaluate a batch whole, or in portions if template output is too large."""

from collections.abc import Callable, Iterator

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.template.bounds import TemplatesTooLarge
from loki_py.model.batch import EntryBatch

PARSED_BYTES_MAX = 1 << 20
"""All fields are extracted from about this many bytes of lines at once."""

PARSED_RATIO = 16
"""That takes up to this many times as much memory as the lines."""


def parsed_rows_of(batch: EntryBatch) -> int:
    """Return how many of the rows have about PARSED_BYTES_MAX, at least 1."""
    size_bytes = batch.total_line_bytes() + batch.total_metadata_bytes()
    return max(len(batch) * PARSED_BYTES_MAX // (size_bytes + 1), 1)


def in_portions[T](
    batch: EntryBatch, evaluated: Callable[[EntryBatch], T], *, rows_max: int = 0
) -> Iterator[tuple[int, T]]:
    """Yield the first row of each portion and its result, in order.

    Args:
        rows_max: of one portion; 0 for no limit.

    Raises: TemplatesTooLarge if the output for a single line is too large.
    """
    starts = range(0, len(batch) or 1, rows_max or len(batch) or 1)
    pending = [(start, min(start + starts.step, len(batch))) for start in starts[::-1]]
    while pending:
        start, end = pending.pop()
        part = batch if end - start == len(batch) else batch.slice(start, end)
        checkpoint()
        try:
            result = evaluated(part)
        except TemplatesTooLarge:
            if end - start < 2:
                raise
            middle = (start + end) // 2
            pending += [(middle, end), (start, middle)]
            continue
        yield start, result
