"""Find syslog messages in datagrams and TCP streams, with `syslog_frames.c`. Pure.

    stream := frame*
    frame  := count " " message[count]  |  message (LF | NUL)        RFC 6587

Each frame chooses its own form; a counted message begins with `<`. A datagram is one
message. Trailing line ends are removed, and empty messages are dropped.

A line that begins with neither a priority nor syslog's time continues a message with a
priority that ended with LF. It is joined to that if both arrive together and fit into
one message; otherwise it is a frame of its own, with the same header.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from loki_py.base.kernels.sandbox import Output, run
from loki_py.base.time_units import NS_PER_S

FURTHER_LINES_NS_MAX = 10 * NS_PER_S
"""A line that arrives longer after a message does not continue it."""

_OPEN, _CLOSED, _DATAGRAM = range(3)


@dataclass(slots=True)
class StreamState:
    """What a connection's next bytes continue; `frames_of` updates it.

    Attributes:
        rest: the start of an incomplete frame.
        skip: what is left of a truncated message, in the kernel's encoding.
        header: the start of the message that further lines continue.
        header_ns: when that arrived.
    """

    rest: bytes = b""
    skip: int = 0
    header: bytes = b""
    header_ns: int = 0


class Segment(NamedTuple):
    """A datagram, or the next bytes of a connection.

    Attributes:
        address: of the sender.
        stream: None for a datagram.
        is_last: the connection has closed, which ends its last message.
    """

    data: bytes
    address: str
    stream: StreamState | None = None
    is_last: bool = False


class Frames(NamedTuple):
    """Whole messages.

    Attributes:
        spans: for each, its start, end and segment; then the start and end of the text
            with its header, which differ only for further lines.
        unframed_count: the priorities, such as `<14>`, in what was cut off from lines.
            Each is taken for a message whose sender writes no line ends.
    """

    data: bytes
    spans: npt.NDArray[np.uint32]
    truncated_count: int
    unframed_count: int


def frames_of(
    segments: Sequence[Segment], *, message_bytes_max: int, now_ns: int
) -> Frames:
    """Return the messages that these segments complete; longer ones are truncated.

    A connection may have only one of the segments.
    """
    parts, described = [], []
    for data, _, stream, is_last in segments:
        if stream is None:
            parts.append(data)
            described.append((len(data), _DATAGRAM, 0, 0))
            continue
        if now_ns - stream.header_ns > FURTHER_LINES_NS_MAX:
            stream.header = b""
        parts.append(b"".join((stream.header, stream.rest, data)))
        kind = _CLOSED if is_last else _OPEN
        described.append((len(parts[-1]), kind, stream.skip, len(stream.header)))
    data, count = b"".join(parts), len(segments)
    frames_max = len(data) // 2 + count
    left, counts, spans = run(
        "frame_syslog",
        *(data, np.array(described, np.uint32), count, message_bytes_max),
        *(Output(np.uint32, length) for length in (4 * count, 3, 5 * frames_max)),
    )
    end = 0
    for segment, part, (size, skip, header_start, header_end) in zip(
        segments, parts, left.reshape(-1, 4).tolist(), strict=True
    ):
        start, end = end, end + len(part)
        if stream := segment.stream:
            if header_start >= start + len(stream.header):
                stream.header_ns = now_ns
            stream.rest, stream.skip = data[end - size : end], skip
            stream.header = data[header_start:header_end]
    return Frames(data, spans.reshape(-1, 5)[: counts[0]].copy(), *counts[1:].tolist())
