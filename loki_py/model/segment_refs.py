"""How a block file names the WAL segments whose entries it holds."""

from typing import NamedTuple


class SegmentRef(NamedTuple):
    """The first `size_bytes` bytes of one segment.

    Numbers are used again after files were lost, so the random seed in the segment's
    header is part of its identity. The size matters because a backup can hold only the
    beginning of a segment.
    """

    number: int
    seed: int
    size_bytes: int
