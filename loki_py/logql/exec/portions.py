"""Evaluate a batch whole, or in portions if templates make too much text of it."""

from collections.abc import Callable, Iterator
from typing import TypeVar

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.template.bounds import TemplatesTooLarge
from loki_py.model.batch import EntryBatch

T = TypeVar("T")


def in_portions(
    batch: EntryBatch, evaluated: Callable[[EntryBatch], T]
) -> Iterator[tuple[int, T]]:
    """Yield the first row of each portion and what comes of it, in order.

    Raises: TemplatesTooLarge if they make too much of one line.
    """
    waiting = [(0, len(batch))]
    while waiting:
        start, end = waiting.pop()
        part = batch if end - start == len(batch) else batch.slice(start, end)
        checkpoint()
        try:
            result = evaluated(part)
        except TemplatesTooLarge:
            if end - start < 2:
                raise
            middle = (start + end) // 2
            waiting += [(middle, end), (start, middle)]
            continue
        yield start, result
