"""The process's own logs: one event per line on standard error, as logfmt or JSON."""

import json
import logging
import re
import sys
from dataclasses import dataclass, field
from typing import Any, Literal

import structlog
from structlog.typing import EventDict, Processor

from loki_py.base.time_units import NS_PER_S

LEVELS = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warn": logging.WARNING,
    "error": logging.ERROR,
}
AUDIT = "audit"
"""The component whose events are written at every level."""

_KEY_ORDER = ["ts", "level", "component", "msg"]
_NEEDS_QUOTES = re.compile(r'[ ="]')
_LEVEL_OF_METHOD = {
    "critical": "error",
    "exception": "error",
    "warning": "warn",
    "notset": "debug",
}


@dataclass(slots=True)
class LogLevel:
    """The level below which events are dropped; may be changed while running.

    An event with `at_any_level=True` is never dropped.

    Attributes:
        counts: the events that were not dropped, by level.
    """

    name: str = "info"
    counts: dict[str, int] = field(default_factory=lambda: dict.fromkeys(LEVELS, 0))

    def set(self, name: str) -> None:
        """Drop events below `name` from now on.

        Raises: ValueError, with the same message as Loki.
        """
        if name not in LEVELS:
            raise ValueError(f'unrecognized log level "{name}"')
        self.name = name

    def __call__(self, _logger: Any, method: str, event: EventDict) -> EventDict:
        """Add the level to an event, or drop the event (a structlog processor)."""
        level = event["level"] = _LEVEL_OF_METHOD.get(method, method)
        is_kept = event.pop("at_any_level", False) or event.get("component") == AUDIT
        if LEVELS[level] < LEVELS[self.name] and not is_kept:
            raise structlog.DropEvent
        self.counts[level] += 1
        return event


def configure_logs(
    level: str, *, log_format: Literal["logfmt", "json"] = "logfmt"
) -> LogLevel:
    """Send our events, and those of libraries, to standard error.

    Returns the level, so that it can be changed later.
    """
    log_level = LogLevel()
    log_level.set(level)
    render: Processor = (
        structlog.processors.JSONRenderer() if log_format == "json" else _as_logfmt
    )
    structlog.configure(
        processors=[
            log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True, key="ts"),
            structlog.processors.format_exc_info,
            structlog.processors.EventRenamer("msg"),
            render,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(logging.DEBUG),
        logger_factory=structlog.WriteLoggerFactory(file=sys.stderr),
        cache_logger_on_first_use=True,
    )
    logging.basicConfig(level=logging.WARNING, handlers=[_LibraryEvents()], force=True)
    return log_level


def logger_of(component: str) -> structlog.typing.FilteringBoundLogger:
    """Return a logger whose events name the component."""
    logger: structlog.typing.FilteringBoundLogger = structlog.get_logger(
        component=component
    )
    return logger


@dataclass(slots=True)
class Throttle:
    """Allows one event per period and counts the dropped ones.

    For events that clients cause: a flood of them must not become a flood of
    log lines.
    """

    period_ns: int = NS_PER_S
    _next_ns: int = 0
    _dropped: int = 0

    def take(self, now_ns: int) -> int | None:
        """Return None if this event must be dropped.

        Otherwise return how many events were dropped since the last allowed event.
        """
        if now_ns < self._next_ns:
            self._dropped += 1
            return None
        dropped, self._dropped = self._dropped, 0
        self._next_ns = now_ns + self.period_ns
        return dropped


class _LibraryEvents(logging.Handler):
    """Turns a library's log record into one of our events."""

    def emit(self, record: logging.LogRecord) -> None:
        logger_of(record.name).log(
            record.levelno, record.getMessage(), exc_info=record.exc_info
        )


def _as_logfmt(_logger: Any, _method: str, event: EventDict) -> str:
    """Print an event so that `| logfmt` returns its values; structlog's does not."""
    ordered = {**dict.fromkeys(_KEY_ORDER), **event}
    return " ".join(f"{key}={_logfmt_value(value)}" for key, value in ordered.items())


def _logfmt_value(value: object) -> str:
    """Escape newlines and control characters: events may contain client input."""
    if isinstance(value, bool):
        return json.dumps(value)
    text = "" if value is None else str(value)
    if text.isprintable() and not _NEEDS_QUOTES.search(text):
        return text
    quoted = json.dumps(text, ensure_ascii=False)
    return "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in quoted)
