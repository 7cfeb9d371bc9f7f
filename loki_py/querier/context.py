"""The state shared by all parts of one running query."""

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextvars import Token
from dataclasses import dataclass, field
from typing import Any, Self

from loki_py.base.runtime.checkpoints import checkpoint, current_reserve
from loki_py.base.runtime.tracebacks import drop_expected_tracebacks
from loki_py.config.limits import Limits
from loki_py.errors import ClientGone
from loki_py.querier import limits as rules
from loki_py.querier.memory import Reservation


@dataclass(slots=True, eq=False)
class QueryContext:
    """One attempt to run a query. Its threads stop when its `with` block ends.

    Attributes:
        limits: for the checks on chunks and bytes read; None to skip these checks.
        memory: the query's reservation in the shared memory budget.
        explain: whether the plan is recorded for the response.
        decoded_bytes: like `read_bytes`, but of our own tasks, and from their start.
    """

    tenant: str
    limits: Limits | None = None
    memory: Reservation = field(default_factory=Reservation)
    explain: bool = False
    decoded_bytes: int = 0
    _expected_bytes: int = 0
    _read_bytes: dict[int, int] = field(default_factory=dict)
    _has_ended: bool = False  # `_ended.done()` would take a lock at each checkpoint
    _ended: Future[Any] = field(default_factory=Future)
    _outer: Token[Callable[[int], None] | None] | None = None

    def __enter__(self) -> Self:
        self._outer = current_reserve.set(self._reserve)
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _: object) -> None:
        drop_expected_tracebacks(error)
        self._has_ended = True
        self._ended.set_result(None)
        assert self._outer is not None
        current_reserve.reset(self._outer)
        self._outer = None

    def _reserve(self, size_bytes: int) -> None:
        self.memory.set(threading.current_thread(), size_bytes)

    @property
    def read_bytes(self) -> int:
        """The bytes of the lines that all leaves have read so far."""
        return sum(self._read_bytes.copy().values())

    def checkpoint(self) -> None:
        """Let the threads of other tenants run.

        Raises: ClientGone if the query has ended.
        """
        if self._has_ended:
            raise ClientGone("the query has ended")
        checkpoint()

    def result_of[T](self, future: Future[T]) -> T:
        """Wait for a future, but not beyond the end of the query."""
        if not future.done():
            wait((future, self._ended), return_when=FIRST_COMPLETED)
        self.checkpoint()
        return future.result()

    def wait_for_any(self, futures: Sequence[Future[Any]]) -> None:
        """Wait until one of the futures is done, or the query has ended."""
        if futures:
            wait((*futures, self._ended), return_when=FIRST_COMPLETED)

    def expect(self, *, chunks_count: int, line_bytes: int) -> None:
        """Record the index's estimate of what a leaf will read, and check the limits.

        Raises: QueryLimitExceeded.
        """
        self._expected_bytes += line_bytes
        if self.limits is not None:
            rules.check_chunks(self.limits, chunks_count)
            rules.check_bytes(self.limits, self._expected_bytes)

    def note_read(self, leaf_id: int, line_bytes: int) -> None:
        """Record how much a leaf has read so far.

        Raises: QueryLimitExceeded.
        """
        self._read_bytes[leaf_id] = line_bytes
        if self.limits is not None:
            rules.check_bytes(self.limits, self.read_bytes)
