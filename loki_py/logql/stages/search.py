"""Search many lines at once for a text that a pipeline requires, with `search.c`."""

from collections.abc import Collection, Iterator, Sequence

import numpy as np

from loki_py.kernels.sandbox import Output, run
from loki_py.logql.exec.frame import metadata_sources
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.model.batch import EntryBatch, Rows, offsets_of
from loki_py.model.labels import LabelSet
from loki_py.model.line_search import SEARCHED_ROWS_MIN
from loki_py.model.scan import LabelNeedles
from loki_py.model.values import dataclass, replace
from loki_py.model.views import is_viewed
from loki_py.model.words import Bytes

SOUGHT_BYTES_MAX = 64
"""Of a longer text only the end is sought, which bounds the cost of a false hit."""

PIECE_BYTES = 4 << 20
"""About so much is searched per call, so that its copy stays in the CPU's cache."""

COMMON_RATIO = 0.5
"""A text with so many hits per line is not sought any more."""

ESCAPES_PER_LINE_MAX = 4
"""The same for backslashes; one line with a stack trace has hundreds."""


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

    def rows_at(self, offsets: Rows, places: Rows) -> Rows:
        ends = offsets[1:]
        rows = ends.searchsorted(places, "right")
        # A hit may end in the next line; then so do all later hits of its line.
        counts = ends[rows] - places >= (len(self.text) if self.found else 0)
        counts[1:] &= rows[1:] != rows[:-1]
        return rows[counts]

    def places_in(self, data: Bytes, spans: Sequence[slice], rows: int) -> Rows | None:
        room = int(rows * (ESCAPES_PER_LINE_MAX if self.label else COMMON_RATIO))
        found = [np.zeros(0, np.int64)]
        for piece, is_cut in _pieces(spans):
            found.append(self._places(data, piece, room, is_cut=is_cut))
            room -= len(found[-1])
            if not room:
                self.is_common = True
                return None
        places = np.concatenate(found)
        if len(places) >= (common := rows * COMMON_RATIO):
            self.is_common = bool((data[places] == self.text[0]).sum() >= common)
        return places

    def _places(
        self, data: Bytes, spans: Sequence[slice], room: int, *, is_cut: bool
    ) -> Rows:
        """Return the hits that begin in the spans; if `is_cut`, the last goes on."""
        texts = [data[span] for span in spans]
        end = spans[-1].stop
        place, count = run(
            "find_text",
            [*texts, data[end : end + SOUGHT_BYTES_MAX] if is_cut else b""],
            sum(map(len, texts)),
            np.array([(span.start, span.stop) for span in spans], np.int64),
            *(self.text, len(self.text), bool(self.label), room),
            *(Output(np.int64, room), Output(np.uint32, 1)),
        )
        return place[: count[0]].copy()


def _pieces(spans: Sequence[slice]) -> Iterator[tuple[list[slice], bool]]:
    """Yield spans in groups of about PIECE_BYTES, and whether the last one is cut."""
    piece, size_bytes = [], 0
    for span in spans:
        for start in range(span.start, span.stop, PIECE_BYTES):
            piece.append(slice(start, end := min(start + PIECE_BYTES, span.stop)))
            size_bytes += end - start
            if size_bytes >= PIECE_BYTES:
                yield piece, end < span.stop
                piece, size_bytes = [], 0
    if piece:
        yield piece, False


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
        if sought is None:
            return batch
        offsets, data = offsets_of(lines), np.frombuffer(lines.buffers()[2], np.uint8)
        span = slice(int(offsets[0]), int(offsets[-1]))
        places = sought.places_in(data, [span], len(lines))
        if places is None:
            return batch
        return replace(batch.take(sought.rows_at(offsets, places)), found=sought.found)
