"""Sets of a group's streams, as integers: bit n stands for label set n.

A group of any size is then routed and counted with a few operations per ingester. Pure.
"""

import numpy as np

from loki_py.model.results import Mask

type StreamSet = int


def set_of_range(start: int, end: int) -> StreamSet:
    return (1 << end) - (1 << start)


def set_of_mask(mask: Mask) -> StreamSet:
    return int.from_bytes(np.packbits(mask, bitorder="little").tobytes(), "little")


def mask_of(streams: StreamSet, count: int) -> Mask:
    """Return bool[count], true for the streams in the set."""
    data = np.frombuffer(streams.to_bytes(-(-count // 8), "little"), np.uint8)
    return np.unpackbits(data, count=count, bitorder="little").view(np.bool_)


def positions_of(streams: StreamSet) -> list[int]:
    positions: list[int] = mask_of(streams, streams.bit_length()).nonzero()[0].tolist()
    return positions


class StreamCounter:
    """Counts in how many of the added sets each stream is.

    Attributes:
        at_least: for each count up to `count_max`, the streams that have reached it.
    """

    __slots__ = ("at_least",)

    def __init__(self, everything: StreamSet, count_max: int) -> None:
        self.at_least = [everything] + [0] * count_max

    def add(self, streams: StreamSet) -> None:
        at_least = self.at_least
        for count in range(len(at_least) - 1, 0, -1):
            at_least[count] |= at_least[count - 1] & streams
