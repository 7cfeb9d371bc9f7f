"""Search many lines at once for a text that a pipeline requires, with `search.c`."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from loki_py.kernels.sandbox import Output, run
from loki_py.logql.exec.frame import metadata_sources
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.model.batch import EntryBatch, joined_arrays, offsets_of
from loki_py.model.labels import LabelSet
from loki_py.model.line_search import SEARCHED_ROWS_MIN, Hits, Span
from loki_py.model.scan import LabelNeedles
from loki_py.model.views import is_viewed

SOUGHT_BYTES_MAX = 64
"""Of a longer text only the end is sought, which bounds the cost of a false hit."""

PIECE_BYTES = 4 << 20
"""About so much is searched per call, so that its copy stays in the CPU's cache."""

COMMON_RATIO = 0.5
"""A text that this share of some lines has is not sought any more."""


@dataclass(slots=True)
class _Text:
    """A `model.line_search.SoughtText`.

    Attributes:
        label: whose value the text is, if a parser is to find it. Then lines with a
            backslash or U+FFFD may pass too, since they may spell it differently.
    """

    text: bytes
    label: str
    found: str
    is_common: bool = False

    @classmethod
    def of(cls, label: str, text: str) -> "_Text":
        is_exact = not label and len(text.encode()) <= SOUGHT_BYTES_MAX
        return cls(text.encode()[-SOUGHT_BYTES_MAX:], label, text if is_exact else "")

    def hits_in(self, buffer: "pa.Buffer", spans: Sequence[Span]) -> Hits | None:
        data = memoryview(buffer)
        rows, views, searched = [], [], 0
        for piece in _pieces(spans):
            sizes = [(len(offsets) - 1, start) for start, offsets in piece]
            count = sum(size for size, _ in sizes)
            row, view, (found,) = run(
                "find_lines",
                [data[start + at.item(0) : start + at.item(-1)] for start, at in piece],
                [offsets for _, offsets in piece],
                *(np.array(sizes, np.int64), len(piece), searched),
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


def _pieces(spans: Sequence[Span]) -> Iterator[list[Span]]:
    """Yield the spans in groups that end with the line that exceeds PIECE_BYTES."""
    piece: list[Span] = []
    room = PIECE_BYTES
    for start, offsets in spans:
        left = offsets
        while left.item(-1) - left.item(0) >= room:
            rows = left.searchsorted(left.item(0) + room)
            yield [*piece, (start, left[: rows + 1])]
            piece, room, left = [], PIECE_BYTES, left[rows:]
        piece.append((start, left))
        room -= left.item(-1) - left.item(0)
    yield piece


class LiteralSearch:
    """A `model.line_search.LineSearch` for the longest text that is not common.

    Args:
        literals: texts that every line contains that passes.
        labels: the values that its parsed labels have.
    """

    def __init__(self, literals: Sequence[str], labels: LabelNeedles = ()) -> None:
        pairs = [*(("", text) for text in literals), *labels]
        pairs.sort(key=lambda pair: -len(pair[1]))
        self._texts = [_Text.of(*pair) for pair in pairs]
        self._tables = StreamTables()

    def sought_in(
        self, streams: Sequence[LabelSet], metadata_names: Collection[str] | None
    ) -> _Text | None:
        def is_from_line(label: str) -> bool:
            return (
                metadata_names is not None
                and metadata_sources(frozenset([label])).isdisjoint(metadata_names)
                and self._tables.of(streams).has(label) is None
            )

        rare = (text for text in self._texts if not text.is_common)
        return next((t for t in rare if not t.label or is_from_line(t.label)), None)

    def matching(self, batch: EntryBatch) -> EntryBatch:
        lines = batch.line
        if lines is None or len(lines) < SEARCHED_ROWS_MIN or is_viewed(lines):
            return batch
        names = batch.metadata if batch.metadata_rest is None else None
        sought = self.sought_in(batch.streams, names)
        hits = sought and sought.hits_in(lines.buffers()[2], [(0, offsets_of(lines))])
        return replace(batch.take(hits.rows), found=hits.found) if hits else batch
