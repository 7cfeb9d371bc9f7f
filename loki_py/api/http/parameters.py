"""Request parameters that several routes share, with their parsers and descriptions.

A parser raises an error with Loki's message at once, so the first invalid parameter
decides the response. Route functions therefore declare parameters in the order in which
Loki checks them. If a parameter depends on another, as `start` does on `end`, a single
FastAPI dependency reads both.
"""

import math
import re
from contextlib import suppress
from typing import Annotated, Literal, NamedTuple

from fastapi import Depends, Query
from pydantic import BeforeValidator, WithJsonSchema

from loki_py.api.http.requests import LokiRequest
from loki_py.base.encoding.rfc3339 import parse_rfc3339
from loki_py.base.time_units import HOUR_NS, NS_PER_MS, NS_PER_S
from loki_py.errors import ValidationFailed
from loki_py.logql.literals import TextInvalid, parse_prometheus_duration
from loki_py.model.labels import quote

LIMIT_DEFAULT = 100
SINCE_DEFAULT_NS = HOUR_NS
POINTS_MAX = 11_000

INT64_MAX = (1 << 63) - 1
INT64_MIN = -(1 << 63)
UINT32_MAX = (1 << 32) - 1

_INTEGER = re.compile(r"[+-]?[0-9]+")
_FLOAT = re.compile(
    r"[+-]?(?:(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:e[+-]?[0-9]+)?|inf(?:inity)?|nan)",
    re.IGNORECASE,
)
_WHOLE_TIME = re.compile(r".{10}T.{8}([.,]\d+)?(Z|[+-]..:..)")
"""Unlike `parse_rfc3339`, Loki requires the seconds and the offset."""


def parse_time(text: str, *, default_ns: int) -> int:
    """Parse float seconds, an integer or an RFC 3339 time into unix nanoseconds.

    An integer of up to ten characters means seconds; a longer one means nanoseconds.

    Raises: ValidationFailed.
    """
    if not text:
        return default_ns
    if "." in text and _FLOAT.fullmatch(text):
        seconds = float(text)
        if not math.isfinite(seconds):
            return INT64_MAX if seconds > 0 else INT64_MIN
        fraction, whole = math.modf(seconds)
        return _clamped(int(whole) * NS_PER_S + round(fraction * 1_000) * NS_PER_MS)
    if _INTEGER.fullmatch(text):
        number = _int64_of(text, "strconv.ParseInt")
        return _clamped(number * NS_PER_S) if len(text) <= 10 else number
    if _WHOLE_TIME.fullmatch(text):
        with suppress(ValueError):
            return _clamped(parse_rfc3339(text))
    raise ValidationFailed(f"strconv.ParseInt: parsing {quote(text)}: invalid syntax")


def _int64_of(digits: str, parser: str) -> int:
    # `int` refuses thousands of digits, which would be out of range anyway.
    number = int(digits) if len(digits) <= 40 else INT64_MAX + 1
    if INT64_MIN <= number <= INT64_MAX:
        return number
    raise ValidationFailed(f"{parser}: parsing {quote(digits)}: value out of range")


def _clamped(time_ns: int) -> int:
    return max(INT64_MIN, min(INT64_MAX, time_ns))


def parse_duration(text: str) -> int:
    """Parse a Prometheus duration, such as `5m`, `1h30m` or `0`, into nanoseconds."""
    try:
        return parse_prometheus_duration(text)
    except TextInvalid as error:
        raise ValidationFailed(str(error)) from None


def parse_seconds_or_duration(text: str) -> int:
    """Parse float seconds or a Prometheus duration into nanoseconds."""
    if _FLOAT.fullmatch(text):
        duration_ns = float(text) * NS_PER_S
        if math.isnan(duration_ns):
            return INT64_MIN
        if not INT64_MIN <= duration_ns <= INT64_MAX:
            raise ValidationFailed(
                f"cannot parse {quote(text)} to a valid duration. It overflows int64"
            )
        return min(int(duration_ns), INT64_MAX)
    try:
        return parse_duration(text)
    except ValidationFailed:
        raise ValidationFailed(
            f"cannot parse {quote(text)} to a valid duration"
        ) from None


def parse_limit(text: str, *, default: int = LIMIT_DEFAULT) -> int:
    if not text:
        return default
    limit = parse_integer(text)
    if limit <= 0:
        raise ValidationFailed("limit must be a positive value")
    return min(limit, UINT32_MAX)


def parse_integer(text: str) -> int:
    if not _INTEGER.fullmatch(text):
        raise ValidationFailed(f"strconv.Atoi: parsing {quote(text)}: invalid syntax")
    return _int64_of(text, "strconv.Atoi")


def switch(name: str, *, default: bool) -> BeforeValidator:
    """Return the parser of a parameter that is `true` or `false`."""

    def parse(text: str) -> bool:
        if text not in {"", "true", "false"}:
            raise ValidationFailed(f"{name} is {text!r}; expected true or false")
        return text == "true" if text else default

    return BeforeValidator(parse)


def parse_direction(text: str) -> str:
    """Return `backward`, where the newest entries come first, or `forward`."""
    direction = text.lower() or "backward"
    if direction not in {"backward", "forward"}:
        raise ValidationFailed(f"invalid direction '{text}'")
    return direction


def parse_step(text: str, range_ns: int) -> int:
    """Return the step in nanoseconds; the default gives about 250 points per range."""
    step_ns = max(range_ns // NS_PER_S // 250, 1) * NS_PER_S
    if text:
        step_ns = parse_seconds_or_duration(text)
    if step_ns <= 0:
        raise ValidationFailed(
            "zero or negative query resolution step widths are not accepted."
            " Try a positive integer"
        )
    if range_ns // step_ns > POINTS_MAX:
        raise ValidationFailed(
            "exceeded maximum resolution of 11,000 points per time series."
            " Try increasing the value of the step parameter"
        )
    return step_ns


_INT32_MAX = (1 << 31) - 1
POSITIVE = WithJsonSchema({"type": "integer", "minimum": 1, "maximum": _INT32_MAX})


LogQl = Annotated[str, Query(description="A LogQL query. Required.")]
Selector = Annotated[
    str, Query(description='A selector such as `{app="api"}`. Default: all streams.')
]
Limit = Annotated[
    int,
    BeforeValidator(parse_limit),
    POSITIVE,
    Query(description="Largest number of entries or series. Default: 100."),
]
LineLimit = Annotated[
    int,
    BeforeValidator(parse_limit),
    POSITIVE,
    Query(description="Lines that are examined. Default: 100."),
]
Direction = Annotated[
    Literal["backward", "forward"],
    BeforeValidator(parse_direction),
    Query(
        description="`backward` (default): newest entries first; `forward`: oldest"
        " first."
    ),
]
Step = Annotated[
    str,
    Query(
        description="Distance between points, in seconds or as a duration. Default:"
        " depends on the range."
    ),
]


class Times(NamedTuple):
    """A time range, [start_ns, end_ns)."""

    start_ns: int
    end_ns: int


Start = Annotated[
    str,
    Query(
        description="Start of the range: unix seconds, nanoseconds, or RFC 3339."
        " Default: an hour before `end`."
    ),
]
_END = "End of the range, exclusive; inclusive for labels and series. Default: now."
End = Annotated[str, Query(description=_END)]
Since = Annotated[
    str, Query(description="A duration such as `1h30m`, instead of `start`.")
]


async def times_of(
    request: LokiRequest, start: Start = "", end: End = "", since: Since = ""
) -> Times:
    """Parse the time range.

    By default, the range starts `since` before its end, or 1 hour if `since` is absent.
    """
    now_ns = request.now_ns()
    name = "since"
    try:
        since_ns = parse_duration(since) if since else SINCE_DEFAULT_NS
        name = "end"
        end_ns = parse_time(end, default_ns=now_ns)
        name = "start"
        start_ns = parse_time(start, default_ns=min(end_ns, now_ns) - since_ns)
    except ValidationFailed as error:
        raise ValidationFailed(f"could not parse '{name}' parameter: {error}") from None
    request.note_times(start_ns, end_ns)
    return Times(start_ns, end_ns)


async def ordered_times_of(
    request: LokiRequest, start: Start = "", end: End = "", since: Since = ""
) -> Times:
    """Return start and end, and check that the start is not after the end.

    `times_of` is called directly, not through `Depends`, because each FastAPI
    dependency makes every query slower.

    Raises: ValidationFailed.
    """
    times = await times_of(request, start, end, since)
    if times.end_ns < times.start_ns:
        raise ValidationFailed(
            "end timestamp must not be before or equal to start time"
        )
    return times


AnyTimes = Annotated[Times, Depends(times_of)]
OrderedTimes = Annotated[Times, Depends(ordered_times_of)]
