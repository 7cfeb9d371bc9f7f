"""Find syslog messages in datagrams and TCP streams, with `syslog_frames.c`. Pure.

    stream := frame*
    frame  := count " " message[count]  |  message (LF | NUL)        RFC 6587

Each frame chooses its own form; a counted message begins with `<`. A datagram is one
message. Trailing line ends are removed, and empty messages are dropped.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from loki_py.base.kernels.sandbox import Output, run

_OPEN, _CLOSED, _DATAGRAM = range(3)


@dataclass(slots=True)
class StreamState:
    """What a connection's next bytes continue; `frames_of` updates it.

    Attributes:
        rest: the start of an incomplete frame.
        skip: what is left of a truncated message, in the kernel's encoding.
    """

    rest: bytes = b""
    skip: int = 0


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
    """Whole messages; `spans` has a row of start, end and segment for each.

    Attributes:
        unframed_count: the priorities, such as `<14>`, in what was cut off from lines.
            Each is taken for a message whose sender writes no line ends.
    """

    data: bytes
    spans: npt.NDArray[np.uint32]
    truncated_count: int
    unframed_count: int


def frames_of(segments: Sequence[Segment], *, message_bytes_max: int) -> Frames:
    """Return the messages that these segments complete; longer ones are truncated.

    A connection may have only one of the segments.
    """
    parts, described = [], []
    for data, _, stream, is_last in segments:
        parts.append(stream.rest + data if stream else data)
        kind = _DATAGRAM if stream is None else _CLOSED if is_last else _OPEN
        described.append((len(parts[-1]), kind, stream.skip if stream else 0))
    data, count = b"".join(parts), len(segments)
    frames_max = len(data) // 2 + count
    left, counts, spans = run(
        "frame_syslog",
        *(data, np.array(described, np.uint32), count, message_bytes_max),
        *(Output(np.uint32, length) for length in (2 * count, 3, 3 * frames_max)),
    )
    lefts = left.reshape(-1, 2).tolist()
    for segment, part, (size, skip) in zip(segments, parts, lefts, strict=True):
        if segment.stream:
            segment.stream.rest, segment.stream.skip = part[len(part) - size :], skip
    return Frames(data, spans.reshape(-1, 3)[: counts[0]].copy(), *counts[1:].tolist())
