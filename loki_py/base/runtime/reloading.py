"""Read files again periodically while the process runs."""

import asyncio
import traceback
from collections.abc import Callable, Mapping

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.base.runtime.tasks import TaskService
from loki_py.errors import ConfigInvalid

_log = logger_of("reloading")


def failure_text(error: Exception) -> str:
    """Return the log message for a file that failed to load.

    For an unexpected error, only its type and source location are given, because its
    message may quote secrets from the file.
    """
    if isinstance(error, ConfigInvalid):
        return str(error)
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return f"{type(error).__name__} at {frame.filename}:{frame.lineno}"


class ReloadStatus:
    """Records whether each file, or other source of settings, could last be read.

    Attributes:
        errors: why the last attempt failed, by the name of the source.
    """

    def __init__(self, registry: CollectorRegistry) -> None:
        self.errors: dict[str, str] = {}
        new = Metrics(registry, "loki_py_reload_")
        self._succeeded = new.gauge(
            "successful",
            "Whether the last reload of the files was successful.",
            "what",
        )
        self._succeeded_at = new.gauge(
            "success_timestamp_seconds",
            "When the files were last read successfully.",
            "what",
        )
        self._failures = new.counter("failures", "Failed reloads of the files.", "what")

    def note_success(self, what: str) -> None:
        self.errors.pop(what, None)
        self._succeeded.labels(what).set(1)
        self._succeeded_at.labels(what).set_to_current_time()

    def note_failure(self, what: str, text: str) -> None:
        self.errors[what] = text
        self._succeeded.labels(what).set(0)
        self._failures.labels(what).inc()


class Reloader(TaskService):
    """Calls each function in `loads` at startup and then once per period.

    A failure at startup aborts the startup. Later failures are logged and counted.
    """

    def __init__(
        self,
        loads: Mapping[str, Callable[[], None]],
        *,
        period_ns: int,
        status: ReloadStatus,
    ) -> None:
        self._loads, self._status = loads, status
        self._period_s = period_ns / 1e9

    async def start(self) -> None:
        for what in self._loads:
            self._load(what)
        await super().start()

    async def _run(self) -> None:
        while self._loads:
            await asyncio.sleep(self._period_s)
            for what in self._loads:
                try:
                    self._load(what)
                except Exception as error:  # noqa: BLE001  # the file may be fixed
                    _log.error("not reloaded", what=what, error=failure_text(error))

    def _load(self, what: str) -> None:
        try:
            self._loads[what]()
        except Exception as error:
            self._status.note_failure(what, failure_text(error))
            raise
        self._status.note_success(what)
