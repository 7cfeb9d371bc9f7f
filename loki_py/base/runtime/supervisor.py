"""Log and count the failures of background tasks; end the process if one is fatal."""

import asyncio
from collections.abc import Callable
from typing import Any

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.base.runtime.tasks import FAILURE_KEY, TaskFailure
from loki_py.errors import LokiError

OTHER_TASKS = "other"
"""The name for failures that asyncio reports itself, such as those of callbacks."""

_log = logger_of("supervisor")


class Supervisor:
    """The exception handler of a server's event loop; the first service to start.

    Args:
        on_fatal: called with the reason why the process must exit.
    """

    def __init__(
        self, registry: CollectorRegistry, on_fatal: Callable[[str], None]
    ) -> None:
        self._on_fatal = on_fatal
        self._failures = Metrics(registry, "loki_py_").counter(
            "task_failures", "Unexpected exceptions in background tasks.", "task"
        )

    async def start(self) -> None:
        asyncio.get_running_loop().set_exception_handler(self._handle)

    async def stop(self) -> None:
        """Do nothing: failures are handled until the event loop ends."""

    def _handle(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        failure, error = context.get(FAILURE_KEY), context.get("exception")
        if failure is None:
            # Such as a broken connection, or work that failed after its client left.
            if error is None or isinstance(error, LokiError | OSError):
                loop.default_exception_handler(context)
                return
            fields = {"context": context["message"]}
            failure = TaskFailure(OTHER_TASKS, error, is_fatal=False, fields=fields)
        if failure.is_fatal:  # first, because logging may fail for the same reason
            kind = type(error).__name__
            self._on_fatal(f"background task {failure.task} failed with {kind}")
        self._failures.labels(failure.task).inc()
        _log.error(
            "background task failed",
            task=failure.task,
            exiting=str(failure.is_fatal).lower(),
            **failure.fields,
            exc_info=error,
        )
