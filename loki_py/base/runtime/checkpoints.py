"""Checkpoints: where long work lets the scheduler pause or cancel it.

Pure code calls `checkpoint`; `base/runtime/scheduler.py` decides what happens then.
It calls `reserve` for memory whose size only it can know.
"""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Protocol


class Preemptible(Protocol):
    """The job that the current task or thread works for."""

    @property
    def tenant(self) -> str:
        """The tenant that the job belongs to; "" if it has none."""
        ...

    def checkpoint(self) -> None:
        """Wait while other jobs have priority; raise if this job was cancelled."""
        ...


current_job: ContextVar[Preemptible | None] = ContextVar("current_job", default=None)


def checkpoint() -> None:
    """Let other tenants go first. Call it every few milliseconds of work.

    Raises: ClientGone if the request has ended.
    """
    job = current_job.get()
    if job is not None:
        job.checkpoint()


current_reserve = ContextVar[Callable[[int], None] | None]("reserve", default=None)


def reserve(size_bytes: int) -> None:
    """Tell the current query, if any, that this thread's work takes so much memory.

    Raises: what makes the query wait for memory, and start again.
    """
    if (own := current_reserve.get()) is not None:
        own(size_bytes)
