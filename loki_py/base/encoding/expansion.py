"""Limit and reserve memory before input expands, by decompression or repetition."""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeAlias

from loki_py.errors import BodyTooLarge

Reserve: TypeAlias = Callable[[int], None]
"""Is called with a number of bytes before they are allocated; raises to refuse them."""


def unreserved(_size_bytes: int) -> None:
    """The `Reserve` of a caller that shares no memory limit with others."""


class ExpansionTooLarge(BodyTooLarge):
    """Input would expand beyond the limit of its `Expansion`."""


@dataclass(slots=True)
class Expansion:
    """Counts the bytes to which one input expands."""

    bytes_max: int = sys.maxsize
    reserve: Reserve = unreserved
    size_bytes: int = 0

    def add(self, size_bytes: int) -> None:
        """Count and reserve bytes that the caller is about to allocate.

        Raises: ExpansionTooLarge; what `reserve` raises.
        """
        self.size_bytes += size_bytes
        if self.size_bytes > self.bytes_max:
            raise ExpansionTooLarge(
                f"request body too large: {self.size_bytes} bytes, "
                f"limit: {self.bytes_max} bytes"
            )
        self.reserve(size_bytes)
