"""Checkpoints: where long work lets the scheduler pause or cancel it.

Pure code calls `checkpoint`; `base/runtime/scheduler.py` decides what happens then.
"""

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
