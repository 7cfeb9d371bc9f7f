"""Decode a body of text, logfmt or JSON lines with the import's decoders."""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np
import polars as pl

from loki_py.api.push.lines_parameters import LinesParameters
from loki_py.base.encoding.text import in_utf8
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.config.limits import Limits
from loki_py.config.zones import parse_zone
from loki_py.distributor.preparation import with_lines_truncated
from loki_py.errors import ValidationFailed
from loki_py.importing import assembly
from loki_py.importing.content import is_binary, text_frames
from loki_py.importing.formats import pushed_lines
from loki_py.importing.formats.context import FileContext
from loki_py.importing.formats.lines import lines_of
from loki_py.importing.notes import Notes
from loki_py.importing.options import DateOrder, FileOptions, NoTimeFound, Unreadable
from loki_py.importing.times.file_times import FILE_TIME
from loki_py.model.batch import EntryBatch, concat
from loki_py.model.labels import LabelSet
from loki_py.wire.label_text import check_count
from loki_py.wire.push.columns import COUNTS_MAX

CHUNK_BYTES = 256 << 10

_OPTION = re.compile(r"--([a-z-]+)")


class DecodedLines(NamedTuple):
    """The entries of a body in order of time, or None; and doubts about their times.

    Attributes:
        refused_bytes: if decoding stopped at the burst, the size of the lines so far.
    """

    batch: EntryBatch | None
    warnings: list[str]
    refused_bytes: int = 0


def decode_lines(
    read: Callable[[], Iterable[bytes]],
    given: LinesParameters,
    limits: Limits,
    now_ns: int,
) -> DecodedLines:
    """Decode a body as the import does, but stop once it exceeds the tenant's burst.

    A sender cannot be asked for an option. So where an import would stop or leave
    something out, each line is read alone, with a warning.

    Args:
        read: returns the decompressed body.

    Raises: ValidationFailed.
    """
    options = FileOptions(
        zone=parse_zone(given.timezone),
        date_order=DateOrder(given.date_order),
        time_field=given.time_field,
        time_format=FILE_TIME if given.time == "arrival" else "",
        joins_lines=given.multiline,
    )
    file = FileContext.of(options, Notes(), lambda: now_ns, is_pushed=True)
    try:
        text = _text_of(read())
        return _decoded(text_frames(next(text, b""), text, file), file, given, limits)
    except Unreadable as error:
        file = FileContext.of(options, Notes(), lambda: now_ns, is_pushed=True)
        if not isinstance(error, NoTimeFound):
            file.notes.warn(f"each line was read alone, because {error}")
    frames = pushed_lines.frames_of(lines_of(_text_of(read()), file.notes), file)
    try:
        return _decoded(frames, file, given, limits)
    except Unreadable as error:
        raise ValidationFailed(
            f"nothing was stored: {_with_parameters(str(error))}"
        ) from None


def _decoded(
    frames: Iterable[pl.DataFrame],
    file: FileContext,
    given: LinesParameters,
    limits: Limits,
) -> DecodedLines:
    """Raises: Unreadable, also if a line would be left out."""
    notes = file.notes
    labels = given.labels()
    batches = []
    size_bytes = 0
    for batch in assembly.batches_of(frames, {}, labels, notes.lines, is_live=False):
        if batch.metadata and not limits.allow_structured_metadata:
            raise Unreadable("its fields would be structured metadata, which is off")
        batches.append(batch)
        size_bytes += _rate_bytes_of(batch, limits)
        if size_bytes > limits.ingestion_burst_bytes:
            return DecodedLines(None, [], size_bytes)
        check_count(notes.lines.entries, what="lines", count_max=COUNTS_MAX["entries"])
    if notes.problems:
        raise Unreadable(notes.problems[0])
    if not batches:
        return DecodedLines(None, [])
    batch = _joined(batches)
    batches.clear()  # frees a copy of all lines
    # Otherwise a line without a time would make older lines "too far behind".
    batch = batch.take(batch.timestamp_ns.argsort(kind="stable"))
    return DecodedLines(batch, [*map(_with_parameters, notes.warnings)])


def _joined(batches: Sequence[EntryBatch]) -> EntryBatch:
    """Concatenate batches that each have their own list of streams."""
    positions: dict[LabelSet, int] = {}
    numbers = [
        [positions.setdefault(labels, len(positions)) for labels in each.streams]
        for each in batches
    ]
    streams = [*positions]
    return concat(
        [
            replace(each, streams=streams, stream=np.array(own, np.uint32)[each.stream])
            for each, own in zip(batches, numbers, strict=True)
        ]
    )


def _rate_bytes_of(batch: EntryBatch, limits: Limits) -> int:
    """Return the size of the lines after long ones are truncated or refused."""
    sizes = with_lines_truncated(batch, batch.line_bytes(), limits)[0].line_bytes()
    bytes_max = limits.line_bytes_max
    return int(sizes.sum(where=sizes <= bytes_max if bytes_max else True))


def _text_of(body: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the body as chunks of UTF-8."""
    chunks = (
        data[at : at + CHUNK_BYTES]
        for data in body
        for at in range(0, len(data), CHUNK_BYTES)
    )
    for number, chunk in enumerate(filter(None, in_utf8(chunks))):
        if not number and not chunk.isascii() and is_binary(chunk):
            raise ValidationFailed(
                "the body is not text; if it is compressed, send Content-Encoding"
            )
        checkpoint()
        yield chunk


def _with_parameters(message: str) -> str:
    """Name our parameters in the import's advice; drop advice on other options."""
    fact, _, advice = message.rpartition("; ")
    if not fact:
        return message
    for option in _OPTION.findall(advice):
        if (name := option.replace("-", "_")) not in LinesParameters.model_fields:
            return fact
        advice = advice.replace(f"--{option}", f"the parameter {name}")
    return f"{fact}; {advice}"
