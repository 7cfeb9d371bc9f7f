"""Evaluate a batch whole, or in portions if template output is too large."""

from collections.abc import Callable, Iterator
from typing import TypeVar

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.template.bounds import TemplatesTooLarge
from loki_py.model.batch import EntryBatch

T = TypeVar("T")


def in_portions(
    batch: EntryBatch, evaluated: Callable[[EntryBatch], T]
) -> Iterator[tuple[int, T]]:
    """Yield the first row of each portion and its result, in order.

    Raises: TemplatesTooLarge if the output for a single line is too large.
    """
    pending = [(0, len(batch))]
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
