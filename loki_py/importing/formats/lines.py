"""Split chunks of UTF-8 into columns of lines. Pure."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.importing.formats.context import NUMBER
from loki_py.importing.notes import Notes, Skip
from loki_py.importing.options import Unreadable
from loki_py.wire.text import texts_of

LINE_BYTES_MAX = 8 << 20
"""The maximum line size. A longer line is skipped without being buffered; the store's
own limit is far lower."""

LINE_ABORT_BYTES = 1 << 30
"""A line of this size aborts the source, because the line may never end."""


def lines_of(
    chunks: Iterable[bytes], notes: Notes, *, line_bytes_max: int = LINE_BYTES_MAX
) -> Iterator[pl.DataFrame]:
    """Yield and count each chunk's whole lines, as the columns `line` and NUMBER.

    An empty chunk, which is a pipe's pause, gives an empty batch.

    Raises: Unreadable for an endless line; any error of `chunks`, in which case the
    truncated line is not yielded.
    """
    buffered: list[bytes] = []
    buffered_bytes, counter = 0, _LineCounter(notes, line_bytes_max)
    for chunk in chunks:
        first, last = chunk.find(b"\n"), chunk.rfind(b"\n")
        buffered_bytes += len(chunk) if first < 0 else first
        is_long = buffered_bytes > line_bytes_max
        if not chunk:
            yield counter.numbered(b"")
        elif first < 0:
            buffered = [] if is_long else [*buffered, chunk]
            if buffered_bytes >= LINE_ABORT_BYTES:
                raise Unreadable(
                    f"{notes.unit} {counter.count + 1} has no newline within 1 GiB"
                )
        else:
            parts = [*buffered, chunk[: last + 1]]
            if is_long:
                counter.skip_long_line()
                parts = [chunk[first + 1 : last + 1]]
            buffered, buffered_bytes = [chunk[last + 1 :]], len(chunk) - last - 1
            if whole := b"".join(parts):
                yield counter.numbered(whole)
    if buffered_bytes > line_bytes_max:
        counter.skip_long_line()
    elif buffered_bytes:
        yield counter.numbered(b"".join([*buffered, b"\n"]))


@dataclass(slots=True)
class _LineCounter:
    notes: Notes
    line_bytes_max: int
    count: int = 0

    def numbered(self, data: bytes) -> pl.DataFrame:
        lines = _split(data, self.notes)
        numbers = self.count + 1 + np.arange(len(lines))
        self.count += len(lines)
        self.notes.lines.read += len(lines)
        return pl.DataFrame({"line": lines, NUMBER: numbers})

    def skip_long_line(self) -> None:
        self.count += 1
        self.notes.lines.read += 1
        why = f"skipped: it is longer than {self.line_bytes_max:,} bytes"
        self.notes.lose([self.count], Skip.TOO_LONG, why)


def _split(data: bytes, notes: Notes) -> pl.Series:
    ends = np.flatnonzero(np.frombuffer(data, np.uint8) == ord("\n")) + 1
    buffers = [None, pa.py_buffer(np.append(0, ends)), pa.py_buffer(data)]
    binary = pa.Array.from_buffers(pa.large_binary(), len(ends), buffers)
    try:
        text = binary.cast(pa.large_string())
    except pa.ArrowInvalid:
        notes.warn(
            "bytes that are not UTF-8 are stored as \ufffd; --encoding names another "
            "encoding, such as cp1252"
        )
        text = texts_of(binary)
    lines = pl.Series("line", text).str.strip_suffix("\n")
    lines = lines.str.strip_suffix("\r") if b"\r" in data else lines
    # After a crash, a file system may leave zeros before the next line.
    return lines.str.strip_chars_start("\0") if b"\0" in data else lines
