"""Entries, times and durations."""

import re
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import TypeAlias

NS_PER_S = 1_000_000_000
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)
_UNITS_S = {"ms": 1e-3, "s": 1, "m": 60, "h": 3_600, "d": 86_400, "w": 604_800}
_PART = rf"([0-9]+(?:\.[0-9]+)?)({'|'.join(_UNITS_S)})"

Span: TypeAlias = timedelta | float | str
"""A `timedelta`, a number of seconds, or a text such as `1h30m`."""

Moment: TypeAlias = datetime | int
"""A `datetime` with a time zone, or nanoseconds since 1970."""


@dataclass(frozen=True, slots=True)
class Entry:
    """One log line.

    Attributes:
        labels: the labels of the entry's stream.
        timestamp_ns: nanoseconds since 1970; by default the current time.
        metadata: structured metadata; in query results also the labels that the query's
            parsers extracted from the line.
    """

    labels: Mapping[str, str]
    line: str
    timestamp_ns: int = field(default_factory=time.time_ns)
    metadata: Mapping[str, str] = field(default_factory=dict)

    @property
    def time(self) -> datetime:
        """The timestamp in UTC, rounded down to microseconds."""
        return _EPOCH + self.timestamp_ns // 1000 * _MICROSECOND


def ns_of(moment: Moment) -> int:
    """Return nanoseconds since 1970.

    Raises: ValueError for a `datetime` without a time zone, because the result would
        depend on the machine's time zone.
    """
    if not isinstance(moment, datetime):
        return moment
    if moment.tzinfo is None:
        raise ValueError(f"{moment!r} has no time zone; try .astimezone()")
    return (moment - _EPOCH) // _MICROSECOND * 1000


def ns_of_span(span: Span) -> int:
    """Convert a duration to nanoseconds. Raises: ValueError for other text."""
    if isinstance(span, timedelta):
        return span // _MICROSECOND * 1000
    if not isinstance(span, str):
        return round(span * NS_PER_S)
    if not re.fullmatch(f"(?:{_PART})+", span):
        raise ValueError(f"not a duration such as 90s, 1h30m or 2d: {span!r}")
    parts = re.findall(_PART, span)
    return sum(ns_of_span(float(count) * _UNITS_S[unit]) for count, unit in parts)


def range_of(
    start: Moment | None, end: Moment | None, since: Span | None = None
) -> tuple[int, int]:
    """Return start and end in nanoseconds; `since` counts back from the end.

    The default end is one second from now, to include entries pushed just now.

    Raises: ValueError if both `start` and `since` are given.
    """
    if start is not None and since is not None:
        raise ValueError("give start or since, not both")
    end_ns = time.time_ns() + NS_PER_S if end is None else ns_of(end)
    if start is not None:
        return ns_of(start), end_ns
    return end_ns - ns_of_span("1h" if since is None else since), end_ns
