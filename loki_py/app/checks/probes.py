"""Check in the background what no request may have touched for a long time."""

import asyncio
from collections.abc import Awaitable, Callable

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.tasks import TaskService
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import LokiError

PERIOD_S = 15.0
RETRY_S = 3.0

SILENT_S = 10
"""A check that takes this long counts as failed."""

FAILURES_MIN = 2
"""How many checks in a row must fail; one timeout on a busy machine means little."""


class Probe(TaskService):
    """Repeats a check. Used on one event loop.

    Args:
        check: raises LokiError or OSError if something is wrong.
    """

    is_essential = False

    def __init__(self, check: Callable[[], Awaitable[None]], clock: Clock) -> None:
        self._check, self._clock = check, clock
        self._began_ns: int | None = None
        self._failures, self._error = 0, ""

    @property
    def error(self) -> str:
        """What is wrong; empty if nothing is."""
        if self._failures >= FAILURES_MIN:
            return self._error
        now_ns, began_ns = self._clock.monotonic_ns(), self._began_ns
        if began_ns is not None and now_ns - began_ns > SILENT_S * NS_PER_S:
            return self._error or f"no response for {SILENT_S} s"
        return ""

    async def _run(self) -> None:
        while True:
            self._began_ns = self._clock.monotonic_ns()
            try:
                await self._check()
            except (LokiError, OSError) as error:
                self._failures, self._error = self._failures + 1, str(error)
            else:
                self._failures, self._error = 0, ""
            self._began_ns = None
            await asyncio.sleep(RETRY_S if self._failures else PERIOD_S)
