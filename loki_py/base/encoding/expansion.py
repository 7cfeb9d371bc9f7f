"""Limit and reserve memory before input expands, by decompression or repetition."""

import sys
from collections.abc import Callable
from dataclasses import dataclass

from loki_py.errors import BodyTooLarge

STEP_BYTES = 1 << 20

OBJECT_BYTES = 64
"""A low estimate of the memory that a message or a value takes as a Python object."""

ENTRY_BYTES = 96
"""The memory that validating, routing and storing an entry takes, beside its text."""

LABEL_SET_BYTES = 1_536
"""The memory that a new stream of a push takes, apart from its labels."""

type Reserve = Callable[[int], None]
"""Is called with a number of bytes before they are allocated; raises to refuse them."""


def unreserved(_size_bytes: int) -> None:
    """The `Reserve` of a caller that shares no memory limit with others."""


def in_steps(reserve: Reserve) -> Reserve:
    """Return a `Reserve` that passes amounts on once they add up to STEP_BYTES."""
    pending_bytes = 0

    def add(size_bytes: int) -> None:
        nonlocal pending_bytes
        pending_bytes += size_bytes
        if pending_bytes >= STEP_BYTES:
            due_bytes, pending_bytes = pending_bytes, 0
            reserve(due_bytes)

    return add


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
