"""A handler for `logging` that never delays the program."""

import logging
import multiprocessing
import os
import sys
import threading
from collections.abc import Callable, Mapping
from multiprocessing.util import Finalize
from typing import TypeAlias

from loki_py.client.bodies import key_of
from loki_py.client.connection import Server, certificate_of
from loki_py.client.delivery import THREAD_NAME, Bounds, Counts, Delivery

Metadata: TypeAlias = Callable[[logging.LogRecord], Mapping[str, str]]

TIMEOUT_S = 10.0
REGISTER_S_MAX = 0.05
"""How long the first record after `close` waits for a running `logging.config` call."""

_RECORD_FIELDS = frozenset(vars(logging.makeLogRecord({}))) | {
    "message",
    "asctime",
    "taskName",
}


def metadata_of(record: logging.LogRecord) -> dict[str, str]:
    """Return a record's level, logger name and `extra` fields, as strings."""
    found = {"level": record.levelname.lower(), "logger": record.name}
    for name, value in vars(record).items():
        if name not in _RECORD_FIELDS and value is not None:
            found[name] = str(value)
    return found


class LokiHandler(logging.Handler):
    """Sends records to a store in batches, from a background thread.

        logging.getLogger().addHandler(
            LokiHandler("http://127.0.0.1:3100", {"service_name": "shop"})
        )

    Logging never waits and never raises. Records that do not fit into the queue are
    dropped, and counted in `counts`. Failed batches are retried with exponential
    backoff, but batches that the store refuses as invalid are dropped. `flush`, `close`
    and program exit wait for the store for a limited time. After a fork, the child has
    its own queue.

    A record that arrives after `close` reopens the handler. This is needed because
    `logging.config`, which uvicorn and Django call at startup, closes all handlers but
    leaves most of them attached to their loggers.

    Equal records of the same microsecond get timestamps a nanosecond apart, so that
    each is stored.
    """

    def __init__(
        self,
        url: str,
        labels: Mapping[str, str],
        *,
        tenant: str | None = None,
        token: str | None = None,
        auth: tuple[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        ca_file: str | None = None,
        timeout_s: float = TIMEOUT_S,
        metadata: Metadata = metadata_of,
        bounds: Bounds = Bounds(),  # noqa: B008  # frozen
        level: int | str = logging.NOTSET,
        cert_file: str | None = None,
        key_file: str | None = None,
    ) -> None:
        """Create the handler; it connects when the first record is sent.

        Args:
            labels: the stream's labels. Put values that vary into `metadata` instead.
            metadata: returns the structured metadata of a record.

        The other arguments are those of `Client`.
        """
        super().__init__(level)
        if not labels:
            raise ValueError("a stream needs at least one label")
        # `auth` is a list, not a tuple, if it comes from a logging configuration file.
        self._server = Server(
            url=url,
            tenant=tenant,
            token=token,
            auth=None if auth is None else (auth[0], auth[1]),
            headers=headers or {},
            ca_file=ca_file,
            certificate=certificate_of(cert_file, key_file),
            timeout_s=timeout_s,
        )
        self._key = key_of(labels)
        self._metadata = metadata
        self._bounds = bounds
        self._newest_ns = 0
        self._was_closed = False
        self._shutdown_hook: _ShutdownHook | None = None
        self._start_delivery()

    def _start_delivery(self) -> None:
        self._pid = os.getpid()
        self._delivery = Delivery(self._server, self._bounds)
        self._has_reported = self._has_finalizer = False

    @property
    def counts(self) -> Counts:
        """The delivery counters for the records of this process."""
        return self._delivery.counts

    def handle(self, record: logging.LogRecord) -> bool:
        """Handle a record, unless the delivery thread logged it.

        urllib3 logs each push, and sending that record would cause another push.
        """
        if threading.current_thread().name == THREAD_NAME:
            return False
        return super().handle(record)

    def emit(self, record: logging.LogRecord) -> None:
        """Queue a record."""
        try:
            if os.getpid() != self._pid:
                # The thread and its queue exist only in the parent.
                self._start_delivery()
            elif self._delivery.is_closed:
                self._delivery, self._has_reported = self._delivery.reopened(), False
            if self._was_closed:
                self._was_closed = False
                self._register_again()
            if not self._has_finalizer and multiprocessing.parent_process():
                # multiprocessing children skip `atexit`, and so `logging.shutdown`.
                Finalize(None, self.close, exitpriority=0)
                self._has_finalizer = True
            line = _storable(self.format(record))
            metadata = {
                name: _storable(value) for name, value in self._metadata(record).items()
            }
            stamp = str(self._timestamp_ns(record))
            self._delivery.offer((self._key, (stamp, line, metadata)))
            self._report_once()
        except Exception:  # noqa: BLE001  # logging must not crash the program
            self.handleError(record)

    def flush(self) -> None:
        """Send the queued records; wait for a limited time."""
        if os.getpid() == self._pid:
            self._delivery.flush()

    def close(self) -> None:
        """Flush, and end the thread and the connections."""
        self._was_closed = True
        if os.getpid() == self._pid:
            self._delivery.close()
            self._report_once()
        super().close()

    def _register_again(self) -> None:
        """Create a `_ShutdownHook` on a separate, non-daemon thread.

        Creating the hook takes the global lock of `logging`. The calling thread holds
        the handler's lock in `emit`, so it could deadlock with another thread that logs
        while holding the global lock.
        """

        def register() -> None:
            self._shutdown_hook = _ShutdownHook(self)

        thread = threading.Thread(target=register, name="loki_py-exit", daemon=False)
        thread.start()
        thread.join(REGISTER_S_MAX)

    def _timestamp_ns(self, record: logging.LogRecord) -> int:
        created_ns = round(record.created * 1_000_000) * 1000
        self._newest_ns = max(created_ns, self._newest_ns + 1)
        return self._newest_ns

    def _report_once(self) -> None:
        """Print once on standard error that records are lost, and why."""
        counts = self._delivery.counts
        lost = counts.dropped + counts.refused + counts.undelivered
        if not lost or self._has_reported or not logging.raiseExceptions:
            return
        self._has_reported = True
        why = str(
            self._delivery.last_error or "they arrive faster than they can be sent"
        )
        if sys.stderr is not None:
            # The text may come from the server, and must not control the terminal.
            reason = why if why.isprintable() else ascii(why)
            sys.stderr.write(f"loki_py: log records are lost: {reason}\n")


class _ShutdownHook(logging.Handler):
    """Closes another handler when `logging.shutdown` runs at program exit.

    `logging.config` clears the list of handlers that `logging.shutdown` closes, and a
    handler is added to that list only when it is created.
    """

    def __init__(self, handler: logging.Handler) -> None:
        super().__init__()
        self._handler = handler

    def close(self) -> None:
        assert self._handler.lock is not None
        with self._handler.lock:
            self._handler.close()
        super().close()


def _storable(text: str) -> str:
    """Replace characters that UTF-8 cannot encode with question marks."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return text.encode("utf-8", "replace").decode()
    return text
