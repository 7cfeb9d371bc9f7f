"""Long work is done in pieces; between two of them it may be made to wait, or end.

This keeps one tenant from holding up another, and stops work for a client that has
left. Cuts and flushes wait in the same way, but are never ended. Pure.
"""

from contextvars import ContextVar
from typing import Protocol


class Asks(Protocol):
    """The request that the current task or thread works for; see `runtime/turns.py`."""

    @property
    def tenant(self) -> str:
        """Whose request it is; "" for none."""
        ...

    def next_piece(self) -> None:
        """Wait while other tenants have their turn; raise if the request has ended."""
        ...


asks: ContextVar[Asks | None] = ContextVar("asks", default=None)


def next_piece() -> None:
    """Say that a piece of work is done and another follows.

    Others wait for as long as a piece takes: it should be some milliseconds.

    Raises: ClientGone if the request has ended.
    """
    asker = asks.get()
    if asker is not None:
        asker.next_piece()
