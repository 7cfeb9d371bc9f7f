"""How a block file names the WAL segments whose entries it holds."""

from typing import NamedTuple


class SegmentRef(NamedTuple):
    """The first `size_bytes` bytes of one segment.

    Segment numbers are reused after files are lost, so the random seed in the segment's
    header is part of its identity. The size matters because a backup may have captured
    just the beginning of a segment.

    Attributes:
        crc: set only for a damaged segment: the checksum of all its bytes, to tell it
            from an intact copy. Block files never refer to a damaged segment.
    """

    number: int
    seed: int
    size_bytes: int
    crc: int | None = None
