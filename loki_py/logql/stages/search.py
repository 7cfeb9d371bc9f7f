"""Search many lines at once for a string that a pipeline needs, with `search.c`."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TypeAlias

import numpy as np
import pyarrow as pa

from loki_py.kernels.sandbox import Output, run
from loki_py.logql.exec.frame import metadata_sources
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.model.batch import EntryBatch, joined_arrays, offsets_of
from loki_py.model.labels import LabelSet
from loki_py.model.line_search import SEARCHED_ROWS_MIN, Hits, Span
from loki_py.model.views import is_viewed

LabelValues: TypeAlias = tuple[tuple[str, str], ...]
"""Pairs of a label's name and its value."""

NEEDLE_BYTES_MAX = 64
"""Only the end of a longer string is searched for, to bound the cost of a false hit."""

SLICE_BYTES = 4 << 20
"""About so much is searched per call, so that its copy stays in the CPU's cache."""

COMMON_RATIO = 0.5
"""A needle that this share of a batch's lines contains is not used again."""


@dataclass(slots=True)
class _Needle:
    """A `model.line_search.Needle`.

    Attributes:
        label: whose value `text` is, if a parser is to find it. Then lines with a
            backslash or U+FFFD may pass too, since they may spell it differently.
    """

    text: bytes
    label: str
    found: str
    is_common: bool = False

    @classmethod
    def of(cls, label: str, text: str) -> "_Needle":
        is_exact = not label and len(text.encode()) <= NEEDLE_BYTES_MAX
        return cls(text.encode()[-NEEDLE_BYTES_MAX:], label, text if is_exact else "")

    def hits_in(self, buffer: "pa.Buffer", spans: Sequence[Span]) -> Hits | None:
        data = memoryview(buffer)
        rows, views, searched = [], [], 0
        for group in _slices(spans):
            sizes = [(len(offsets) - 1, start) for start, offsets in group]
            count = sum(size for size, _ in sizes)
            row, view, (found,) = run(
                "find_lines",
                [data[start + at.item(0) : start + at.item(-1)] for start, at in group],
                [offsets for _, offsets in group],
                *(np.array(sizes, np.int64), len(group), searched),
                *(self.text, len(self.text), bool(self.label)),
                *(Output(np.int64, count), Output(np.uint32, 4 * count)),
                Output(np.uint32, 1),
            )
            rows.append(row[:found].copy())
            views.append(view.reshape(-1, 4)[:found].copy())
            searched += count
        if sum(map(len, rows)) >= COMMON_RATIO * searched:
            self.is_common = True
            return None
        return Hits(joined_arrays(rows), joined_arrays(views), self.found)


def _slices(spans: Sequence[Span]) -> Iterator[list[Span]]:
    """Yield the spans in groups that end with the line that exceeds SLICE_BYTES."""
    group: list[Span] = []
    room = SLICE_BYTES
    for start, offsets in spans:
        left = offsets
        while left.item(-1) - left.item(0) >= room:
            rows = left.searchsorted(left.item(0) + room)
            yield [*group, (start, left[: rows + 1])]
            group, room, left = [], SLICE_BYTES, left[rows:]
        group.append((start, left))
        room -= left.item(-1) - left.item(0)
    yield group


class LiteralSearch:
    """A `model.line_search.LineSearch` for the longest needle that is not common.

    Args:
        literals: strings that every passing line contains.
        labels: the values that its parsed labels have.
    """

    def __init__(self, literals: Sequence[str], labels: LabelValues = ()) -> None:
        pairs = [*(("", text) for text in literals), *labels]
        pairs.sort(key=lambda pair: -len(pair[1]))
        self._needles = [_Needle.of(*pair) for pair in pairs]
        self._tables = StreamTables()

    def needle_for(
        self, streams: Sequence[LabelSet], metadata_names: Collection[str] | None
    ) -> _Needle | None:
        def is_from_line(label: str) -> bool:
            return (
                metadata_names is not None
                and metadata_sources(frozenset([label])).isdisjoint(metadata_names)
                and self._tables.of(streams).has(label) is None
            )

        rare = (needle for needle in self._needles if not needle.is_common)
        return next((n for n in rare if not n.label or is_from_line(n.label)), None)

    def matching(self, batch: EntryBatch) -> EntryBatch:
        lines = batch.line
        if lines is None or len(lines) < SEARCHED_ROWS_MIN or is_viewed(lines):
            return batch
        names = batch.metadata if batch.metadata_rest is None else None
        needle = self.needle_for(batch.streams, names)
        hits = needle and needle.hits_in(lines.buffers()[2], [(0, offsets_of(lines))])
        return replace(batch.take(hits.rows), found=hits.found) if hits else batch
