"""Search many lines at once for the strings that a pipeline needs, with `search.c`."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from loki_py.base.encoding.string_views import is_viewed
from loki_py.base.kernels.sandbox import Output, run
from loki_py.logql.exec.frame import metadata_sources
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.required_strings import Clause
from loki_py.model.batch import EntryBatch, joined_arrays, offsets_of
from loki_py.model.labels import LabelSet
from loki_py.scan.line_search import SEARCHED_ROWS_MIN, Hits, Span, Terms
from loki_py.scan.prefilter import Prefilter
from loki_py.scan.spec import Columns, Scan

NEEDLE_BYTES_MAX = 64
"""The maximum length of a search string (needle), to bound the cost of a false hit.

For a longer string, only its end is searched for.
"""

CASE_BIT = 0x20
"""The bit in which upper and lower case differ in ASCII."""

SLICE_BYTES = 4 << 20
"""About this many bytes are searched per call, so their copy stays in the CPU cache."""

COMMON_RATIO = 0.5
"""A search string is no longer used once it occurs in this fraction of the searched
lines."""


@dataclass(slots=True)
class _KernelNeedle:
    """Strings to search for with the kernel; implements `scan.line_search.Needle`.

    Attributes:
        strings: a line must contain one of them.
        label: set if the string is the value of this parsed label. Lines with a
            backslash or U+FFFD then pass too, since they may encode the value
            differently.
        found: a string that every matching line is known to contain, or "".
        case_bit: CASE_BIT if case is ignored, else 0.
    """

    strings: Sequence[bytes]
    label: str = ""
    found: str = ""
    case_bit: int = 0
    is_common: bool = False

    @classmethod
    def of(cls, label: str, text: str) -> _KernelNeedle:
        is_exact = not label and len(text.encode()) <= NEEDLE_BYTES_MAX
        return cls([text.encode()[-NEEDLE_BYTES_MAX:]], label, text if is_exact else "")

    @classmethod
    def of_clause(cls, clause: Clause) -> _KernelNeedle:
        ends = (text.encode()[-NEEDLE_BYTES_MAX:] for text in clause)
        return cls(
            [bytes(b | CASE_BIT for b in end) for end in ends], case_bit=CASE_BIT
        )

    @property
    def size_bytes(self) -> int:
        return min(map(len, self.strings))

    @property
    def terms(self) -> Terms:
        strings = b"".join(bytes([len(each)]) + each for each in self.strings)
        return strings, len(strings), self.case_bit, bool(self.label)

    def note_hits(self, hits_count: int, rows_count: int) -> None:
        self.is_common |= hits_count >= COMMON_RATIO * rows_count > 0

    def hits_in(self, buffer: pa.Buffer, spans: Sequence[Span]) -> Hits | None:
        data = memoryview(buffer)
        rows, views, searched = [], [], 0
        for group in _slices(spans):
            sizes = [(len(offsets) - 1, start) for start, offsets in group]
            count = sum(size for size, _ in sizes)
            _, row, view, (found,) = run(
                "find_lines",
                [data[start + at.item(0) : start + at.item(-1)] for start, at in group],
                [offsets for _, offsets in group],
                *(np.array(sizes, np.int64), len(group), searched),
                *self.terms,
                Output(np.uint8, count),
                *(Output(np.int64, count), Output(np.uint32, 4 * count)),
                Output(np.uint32, 1),
            )
            rows.append(row[:found].copy())
            views.append(view.reshape(-1, 4)[:found].copy())
            searched += count
        self.note_hits(sum(map(len, rows)), searched)
        if self.is_common:
            return None
        return Hits(joined_arrays(rows), joined_arrays(views), self.found)


def _slices(spans: Sequence[Span]) -> Iterator[list[Span]]:
    """Yield the spans in groups of about SLICE_BYTES, split at line boundaries."""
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
    """Searches lines for the longest string that a query's filters require.

    Strings that turn out to occur in too many lines (COMMON_RATIO) are skipped.
    Implements `scan.line_search.LineSearch`.
    """

    def __init__(self, prefilter: Prefilter) -> None:
        pairs = [*(("", text) for text in prefilter.literals), *prefilter.parsed]
        needles = [_KernelNeedle.of(*pair) for pair in pairs]
        needles += (
            _KernelNeedle.of_clause(each.strings)
            for each in prefilter.lines
            if each.is_worth_searching and not each.is_exact
        )
        self._needles = sorted(needles, key=lambda needle: -needle.size_bytes)
        self._tables = StreamTables()

    def needle_for(
        self, streams: Sequence[LabelSet], metadata_names: Collection[str] | None
    ) -> _KernelNeedle | None:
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


def with_search(scan: Scan) -> Columns:
    """Return the scan's columns, with a search if its prefilter allows one."""
    if not scan.prefilter.is_searchable:
        return scan.columns
    return replace(scan.columns, search=LiteralSearch(scan.prefilter))
