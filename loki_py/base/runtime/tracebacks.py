"""Free what a failed or cancelled request has held, without a garbage collection.

An exception refers to the frames that it has passed. If one of them refers to the task
or future that has the exception, all their variables stay until the next collection.
"""

from asyncio import CancelledError

from loki_py.errors import LokiError


def drop_tracebacks(error: BaseException) -> None:
    """Detach the frames from an exception and its causes; log it before."""
    waiting, seen = [error], set[int]()
    while waiting:
        if id(each := waiting.pop()) not in seen:
            seen.add(id(each))
            each.__traceback__ = None
            waiting += filter(None, (each.__cause__, each.__context__))
            if isinstance(each, BaseExceptionGroup):
                waiting += each.exceptions


def drop_expected_tracebacks(error: BaseException | None) -> None:
    """Like `drop_tracebacks`, unless the log will need them to show a bug."""
    if isinstance(error, LokiError | CancelledError):
        drop_tracebacks(error)
