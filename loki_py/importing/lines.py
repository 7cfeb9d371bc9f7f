"""Split chunks of UTF-8 into columns of lines. Pure."""

from collections.abc import Iterable, Iterator

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.importing.options import Notes, Unreadable
from loki_py.wire.text import texts_of

LINE_BYTES_MAX = 8 << 20
"""The maximum line size. A longer line is skipped without being buffered; the store's
own limit is far lower."""

LINE_ABORT_BYTES = 1 << 30
"""A line of this size aborts the source, because the line may never end."""


def lines_of(
    chunks: Iterable[bytes], notes: Notes, *, line_bytes_max: int = LINE_BYTES_MAX
) -> Iterator[pl.Series]:
    """Yield the whole lines of each chunk, without their line ends.

    Raises: Unreadable for an endless line; any error of `chunks`, in which case the
    truncated line is not yielded.
    """
    buffered: list[bytes] = []
    buffered_bytes = lines_count = 0
    for chunk in chunks:
        first, last = chunk.find(b"\n"), chunk.rfind(b"\n")
        buffered_bytes += len(chunk) if first < 0 else first
        is_long = buffered_bytes > line_bytes_max
        if first < 0:
            buffered = [] if is_long else [*buffered, chunk]
            if buffered_bytes >= LINE_ABORT_BYTES:
                raise Unreadable(f"line {lines_count + 1} has no newline within 1 GiB")
            continue
        if is_long:
            lines_count += 1
            notes.skip(1, _too_long(lines_count, buffered_bytes, line_bytes_max))
        whole = (
            [chunk[first + 1 : last + 1]] if is_long else [*buffered, chunk[: last + 1]]
        )
        buffered, buffered_bytes = [chunk[last + 1 :]], len(chunk) - last - 1
        if len(lines := _split(b"".join(whole), notes)):
            lines_count += len(lines)
            yield lines
    if buffered_bytes > line_bytes_max:
        notes.skip(1, _too_long(lines_count + 1, buffered_bytes, line_bytes_max))
    elif buffered_bytes:
        yield _split(b"".join([*buffered, b"\n"]), notes)


def _too_long(number: int, size_bytes: int, bytes_max: int) -> str:
    return f"line {number} has {size_bytes:,} bytes; the limit is {bytes_max:,}"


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
    lines = pl.Series("line", text).str.strip_suffix("\n").str.strip_suffix("\r")
    # After a crash, a file system may leave zeros before the next line.
    return lines.str.strip_chars_start("\0") if b"\0" in data else lines
