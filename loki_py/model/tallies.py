"""Tallies: how many entries streams have in spans of time, without the entries."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import StreamIndex

LEVEL = "detected_level"
"""The structured metadata by which tallies are split."""

_Ints = npt.NDArray[np.int64]
_FIRST_NS, _LAST_NS = np.iinfo(np.int64).min, np.iinfo(np.int64).max


@dataclass(frozen=True, slots=True)
class FieldTallies:
    """Entry counts by span and by the value of one field, in any order.

    A span is left out unless all of its lines have the same shape.

    Attributes:
        span: position of the span's first tally by level.
        values: what values there are; "" stands for none.
        value: position in `values`.
        entries: how many there are.
        is_text: whether the text `name=value` occurs exactly once in each line that has
            the field, in no other, and is followed by nothing but a space.
    """

    span: npt.NDArray[np.int32]
    values: Sequence[str]
    value: npt.NDArray[np.int32]
    entries: npt.NDArray[np.int32]
    is_text: npt.NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class Tallies:
    """Entries of one stream, span of time and level each; columns of equal length.

    All entries of a stream and span are consecutive rows of their source.

    Attributes:
        row, rows: where those of the span lie, of all levels.
        min_ns, max_ns: no entry of the span is older, or newer.
        levels: what levels there are; "" stands for none.
        level: position in `levels`.
        entries: how many there are.
        line_bytes, metadata_bytes: how long their lines and metadata are.
        stream: which stream it is, as its user numbers them.
        fields: tallies of the same entries, by the name of a field and the shape of
            the lines. `take` and `joined` drop them.
    """

    row: _Ints
    rows: _Ints
    min_ns: _Ints
    max_ns: _Ints
    levels: Sequence[str]
    level: _Ints
    entries: _Ints
    line_bytes: _Ints
    metadata_bytes: _Ints
    stream: StreamIndex
    fields: Mapping[tuple[str, str], FieldTallies] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self.row)

    @classmethod
    def joined(cls, tallies: "Sequence[Tallies]", starts: Sequence[int]) -> "Tallies":
        """Concatenate the tallies of several sources, numbering rows consecutively.

        Args:
            starts: the first row of each source.
        """
        levels: dict[str, int] = {}
        codes = []
        for each in tallies:
            own = [levels.setdefault(level, len(levels)) for level in each.levels]
            codes.append(np.array(own, np.int64)[each.level])
        columns = {
            name: np.concatenate([getattr(each, name) for each in tallies])
            for name in cls.__slots__
            if name not in {"levels", "level", "fields"}
        }
        columns["row"] += np.repeat(np.array(starts), [len(each) for each in tallies])
        columns["level"] = np.concatenate(codes)
        return cls(levels=list(levels), fields={}, **columns)

    def take(self, chosen: "_Ints | npt.NDArray[np.bool_]") -> "Tallies":
        columns = {
            name: getattr(self, name)[chosen]
            for name in self.__slots__
            if name not in {"levels", "fields"}
        }
        return replace(self, **columns, fields={})

    def bounds_of(self, row: _Ints) -> tuple[_Ints, _Ints]:
        """Return a lower and an upper bound for the time of each row."""
        span = np.searchsorted(self.row, row, side="right") - 1
        is_told = (span >= 0) & (row < self.row[span] + self.rows[span])
        return (
            np.where(is_told, self.min_ns[span], _FIRST_NS),
            np.where(is_told, self.max_ns[span], _LAST_NS),
        )

    def by_run(
        self, row_first: _Ints, rows: _Ints, min_ns: _Ints, max_ns: _Ints
    ) -> "Tallies":
        """Return one tally for each of some runs of rows and level.

        If a run has entries without tallies, its tallies are returned unchanged.

        Args:
            row_first, rows: where the runs lie, ascending.
            min_ns, max_ns: their oldest and their newest time.
        """
        begins = np.searchsorted(self.row, row_first)
        counts = np.searchsorted(self.row, row_first + rows) - begins
        run = np.repeat(np.arange(len(counts)), counts)
        own = self
        if len(run) < len(self):
            firsts = begins - np.cumsum(counts) + counts
            own = self.take(np.arange(len(run)) + np.repeat(firsts, counts))
        is_span = np.ones(len(run), np.bool_)
        is_span[1:] = own.row[1:] != own.row[:-1]
        told = np.bincount(run[is_span], own.rows[is_span], len(rows))
        is_whole = (told == rows)[run]
        bounds = row_first, rows, min_ns, max_ns
        if is_whole.all():
            return _added_up(own, run, *bounds)
        whole = _added_up(own.take(is_whole), run[is_whole], *bounds)
        found = Tallies.joined([whole, own.take(~is_whole)], [0, 0])
        return found.take(np.argsort(found.row, kind="stable"))

    def of_field(self, name: str, shape: str, *, as_text: bool) -> "Tallies | None":
        """Return tallies by the values of a field in place of levels.

        They have no bytes. None if there are none of the field.

        Args:
            as_text: whether `name=value` must be in the lines for each value.
        """
        found = self.fields.get((name, shape))
        if found is None:
            return None
        some = found.is_text if as_text else slice(None)
        columns = found.span, found.value, found.entries
        span, value, entries = (each[some].astype(np.int64) for each in columns)
        none = np.zeros(len(span), np.int64)
        return Tallies(
            row=self.row[span],
            rows=self.rows[span],
            min_ns=self.min_ns[span],
            max_ns=self.max_ns[span],
            levels=found.values,
            level=value,
            entries=entries,
            line_bytes=none,
            metadata_bytes=none,
            stream=none.astype(np.uint32),
        )


def _added_up(
    tallies: Tallies,
    run: _Ints,
    row_first: _Ints,
    rows: _Ints,
    min_ns: _Ints,
    max_ns: _Ints,
) -> Tallies:
    """Return the sums by run and level, see `Tallies.by_run`."""
    levels = max(len(tallies.levels), 1)
    cell = run * levels + tallies.level
    entries = np.bincount(cell, tallies.entries)
    used = np.flatnonzero(entries)
    of = used // levels

    def summed(weights: _Ints) -> _Ints:
        return np.bincount(cell, weights)[used].astype(np.int64)

    return Tallies(
        row=row_first[of],
        rows=rows[of],
        min_ns=min_ns[of],
        max_ns=max_ns[of],
        levels=tallies.levels,
        level=used % levels,
        entries=entries[used].astype(np.int64),
        line_bytes=summed(tallies.line_bytes),
        metadata_bytes=summed(tallies.metadata_bytes),
        stream=np.zeros(len(used), np.uint32),
    )
