"""Cache facts about stored lines, for example that they are plain JSON.

Stored lines never change. When a stage has checked all lines of a run, the run's source
keeps the result, and later batches refer to it.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TypeAlias

import numpy as np
import numpy.typing as npt

_Kinds: TypeAlias = npt.NDArray[np.uint8]
_Ints: TypeAlias = npt.NDArray[np.int64]
_Mask: TypeAlias = npt.NDArray[np.bool_]

_UNKNOWN, _TRUE, _FALSE = range(3)

FACTS_MAX = 32
"""Different facts that a source keeps; the oldest makes room for a new one."""


class KnownRuns:
    """What is known of each run of lines of a source; kept by the source.

    A fact is named by the stage that finds it out. It holds for a run if it is true of
    each of its lines.
    """

    def __init__(self, runs_count: int) -> None:
        self._runs_count = runs_count
        self._kinds: dict[str, _Kinds] = {}

    def kinds(self, fact: str) -> _Kinds:
        """Return for each run whether the fact holds; may be written to."""
        found = self._kinds.get(fact)
        if found is None:
            found = np.full(self._runs_count, _UNKNOWN, np.uint8)
            if len(self._kinds) >= FACTS_MAX:
                oldest, *_ = self._kinds
                self._kinds.pop(oldest, None)
            self._kinds[fact] = found
        return found


@dataclass(frozen=True, slots=True)
class RunsOfLines:
    """Runs of one source that a batch has rows of, in the batch's order.

    Attributes:
        known: of all the source's runs.
        run: int64, which runs.
        rows: int64, how many rows of each; None if those may not be all lines
            of the run, so that nothing can be learned about it.
    """

    known: KnownRuns
    run: _Ints
    rows: _Ints | None


class LineFacts:
    """What is known of the lines of a batch, or of some of its rows.

    Threads may read and note without a lock: what they write is the same.

    Attributes:
        sources: what the batch, or the one that this is a part of, has rows of.
    """

    __slots__ = ("_end", "_noted", "_rows", "_start", "sources")

    def __init__(self, sources: Sequence[RunsOfLines]) -> None:
        """Of a whole batch, which has the rows of one source after the other."""
        self.sources = sources
        self._rows = _rows_of(sources)
        self._start, self._end = 0, 0 if self._rows is None else int(self._rows.sum())
        self._noted: dict[tuple[str, int], _Mask] = {}

    @classmethod
    def joined(cls, facts: Sequence["LineFacts | None"]) -> "LineFacts | None":
        """Return the facts of batches, one after the other; None if one has none."""
        sources: list[RunsOfLines] = []
        for each in facts:
            if each is None:
                return None
            sources += (each if each.is_whole else each.of_some()).sources
        return cls(sources)

    def hold(self, fact: str) -> bool | None:
        """Return whether a fact holds for all lines; None is unknown."""
        known = True
        for source in self.sources:
            kinds = source.known.kinds(fact)[source.run]
            if (kinds == _FALSE).any():
                return False
            known &= bool((kinds == _TRUE).all())
        return known or None

    @property
    def is_whole(self) -> bool:
        """Whether these are all rows of the sources' runs."""
        return self._rows is not None and self._end - self._start == self._rows.sum()

    @property
    def can_learn(self) -> bool:
        """Whether something can be noted of these rows."""
        return self._rows is not None

    def of_some(self) -> "LineFacts":
        """Return the facts for an arbitrary subset of the rows; it cannot learn."""
        return LineFacts([replace(source, rows=None) for source in self.sources])

    def slice(self, start: int, end: int) -> "LineFacts":
        """Return the facts of rows [start, end); all slices together may learn."""
        part = LineFacts(self.sources)
        part._start, part._end = self._start + start, self._start + end
        part._noted = self._noted
        return part

    def note(self, fact: str, where: _Mask) -> None:
        """Record for each of these rows whether the fact holds."""
        assert self._rows is not None
        assert len(where) == self._end - self._start
        self._noted[fact, self._start] = where
        parts = []
        at, count = 0, int(self._rows.sum())
        while at < count and len(self._noted.get((fact, at), ())):
            parts.append(self._noted[fact, at])
            at += len(parts[-1])
        if not parts or at != count:
            return
        starts = np.cumsum(self._rows) - self._rows
        hold = np.logical_and.reduceat(np.concatenate(parts), starts)
        at = 0
        for source in self.sources:
            mine = hold[at : at + len(source.run)]
            source.known.kinds(fact)[source.run] = np.where(mine, _TRUE, _FALSE)
            at += len(source.run)


def _rows_of(sources: Sequence[RunsOfLines]) -> _Ints | None:
    """Return how many rows the runs have; None if that is not known of all."""
    rows = [source.rows for source in sources if source.rows is not None]
    if not rows or len(rows) < len(sources):
        return None
    return np.concatenate(rows)
