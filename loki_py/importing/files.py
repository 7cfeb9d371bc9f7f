"""Recognize a file by its content, and decode it into batches of entries. Blocking."""

import re
import tempfile
from collections.abc import Iterator
from contextlib import closing
from itertools import chain
from typing import BinaryIO, cast

import polars as pl

from loki_py.base.encoding.text import in_utf8
from loki_py.config.limits import Limits
from loki_py.importing import assembly, line_formats, otlp_files, tables
from loki_py.importing.line_formats import LineFile
from loki_py.importing.lines import lines_of
from loki_py.importing.options import FileOptions, Format, NotALog, Notes, Unreadable
from loki_py.importing.sources import Source
from loki_py.importing.unpacking import chunks_of
from loki_py.model.batch import EntryBatch

SNIFF_BYTES = 8 << 10

_ARCHIVE = re.compile(rb"PK\x03\x04|.{257}ustar", re.DOTALL)
_JOURNAL_FILE = b"LPKSHHRH"
_CONTROL = re.compile(rb"[\x00-\x06\x0e-\x1a\x1c-\x1f]")
_ZEROS = re.compile(rb"^\0+|\0{16,}")
"""NUL bytes left in a text file by a power cut, or by truncating it while open."""
_JSON_ARRAY = re.compile(rb'\s*(?:\{\s*"Records"\s*:\s*)?\[\s*\{\s*"')
_ENDINGS = re.compile(
    r"(?i)(?:[-._](?:[0-9][-0-9T_]*|gz|zst|bz2|xz|log|txt|out|jsonl?|ndjson|[ct]sv|parquet))+$"
)
_SERVICE_LABELS = {"service_name", *Limits().discover_service_name}


def batches_of(
    source: Source, options: FileOptions, notes: Notes
) -> Iterator[EntryBatch]:
    """Yield the entries of a file; decoding is deterministic.

    Raises:
        NotALog: it is binary.
        Unreadable, OSError: after the entries that could be read.
    """
    with closing(source.open()) as file:
        chunks = chunks_of(file, notes, ratio_max=options.ratio_max)
        head = next(chunks, b"")
        chunks, kind = chain([head], chunks), options.format
        if kind is Format.OTLP or (kind is Format.AUTO and otlp_files.is_otlp(head)):
            notes.recognized |= {"format": Format.OTLP, "time": "of each record"}
            yield from otlp_files.batches_of(
                chunks, options.labels, source.modified_ns, notes
            )
            return
        own = LineFile(options, source.modified_ns, notes)
        if kind is Format.PARQUET or (kind is Format.AUTO and head[:4] == b"PAR1"):
            notes.recognized["format"] = Format.PARQUET
            frames = tables.frames_of(_parquet_tables(source, file, chunks, notes), own)
        else:
            frames = _text_frames(source, head, chunks, own)
        yield from assembly.batches_of(
            frames, _labels_of(source, options), options.labels
        )


def _labels_of(source: Source, options: FileOptions) -> dict[str, str]:
    """Return labels derived from the file name; rotated copies get the same service."""
    labels = {"filename": source.name}
    if _SERVICE_LABELS.isdisjoint(name for name, v in options.labels.items() if v):
        *folders, name = source.name.split("/")
        # Use the folder's name if the file name has only numbers and extensions, like
        # the `0.log` that Kubernetes gives each container.
        stem = _ENDINGS.sub("", f"-{name}")[1:] or next(reversed(folders), "")
        labels["service_name"] = stem
    return labels


def _text_frames(
    source: Source, head: bytes, chunks: Iterator[bytes], file: LineFile
) -> Iterator[pl.DataFrame]:
    options, notes = file.options, file.notes
    chunks = in_utf8(chunks, options.encoding)
    start = next(filter(None, chunks), b"")
    chunks = chain([start], chunks)
    # Excel for Mac may end rows with a carriage return alone.
    if start.count(b"\r") > 1 and b"\n" not in start:
        start = start.replace(b"\r", b"\n")
        chunks = (chunk.replace(b"\r", b"\n") for chunk in chunks)
    if options.format is Format.AUTO:
        _check_is_text(head, start)
    if options.format in {Format.AUTO, Format.CSV}:
        is_csv = options.format is Format.CSV or bool(
            options.delimiter or re.search(r"(?i)\.[ct]sv(\.\w+)?$", source.name)
        )
        layout = tables.csv_layout_of(start, delimiter=options.delimiter, is_csv=is_csv)
        if layout is not None:
            notes.recognized["format"] = f"{Format.CSV}, delimiter {layout.delimiter!r}"
            return tables.frames_of(tables.csv_tables(chunks, layout, notes), file)
        if options.format is Format.CSV:
            raise Unreadable("no header row was found; without one, use --format text")
    return line_formats.frames_of(lines_of(chunks, notes), file)


def _check_is_text(head: bytes, text: bytes) -> None:
    """Raise NotALog unless the start of a file, decoded to UTF-8, looks like text."""
    if _ARCHIVE.match(head):
        raise NotALog("it is an archive; unpack it, or save a spreadsheet as CSV")
    if head.startswith(_JOURNAL_FILE):
        raise NotALog("it is a binary journal; import what `journalctl -o json` prints")
    sample = _ZEROS.sub(b"", text)[:SNIFF_BYTES]
    if (text and not sample) or len(_CONTROL.findall(sample)) > len(sample) / 50:
        raise NotALog("it is a binary file; --format text reads it anyway")
    if _JSON_ARRAY.match(sample):
        raise Unreadable(
            "it is one JSON document; import what `jq -c '(.Records? // .)[]'` prints"
        )


def _parquet_tables(
    source: Source, file: BinaryIO, chunks: Iterator[bytes], notes: Notes
) -> Iterator[pl.DataFrame]:
    """Yield a Parquet file's tables.

    Parquet is read from its end, so input that is compressed or not seekable is first
    copied to a temporary file.
    """
    if file.seekable() and "compression" not in notes.recognized:
        yield from tables.parquet_tables(file)
        notes.read_bytes = source.size_bytes
        return
    with tempfile.TemporaryFile() as copy:
        copy.writelines(chunks)
        yield from tables.parquet_tables(cast("BinaryIO", copy))
