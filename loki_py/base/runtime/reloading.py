"""Read files again while the process runs, once they have stopped changing."""

import asyncio
import errno
import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.base.runtime.tasks import TaskService, in_own_thread
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import ConfigInvalid

SETTLE_S = 1.0
"""How long a file must stay unchanged before it is used."""

EMPTIED_FACTOR = 5
"""An emptied file must stay so for longer: `command > file` empties it at once, and
fills it when the command has its result."""

SETTLE_ATTEMPTS_MAX = 5

type Contents = tuple[bytes, ...]

_log = logger_of("reloading")


def read_settled(paths: Sequence[Path], known: Contents = ()) -> Contents:
    """Return what files contain after none of them has changed for SETTLE_S. Blocking.

    The first half of a file that is being written can be valid, and mean something
    else than the whole.

    Args:
        known: the contents that are in use; they are returned without waiting. Others
            are then watched for all of SETTLE_S, whatever the files' timestamps say.

    Raises: OSError, also if the files keep changing.
    """
    for _ in range(SETTLE_ATTEMPTS_MAX):
        marks = [*map(mark_of, paths)]
        contents = tuple(path.read_bytes() for path in paths)
        if contents == known:
            return known
        is_emptied = contents.count(b"") > known.count(b"")
        known_s = SETTLE_S * (EMPTIED_FACTOR if is_emptied else 1)
        if wait_s := known_s if known else settling_s(paths):
            time.sleep(wait_s)
        changed = [
            p for p, mark in zip(paths, marks, strict=True) if mark_of(p) != mark
        ]
        if not changed:
            return contents
    raise OSError(errno.EBUSY, "File keeps changing", str(changed[0]))


def settling_s(paths: Sequence[Path]) -> float:
    """Return how long until all these files or folders are SETTLE_S old; 0 if they are.

    A timestamp far in the future says nothing about a writer, and is ignored.
    """
    left_s = 0.0
    for path in paths:
        with suppress(OSError):  # reading it reports that
            left_s = max(left_s, SETTLE_S - abs(time.time() - path.stat().st_mtime))
    return left_s


def mark_of(path: Path) -> tuple[int, int, int]:
    """Return a value that changes when the file does. Raises: OSError."""
    found = path.stat()
    return found.st_mtime_ns, found.st_size, found.st_ino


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
    The functions run on a thread, one at a time, so they may call `read_settled`.
    """

    def __init__(
        self,
        loads: Mapping[str, Callable[[], None]],
        *,
        period_ns: int,
        status: ReloadStatus,
    ) -> None:
        self._loads, self._status = loads, status
        self._period_s = period_ns / NS_PER_S

    async def start(self) -> None:
        for what in self._loads:
            await self._load(what)
        await super().start()

    async def _run(self) -> None:
        while self._loads:
            await asyncio.sleep(self._period_s)
            for what in self._loads:
                try:
                    await self._load(what)
                except Exception as error:  # noqa: BLE001  # the file may be fixed
                    _log.error("not reloaded", what=what, error=failure_text(error))

    async def _load(self, what: str) -> None:
        try:
            await in_own_thread(self._loads[what], name="reload")
        except Exception as error:
            self._status.note_failure(what, failure_text(error))
            raise
        self._status.note_success(what)
