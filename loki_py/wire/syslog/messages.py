"""Parse syslog messages into columns, with `syslog_messages.c`. Pure.

    message := ["<" priority ">"] (rfc5424 | rfc3164 | coded)
    rfc5424 := "1" time host program procid msgid ("-" | element+) [line]
    element := "[" id["@" number] (name '="' value '"')* "]"
    rfc3164 := [[cisco | "1"] time [":" | [time] host [host]]] [tag] line
    coded   := [time] cisco [uptime ":"] "%" facility "-" digit "-" text
    cisco   := [number ":"] [host ":"] [number ":"] [card ":"]
    tag     := program ["[" procid "]"] ":"
    time    := date clock [zone]

Spaces separate the parts. No message is invalid: what is not recognized stays in its
line.
"""

from collections.abc import Iterable
from datetime import UTC, datetime
from itertools import batched
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from loki_py.base.encoding.words import Bytes
from loki_py.base.kernels.sandbox import Output, run
from loki_py.base.time_units import NS_PER_S
from loki_py.model.batch import Rows, Timestamps
from loki_py.wire.push.columns import copied_texts
from loki_py.wire.syslog.frames import Frames

NO_TIME, KNOWN_ZONE, NO_ZONE, NAMED_ZONE = range(4)

_FIELDS = 6
_NAME_EXTRA_BYTES = 64 + len("__99")
"""What a parameter's name can gain: its element's id, and a suffix if it repeats."""


class Messages(NamedTuple):
    """The parts of messages; a missing string is empty.

    Attributes:
        priority: facility * 8 + severity, or 255.
        zone: with NO_ZONE or NAMED_ZONE, `time_ns` is the local time read as UTC. The
            name is the last word in capitals of `stamp`.
        pairs: row, name and value of the parameters in structured data.
        stamp: the time as it was written.
    """

    priority: Bytes
    zone: Bytes
    time_ns: Timestamps
    pairs: tuple[Rows, pa.LargeStringArray, pa.LargeStringArray]
    stamp: pa.LargeStringArray
    host: pa.LargeStringArray
    program: pa.LargeStringArray
    procid: pa.LargeStringArray
    msgid: pa.LargeStringArray
    line: pa.LargeStringArray


def messages_of(frames: Frames, now_ns: int, zone_names: Iterable[str]) -> Messages:
    """Parse one or more messages.

    Args:
        now_ns: supplies the year of dates without one.
        zone_names: the words that are a zone if they follow a time.
    """
    data, spans, rows = frames.data, frames.spans, len(frames.spans)
    today = datetime.fromtimestamp(now_ns // NS_PER_S, UTC)
    calendar = today.year, today.month, f"{' '.join(zone_names)} \0".encode()
    codes = np.frombuffer(data, np.uint8)
    pairs_max = sum(int(np.count_nonzero(codes == mark)) for mark in b"=]")
    # Further lines repeat their header, and an empty element is shorter than its value.
    start, first_start, first_end = spans[:, 0], spans[:, 3], spans[:, 4]
    repeated_bytes = (first_end - first_start).sum(where=first_start != start)
    text = Output(np.uint8, len(data) + int(repeated_bytes) + pairs_max)
    byte = Output(np.uint8, rows)
    by_row, by_pair = Output(np.int64, rows + 1), Output(np.int64, pairs_max + 1)
    names = Output(np.uint8, len(data) + pairs_max * _NAME_EXTRA_BYTES)
    (pairs,), priority, zone, time_ns, pair_row, *columns = run(
        "parse_syslog",
        *(data, spans, rows, *calendar),
        *(Output(np.uint32, 1), byte, byte, by_row, by_pair),
        *(names, by_pair, text, by_pair, *(text, by_row) * _FIELDS),
    )
    # Each column of texts is two outputs: its bytes, and their offsets.
    name_bytes, name_offsets, value_bytes, value_offsets, *columns = columns
    parameters = (
        pair_row[:pairs].copy(),
        copied_texts(name_bytes, name_offsets, int(pairs)),
        copied_texts(value_bytes, value_offsets, int(pairs)),
    )
    fields = batched(columns, 2, strict=True)
    texts = (copied_texts(content, offsets, rows) for content, offsets in fields)
    return Messages(
        priority.copy(), zone.copy(), time_ns[:rows].copy(), parameters, *texts
    )
