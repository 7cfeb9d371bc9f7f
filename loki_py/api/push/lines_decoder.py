"""Decode a body of text, logfmt or JSON lines with the import's decoders."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import NamedTuple

from loki_py.api.push.lines_parameters import LinesParameters
from loki_py.base.encoding.text import in_utf8
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.config.limits import Limits
from loki_py.config.zones import parse_zone
from loki_py.distributor.preparation import with_lines_truncated
from loki_py.errors import ValidationFailed
from loki_py.importing import assembly
from loki_py.importing.content import is_binary
from loki_py.importing.formats import pushed_lines
from loki_py.importing.formats.context import FileContext
from loki_py.importing.formats.lines import lines_of
from loki_py.importing.notes import Notes
from loki_py.importing.options import DateOrder, FileOptions, Unreadable
from loki_py.importing.times.file_times import FILE_TIME
from loki_py.model.batch import EntryBatch, concat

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
    chunks: Iterable[bytes], given: LinesParameters, limits: Limits, now_ns: int
) -> DecodedLines:
    """Decode a decompressed body, but stop once it exceeds the tenant's burst.

    Raises: ValidationFailed.
    """
    options = FileOptions(
        zone=parse_zone(given.timezone),
        date_order=DateOrder(given.date_order),
        time_field=given.time_field,
        time_format=FILE_TIME if given.time == "arrival" else "",
        joins_lines=given.multiline,
    )
    notes = Notes()
    file = FileContext.of(options, notes, lambda: now_ns, is_live=False)
    frames = pushed_lines.frames_of(lines_of(_text_of(chunks), notes), file)
    batches, size_bytes = [], 0
    try:
        for batch in assembly.batches_of(
            frames, given.labels(), {}, notes.lines, is_live=False
        ):
            batches.append(batch)
            size_bytes += _rate_bytes_of(batch, limits)
            if size_bytes > limits.ingestion_burst_bytes:
                return DecodedLines(None, [], size_bytes)
    except Unreadable as error:
        raise ValidationFailed(_with_parameters(str(error))) from None
    if notes.problems:
        raise ValidationFailed(f"nothing was stored: {notes.problems[0]}")
    if not batches:
        return DecodedLines(None, [])
    batch = concat([replace(each, streams=batches[0].streams) for each in batches])
    batches.clear()  # frees a copy of all lines
    # Otherwise a line without a time would make older lines "too far behind".
    batch = batch.take(batch.timestamp_ns.argsort(kind="stable"))
    return DecodedLines(batch, [*map(_with_parameters, notes.warnings)])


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
