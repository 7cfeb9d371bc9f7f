"""Parse timestamps into columns of numbers, without deciding what they leave open.

*Stamps* are a frame with one row for each string that has a timestamp:

    row                   the position of the string
    prefix, rest          the text before the timestamp, and two characters after it
    first, middle, last   the date's parts, as in `formats`; `last` is -1 without a year
    clock_s, nanos        the time of day, and its fraction of a second
    has_half, half_s      whether AM or PM follows, and what that has added to `clock_s`
    has_fraction
    zone, doubtful_zone   text or null
    is_valid              whether the date exists in some order, and the time of day too

A unix time has the date 1970-01-01, all its seconds in `clock_s`, and the zone `Z`.
"""

import re
from datetime import datetime
from typing import Any

import numpy as np
import numpy.typing as npt
import polars as pl

from loki_py.base.time_units import DAY_S, HOUR_S, NS_PER_S
from loki_py.importing.options import DateOrder
from loki_py.importing.times.formats import TimeFormat
from loki_py.importing.times.groups import groups_of
from loki_py.importing.times.names import MONTHS

Ints = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]

NO_TIME = int(np.iinfo(np.int64).min)
"""Marks a row without a timestamp."""

NO_YEAR = UNKNOWN_MONTH = -1

OFFSET_STEP_S = 900
"""The offsets of zones, and the times at which they change, are multiples of this."""

_LEAP_YEAR = 2000
"""Stands in for a missing year, so that 29 February is valid."""
_GROUPS = [
    "rest",
    "first",
    "middle",
    "last",
    "hour",
    "minute",
    "second",
    "fraction",
    "millis",
    "half",
    "early_half",
    "zone",
    "doubtful_zone",
    "epoch",
    "lead",
    "digits",
]
_AFTERNOON = "^[PpNn]|下|後|후"


def stamps_of(form: TimeFormat, texts: pl.Series, *, is_field: bool) -> pl.DataFrame:
    """Return the first timestamp of this format in each string that has one.

    Args:
        is_field: the timestamp must be at the start of the string.
    """
    if form.layout:
        parts = _by_strptime(form.layout, texts)
    else:
        parts = groups_of(form, texts, is_field=is_field)
    is_date = "middle" in parts.columns
    numbers = _of_date(parts["middle"]) if is_date else _of_unix_time()
    missing = [
        pl.lit(None, pl.String).alias(n) for n in _GROUPS if n not in parts.columns
    ]
    complete = parts.lazy().with_columns(missing)
    stamps = complete.select(
        "row", "prefix", "rest", "doubtful_zone", **numbers
    ).collect()
    exists = np.logical_or.reduce([days_of(stamps, order)[1] for order in form.orders])
    return stamps.with_columns(
        pl.Series("is_valid", stamps["is_valid"].to_numpy() & exists)
    )


def date_of(stamps: pl.DataFrame, order: DateOrder) -> tuple[Ints, Ints, Ints]:
    """Return year, month and day; the year is NO_YEAR if there is none."""
    first, middle, last = (stamps[n].to_numpy() for n in ("first", "middle", "last"))
    year, month, day = {
        DateOrder.DMY: (last, middle, first),
        DateOrder.MDY: (last, first, middle),
        DateOrder.YMD: (first, middle, last),
    }[order]
    is_short = (year >= 0) & (year < 100)
    return np.where(is_short, (year + 30) % 100 + 1970, year), month, day


def days_of(stamps: pl.DataFrame, order: DateOrder) -> tuple[Ints, Mask]:
    """Like `days_since_1970`; dates without a year are placed in some leap year."""
    year, month, day = date_of(stamps, order)
    return days_since_1970(np.where(year == NO_YEAR, _LEAP_YEAR, year), month, day)


def days_since_1970(year: Ints, month: Ints, day: Ints) -> tuple[Ints, Mask]:
    """Return the days, and whether each date exists."""
    months = (year - 1970) * 12 + month - 1
    first, following = (
        each.astype("datetime64[M]").astype("datetime64[D]").astype(np.int64)
        for each in (months, months + 1)
    )
    days = first + day - 1
    is_valid = (month >= 1) & (month <= 12) & (day >= 1) & (days < following)
    return days, is_valid & (year >= 1700) & (year <= 2250)


def rough_seconds(form: TimeFormat, stamps: pl.DataFrame) -> Ints:
    """Return seconds that suffice to compare formats: no zone, the likeliest order."""
    readings = [days_of(stamps, order) for order in form.orders]
    days, _ = max(readings, key=lambda reading: np.count_nonzero(reading[1]))
    seconds: Ints = days * DAY_S + stamps["clock_s"].to_numpy()
    return seconds


def is_ordered(seconds: Ints) -> bool:
    """Return whether the times mostly ascend, or mostly descend, as a log's own do."""
    steps = np.diff(seconds)
    # Threads and slow requests put lines slightly out of order.
    ups, downs = (np.count_nonzero(each > 60) for each in (steps, -steps))
    return bool(min(ups, downs) <= len(steps) / 10)


def is_zone_offset(apart_s: npt.NDArray[Any]) -> Mask:
    """Return which differences may be those of one time in two zones, within 2 s."""
    found: Mask = (apart_s + 2) % OFFSET_STEP_S <= 4
    return found


def _of_date(months: pl.Series) -> dict[str, pl.Expr]:
    hour, minute, second = (_number(name, 0) for name in ("hour", "minute", "second"))
    half = pl.coalesce("half", "early_half")
    has_half = half.is_not_null() & (hour <= 12)
    is_afternoon = half.str.contains(_AFTERNOON).cast(pl.Int64)
    added = pl.when(has_half).then(hour % 12 + 12 * is_afternoon - hour).otherwise(0)
    fraction = pl.coalesce(pl.col("millis").str.zfill(3), "fraction")
    is_version = (
        pl.col("minute").str.len_bytes().eq_missing(1) & pl.col("second").is_null()
    )
    names = (name for name in months.unique() if name and not name.isdecimal())
    named = {name: str(MONTHS.get(name.lower(), UNKNOWN_MONTH)) for name in names}
    return {
        "zone": pl.col("zone"),
        "first": _number("first", 0),
        "middle": pl.col("middle")
        .replace(named)
        .cast(pl.Int64, strict=False)
        .fill_null(UNKNOWN_MONTH),
        "last": _number("last", NO_YEAR),
        "clock_s": (hour + added) * HOUR_S + minute * 60 + second,
        "nanos": fraction.str.pad_end(9, "0").str.head(9).cast(pl.Int64).fill_null(0),
        "has_half": has_half,
        "half_s": added * HOUR_S,
        "has_fraction": fraction.is_not_null(),
        "is_valid": (hour < 24) & (minute < 60) & (second < 61) & ~is_version,
    }


def _of_unix_time() -> dict[str, pl.Expr]:
    """Split unix times of any unit: their first ten digits are the seconds."""
    digits = pl.concat_str("lead", "digits", "epoch", "fraction", ignore_nulls=True)
    unix_ns = digits.str.pad_end(19, "0").str.head(19).cast(pl.Int64)
    return {
        "zone": pl.lit("Z"),
        "first": pl.lit(1, pl.Int64),
        "middle": pl.lit(1, pl.Int64),
        "last": pl.lit(1970, pl.Int64),
        "clock_s": unix_ns // NS_PER_S,
        "nanos": unix_ns % NS_PER_S,
        "has_half": pl.lit(False),
        "half_s": pl.lit(0, pl.Int64),
        "has_fraction": digits.str.len_bytes() > 10,
        "is_valid": pl.lit(True),
    }


def _number(name: str, missing: int) -> pl.Expr:
    return pl.col(name).cast(pl.Int64).fill_null(missing)


def _by_strptime(layout: str, texts: pl.Series) -> pl.DataFrame:
    """Parse each distinct string with the user's format; return the groups."""
    has_year = bool(re.search("%[YyGcx]", layout))
    names = [
        "text",
        "prefix",
        "first",
        "middle",
        "last",
        "hour",
        "minute",
        "second",
        "fraction",
        "zone",
    ]
    rows = []
    for text in texts.drop_nulls().unique():
        given = (text, layout) if has_year else (f"{_LEAP_YEAR} {text}", f"%Y {layout}")
        try:
            found = datetime.strptime(*given)  # noqa: DTZ007  # the zone comes later
        except ValueError:
            continue
        day, month, year, *clock, zone = f"{found:%d %m %Y %H %M %S %f %z}".split(" ")
        year_if_given = year if has_year else None
        rows.append((text, "", day, month, year_if_given, *clock, zone[:5] or None))
    known = pl.DataFrame(rows, dict.fromkeys(names, pl.String), orient="row")
    numbered = pl.DataFrame({"row": np.arange(len(texts)), "text": texts})
    return numbered.join(known, "text", maintain_order="left")
