"""Measure what one query uses, over all its scans. Read on the event loop."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import NamedTuple

from loki_py.base.runtime.clock import Clock
from loki_py.querier.context import QueryContext


class Reading(NamedTuple):
    """The figures so far; see `QueryRecord`."""

    waited_ns: int = 0
    read_bytes: int = 0
    memory_bytes: int = 0
    is_waiting: bool = False

    def plus(self, other: Reading) -> Reading:
        return Reading(
            self.waited_ns + other.waited_ns,
            self.read_bytes + other.read_bytes,
            max(self.memory_bytes, other.memory_bytes),
            self.is_waiting or other.is_waiting,
        )


class Meter:
    """The meter of one query."""

    __slots__ = ("_began_ns", "_clock", "_contexts", "_ended", "_queued", "_remote")

    def __init__(self, clock: Clock) -> None:
        self._clock, self._began_ns = clock, clock.monotonic_ns()
        self._ended = self._remote = Reading()
        self._contexts: list[QueryContext] = []
        self._queued: list[int] = []

    def elapsed_ns(self) -> int:
        return self._clock.monotonic_ns() - self._began_ns

    @contextmanager
    def waiting(self) -> Iterator[None]:
        self._queued.append(queued_ns := self.elapsed_ns())
        try:
            yield
        finally:
            self._queued.remove(queued_ns)
            self._ended = self._ended.plus(Reading(self.elapsed_ns() - queued_ns))

    @contextmanager
    def scanning(self, context: QueryContext) -> Iterator[None]:
        self._contexts.append(context)
        try:
            yield
        finally:
            self._contexts.remove(context)
            self._ended = self._ended.plus(_reading_of(context))

    def note_remote(self, reading: Reading) -> None:
        """Replace the figures of the part that a worker runs for us."""
        self._remote = reading

    def end_remote(self) -> None:
        self._ended = self._ended.plus(self._remote._replace(is_waiting=False))
        self._remote = Reading()

    def reading(self) -> Reading:
        total = self._ended.plus(self._remote)
        for context in self._contexts:
            total = total.plus(_reading_of(context))
        for queued_ns in self._queued[:1]:
            total = total.plus(Reading(self.elapsed_ns() - queued_ns, is_waiting=True))
        return total


current_meter: ContextVar[Meter | None] = ContextVar("current_meter", default=None)


def _reading_of(context: QueryContext) -> Reading:
    read_bytes = max(context.read_bytes, context.decoded_bytes)
    return Reading(0, read_bytes, context.memory.peak_bytes)
