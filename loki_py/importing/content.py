"""Recognize a file by its content, and decode it into batches of entries. Blocking."""

import re
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import chain
from typing import BinaryIO, cast

import polars as pl

from loki_py.base.encoding.text import in_utf8
from loki_py.config.limits import Limits
from loki_py.importing import archives, assembly
from loki_py.importing.formats import (
    csv_rows,
    json_records,
    line_formats,
    otlp_files,
    parquet_rows,
    pushed_lines,
    tables,
)
from loki_py.importing.formats.context import FileContext
from loki_py.importing.formats.lines import lines_of
from loki_py.importing.notes import Notes
from loki_py.importing.options import FileOptions, Format, NotALog, Unreadable
from loki_py.importing.sources import Source
from loki_py.importing.times.file_times import FILE_TIME
from loki_py.importing.times.formats import HINT
from loki_py.importing.unpacking import CHUNK_BYTES
from loki_py.model.batch import EntryBatch

SNIFF_BYTES = 8 << 10

_JOURNAL_FILE = b"LPKSHHRH"
_CONTROL = re.compile(rb"[\x00-\x06\x0e-\x1a\x1c-\x1f]")
_ZEROS = re.compile(rb"\0{16,}")
"""NUL bytes left in a text file by a power cut, or by truncating it while open."""
_LINE_WITH_TIME = re.compile(rf"(?m)^(?!#).*?(?:{HINT})".encode())
_CSV_ENDING = re.compile(r"(?i)\.[ct]sv(\.\w+)?$")
_ENDINGS = re.compile(
    r"(?i)(?:[-._](?:[0-9][-0-9T_]*|gz|zst|bz2|xz|log|txt|out|jsonl?|ndjson|[ct]sv|parquet))+$"
)
_SERVICE_LABELS = {"service_name", *Limits().discover_service_name}
_JSON_FORMATS = {Format.AUTO, Format.JSON, Format.DOCKER, Format.JOURNAL}


@dataclass(frozen=True, slots=True)
class Content:
    """The unpacked bytes of a file.

    Attributes:
        head: the first of `chunks`.
        file: a seekable file with the same bytes, if there is one.
    """

    head: bytes
    chunks: Iterator[bytes]
    file: BinaryIO | None = None

    @classmethod
    def of(cls, chunks: Iterator[bytes]) -> Content:
        head = next(filter(None, chunks), b"")
        return cls(head, chain([head], chunks))

    @contextmanager
    def seekable(self) -> Iterator[BinaryIO]:
        """Yield a file for a format that is read from its end; it may be a copy."""
        if self.file is not None:
            yield self.file
            return
        with tempfile.TemporaryFile() as copy:
            copy.writelines(self.chunks)
            yield cast("BinaryIO", copy)


def entries_of(
    source: Source, content: Content, options: FileOptions, notes: Notes
) -> Iterator[EntryBatch]:
    """Yield the entries of a file that is no archive; decoding is deterministic.

    Raises: Unreadable or OSError, after the entries that could be read.
    """
    modified_ns = time.time_ns if source.is_live else lambda: source.modified_ns
    file = FileContext.of(options, notes, modified_ns, is_live=source.is_live)
    kind, head = options.format, content.head
    if kind is Format.OTLP or (kind is Format.AUTO and otlp_files.is_otlp(head)):
        notes.recognized |= {"format": Format.OTLP, "time": "of each record"}
        yield from otlp_files.batches_of(
            content.chunks, options.labels, modified_ns, notes
        )
        return
    if kind is Format.PARQUET or (kind is Format.AUTO and head[:4] == b"PAR1"):
        notes.recognized["format"] = Format.PARQUET
        frames = tables.frames_of(_parquet_tables(source, content, notes), file)
    else:
        frames = _file_frames(source, content, file)
    labels = _labels_of(source, options)
    yield from assembly.batches_of(
        frames, labels, options.labels, notes.lines, is_live=source.is_live
    )


def _labels_of(source: Source, options: FileOptions) -> dict[str, str]:
    """Return labels derived from the file name; rotated copies get the same service."""
    labels = {"filename": source.name}
    if _SERVICE_LABELS.isdisjoint(name for name, v in options.labels.items() if v):
        *folders, name = source.name.split("/")
        # Use the folder's name if the file name has only numbers and extensions, like
        # the `0.log` that Kubernetes gives each container.
        stem = _ENDINGS.sub("", f"-{name}")[1:] or next(reversed(folders), "")
        labels["service_name"] = source.service or stem
    return labels


def _parquet_tables(
    source: Source, content: Content, notes: Notes
) -> Iterator[pl.DataFrame]:
    with content.seekable() as file:
        yield from parquet_rows.parquet_tables(file, notes)
    notes.read_bytes = source.size_bytes if content.file else notes.read_bytes


def _file_frames(
    source: Source, content: Content, file: FileContext
) -> Iterator[pl.DataFrame]:
    options = file.options
    chunks = in_utf8(content.chunks, options.encoding)
    start = next(filter(None, chunks), b"")
    if file.is_live and not options.time_format:
        start = _until_first_time(start, chunks)
    if options.format is Format.AUTO:
        _check_is_text(content.head, start)
    is_csv = bool(_CSV_ENDING.search(source.name))
    return text_frames(start, chunks, file, is_named_csv=is_csv)


def text_frames(
    start: bytes,
    rest: Iterator[bytes],
    file: FileContext,
    *,
    is_named_csv: bool = False,
) -> Iterator[pl.DataFrame]:
    """Return the rows of `assembly` for UTF-8 whose format `start` shows.

    Raises: Unreadable.
    """
    options, notes = file.options, file.notes
    chunks: Iterator[bytes] = chain([start], rest)
    # Excel for Mac may end rows with a carriage return alone.
    if start.count(b"\r") > 1 and b"\n" not in start:
        start = start.replace(b"\r", b"\n")
        chunks = (chunk.replace(b"\r", b"\n") for chunk in chunks)
    is_plain = file.is_pushed and options.time_format == FILE_TIME
    may_be_json = options.format in _JSON_FORMATS and not options.time_regex
    if may_be_json and (layout := json_records.json_layout_of(start, file)):
        chunks = json_records.one_per_line(chunks, layout, notes)
    elif options.format in {Format.AUTO, Format.CSV} and not is_plain:
        is_csv = options.format is Format.CSV or bool(options.delimiter or is_named_csv)
        if table := csv_rows.csv_layout_of(start, file, is_csv=is_csv):
            if file.is_pushed and table.start > 1 + start.startswith(
                (b"sep=", b'"sep=')
            ):
                raise Unreadable("the lines above its table would be left out")
            notes.recognized["format"] = f"{Format.CSV}, delimiter {table.delimiter!r}"
            return tables.frames_of(csv_rows.csv_tables(chunks, table, notes), file)
        if options.format is Format.CSV:
            raise Unreadable("no header row was found; without one, use --format text")
    frames_of = pushed_lines.frames_of if is_plain else line_formats.frames_of
    return frames_of(lines_of(chunks, notes), file)


def _until_first_time(start: bytes, chunks: Iterator[bytes]) -> bytes:
    """Read a pipe until a line with a time, other than a comment, shows its format."""
    while len(start) < CHUNK_BYTES:
        found = _LINE_WITH_TIME.search(start)
        if found and re.search(rb"[\n}]", start[found.end() :]):
            break
        if not (chunk := next(filter(None, chunks), b"")):
            break
        start += chunk
    return start


def _check_is_text(head: bytes, text: bytes) -> None:
    """Raise NotALog unless the start of a file, decoded to UTF-8, looks like text."""
    if archives.is_zip(head) or archives.is_tar(head):
        raise NotALog("it is an archive within an archive; unpack the outer one first")
    if head.startswith(_JOURNAL_FILE):
        raise NotALog("it is a binary journal; import what `journalctl -o json` prints")
    if is_binary(text):
        raise NotALog("it is a binary file; --format text reads it anyway")


def is_binary(text: bytes) -> bool:
    """Return whether the start of this UTF-8 has too many control characters."""
    sample = _ZEROS.sub(b"", text.lstrip(b"\0")[: 8 * SNIFF_BYTES])[:SNIFF_BYTES]
    return bool(text and not sample) or len(_CONTROL.findall(sample)) > len(sample) / 50
