"""Detect a file's timestamp format, and parse timestamps from string columns.

Pure: the caller supplies the file's modification time.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import Any

import numpy as np
import numpy.typing as npt
import polars as pl

from loki_py.config.units import DAY_NS, NS_PER_S, unix_ns_of
from loki_py.importing.options import DateOrder, FileOptions, Unreadable
from loki_py.importing.time_formats import (
    DATE_ONLY,
    FORMATS,
    MONTHS,
    SEARCH_CHARS,
    TimeFormat,
)

Ints = npt.NDArray[np.int64]

NO_TIME = int(np.iinfo(np.int64).min)
"""Marks a row without a timestamp."""

FILE_TIME = "file"
"""The `time_format` that gives all entries the mtime of their file."""

SAMPLE_ROWS = 1_000

_OFFSET_STEP_S = 900  # zones change their offset only at multiples of 15 minutes
# When summer time ends, an hour repeats. If times within that hour jump back by more
# than this, the clocks were set back; a smaller jump is just a late line.
_STEP_BACK_S = 600
_ORDERS = {
    DateOrder.DMY: ("day", "month", "year"),
    DateOrder.MDY: ("month", "day", "year"),
    DateOrder.YMD: ("year", "month", "day"),
}


@dataclass(frozen=True, slots=True)
class _TimeCandidate:
    """A format to try, with the regex that locates it and its day/month/year order."""

    format: TimeFormat
    pattern: str
    order: DateOrder = DateOrder.AUTO


@dataclass(slots=True)
class TimeReader:
    """Reads the times of one file, in the order of its lines.

    Attributes:
        readings: the formats to try, in order, each on the rows that have no time yet.
        used: the assumed year and time zone, as text for the report of a dry run.
    """

    readings: Sequence[_TimeCandidate]
    options: FileOptions
    modified_ns: int
    used: dict[str, str] = field(default_factory=dict)
    _last_month: tuple[int, int] | None = None  # month and year of the last date
    _last_local: tuple[int, bool] = (
        0,
        False,
    )  # the last local time, and whether it was in the second pass of a DST hour

    @classmethod
    def of(
        cls, texts: pl.Series, options: FileOptions, modified_ns: int, *, is_field: bool
    ) -> "TimeReader | None":
        """Return a reader for strings like these; None if they have no timestamps.

        Args:
            is_field: the strings contain only a timestamp.

        Raises: Unreadable if day and month cannot be told apart.
        """
        if options.time_format:
            return cls((), options, modified_ns)
        texts = texts.drop_nulls()
        found = _best_format(texts.head(SAMPLE_ROWS), is_field=is_field)
        if found is None:
            return None
        best, pattern = found
        readings = [
            _TimeCandidate(best, pattern, _order_of(best, pattern, texts, options))
        ]
        readings += [
            _TimeCandidate(each, each.at_start)
            for each in FORMATS
            if each.has_order and (each.is_distinct or is_field)
            if each.at_start != pattern
        ]
        return cls(readings, options, modified_ns)

    @classmethod
    def of_distinct_formats(
        cls, options: FileOptions, modified_ns: int
    ) -> "TimeReader":
        """Return a reader for stray plain-text lines in a file of another format."""
        formats = (each for each in FORMATS if each.has_order and each.is_distinct)
        return cls(
            [_TimeCandidate(f, f.at_start) for f in formats], options, modified_ns
        )

    def __str__(self) -> str:
        """Describe the format, and what was assumed."""
        if not self.readings:
            return f"as {self.options.time_format}"
        first = self.readings[0]
        order = [] if first.format.has_order else [f"in the order {first.order}"]
        return ", ".join([f"like {first.format.example}", *order, *self.used.values()])

    def read(self, texts: pl.Series) -> Ints:
        """Return the timestamp of each string in unix nanoseconds, or NO_TIME."""
        if not self.readings:
            return self._by_strptime(texts)
        times = np.full(len(texts), NO_TIME)
        rows = np.flatnonzero(texts.is_not_null().to_numpy())
        texts = texts.drop_nulls().str.head(SEARCH_CHARS)
        for reading in self.readings:
            parts = texts.str.extract_groups(reading.pattern).struct.unnest()
            found = self._times_of(_ordered(parts, reading.order))
            times[rows] = found
            is_left = found == NO_TIME
            if not is_left.any():
                break
            rows, texts = rows[is_left], texts.filter(is_left)
            if reading is self.readings[0]:
                # Most rows that the first format misses are stack traces. One search
                # for all other formats at once excludes those rows from further tries.
                is_left = texts.str.contains(
                    _any_of(tuple(self.readings[1:]))
                ).to_numpy()
                rows, texts = rows[is_left], texts.filter(is_left)
            if not len(rows):
                break
        return times

    def of_local(self, local_ns: Ints) -> Ints:
        """Convert local times in the file's zone to unix nanoseconds."""
        return local_ns - self._offsets_s(local_ns // NS_PER_S) * NS_PER_S

    def _times_of(self, parts: pl.DataFrame) -> Ints:
        times = np.full(len(parts), NO_TIME)
        if "digits" in parts.columns:
            digits = (parts["lead"] + parts["digits"]).str.pad_end(19, "0")
            parts = digits.str.head(19).to_frame("epoch")
        key = "epoch" if "epoch" in parts.columns else "day"
        is_found = parts[key].is_not_null().to_numpy()
        if is_found.any():
            parts = parts.filter(is_found)
            times[is_found] = (
                _of_epoch(parts) if key == "epoch" else self._of_date(parts)
            )
        return times

    def _of_date(self, parts: pl.DataFrame) -> Ints:
        day, hour, minute, second = (
            _numbers(parts, name) for name in ("day", "hour", "minute", "second")
        )
        month = _months(parts["month"])
        if "half" in parts.columns and parts["half"].null_count() < len(parts):
            is_pm = (
                (parts["half"].str.to_lowercase() == "pm").fill_null(False).to_numpy()
            )
            is_half = parts["half"].is_not_null().to_numpy()
            hour = np.where(is_half, hour % 12 + 12 * is_pm, hour)
        year = _numbers(parts, "year", missing=-1)
        year = np.where((year >= 0) & (year < 100), (year + 30) % 100 + 1970, year)
        if (lacks_year := year < 0).any():
            year[lacks_year] = self._years_of(month[lacks_year], day[lacks_year])
        days, is_valid = _days_of(year, month, day)
        is_valid &= (hour < 24) & (minute < 60) & (second < 61)
        seconds = days * 86_400 + hour * 3_600 + minute * 60 + second
        offsets = _numbers(_zone_offsets(parts), "offset", missing=NO_TIME)
        if (is_local := is_valid & (offsets == NO_TIME)).any():
            offsets[is_local] = self._offsets_s(seconds[is_local])
        nanos = _fractions_ns(parts) + _numbers(parts, "millis") * 1_000_000
        return np.where(is_valid, (seconds - offsets) * NS_PER_S + nanos, NO_TIME)

    def _years_of(self, month: Ints, day: Ints) -> Ints:
        """Return the years of dates that have none."""
        if self.options.year:
            self.used["year"] = f"from the year {self.options.year} on"
            last_month, last_year = self._last_month or (month[0], self.options.year)
            steps = np.diff(month, prepend=last_month)
            # Add a year from December to January; subtract one if a late line goes back
            # to December.
            years = last_year + np.cumsum(
                (steps <= -6).astype(np.int64) - (steps >= 11)
            )
            self._last_month = int(month[-1]), int(years[-1])
            return years
        self.used["year"] = "in the year before the file was last changed (--year)"
        # Add a day, because the file's local date may be ahead of the UTC date.
        last_day = self.modified_ns // DAY_NS + 1
        last_year = (datetime.fromtimestamp(0, UTC) + timedelta(days=last_day)).year
        years = np.full(len(month), last_year)
        for _ in range(8):  # the last 29th of February may be up to 8 years back
            days, is_valid = _days_of(years, month, day)
            if not (is_wrong := ~is_valid | (days > last_day)).any():
                break
            years -= is_wrong
        return years

    def _offsets_s(self, local_s: Ints) -> Ints:
        """Return the zone's offset at each of these local times."""
        zone = self.options.zone
        self.used["zone"] = f"in the zone {zone or 'of this machine'} (--timezone)"
        steps, place = np.unique(local_s // _OFFSET_STEP_S, return_inverse=True)
        pairs = [_offsets_at(step * _OFFSET_STEP_S, zone) for step in steps.tolist()]
        first, second = np.array(pairs, np.int64)[place].T
        # When summer time ends, an hour repeats. The second pass through that hour
        # begins where the timestamps jump back.
        is_twice = first > second
        last_s, was_second = self._last_local
        is_back = is_twice & (np.diff(local_s, prepend=last_s) < -_STEP_BACK_S)
        is_back[0] |= was_second and is_twice[0]
        rows = np.arange(len(local_s))
        back_at = np.maximum.accumulate(np.where(is_back, rows, -1))
        is_second = back_at > np.maximum.accumulate(np.where(is_twice, -1, rows))
        self._last_local = int(local_s[-1]), bool(is_second[-1])
        offsets: Ints = np.where(is_second, second, first)
        return offsets

    def _by_strptime(self, texts: pl.Series) -> Ints:
        """Parse each distinct string with the user's format."""
        layout = self.options.time_format
        if layout == FILE_TIME:
            return np.full(len(texts), self.modified_ns)
        has_year = bool(re.search("%[YyGcx]", layout))
        rows: list[dict[str, Any]] = []
        for text in texts.drop_nulls().unique().to_list():
            try:
                # If the format has no year, use a leap year so that 29 February parses.
                given = (text, layout) if has_year else (f"2000 {text}", f"%Y {layout}")
                found = datetime.strptime(*given)  # noqa: DTZ007  # the zone comes later
            except ValueError:
                continue
            rows.append(_parts_of(text, found, has_year=has_year))
        if not rows:
            return np.full(len(texts), NO_TIME)
        known = pl.DataFrame(rows, schema=dict.fromkeys(rows[0], pl.String))
        parts = texts.to_frame("text").join(
            known, "text", "left", maintain_order="left"
        )
        return self._times_of(parts)


def _parts_of(text: str, found: datetime, *, has_year: bool) -> dict[str, str | None]:
    names = ("month", "day", "hour", "minute", "second")
    return {name: str(getattr(found, name)) for name in names} | {
        "text": text,
        "year": str(found.year) if has_year else None,
        "fraction": f"{found.microsecond:06}",
        "zone": found.strftime("%z") or None,
    }


@cache
def _any_of(readings: tuple[_TimeCandidate, ...]) -> str:
    return "|".join(re.sub(r"\(\?P<\w+>", "(?:", each.pattern) for each in readings)


def _best_format(texts: pl.Series, *, is_field: bool) -> tuple[TimeFormat, str] | None:
    """Return the format that most strings have, with the pattern that finds it.

    At the start of lines, a few matches suffice: the other lines may be stack traces.
    """
    texts = texts.str.head(SEARCH_CHARS)
    texts = texts.filter(texts.str.contains(r"^\S"))
    scored = []
    for rank, each in enumerate((*FORMATS, DATE_ONLY) if is_field else FORMATS):
        for pattern in [each.at_start] if is_field else [each.at_start, each.anywhere]:
            places = texts.str.find(pattern).drop_nulls()
            is_sure = each.is_distinct and pattern == each.at_start and not is_field
            share_min = 0.0 if is_sure else 0.5 if each.is_distinct or is_field else 0.8
            if len(places) > share_min * len(texts):
                # The score is the share of matching strings, rounded to tenths. In a
                # tie, the pattern that matches further left wins. Stack traces may
                # quote times, so distinctive formats count twice at a line's start.
                tenths = min(round(10 * (1 + is_sure) * len(places) / len(texts)), 10)
                is_later = pattern != each.at_start
                scored.append(
                    (
                        (-tenths, places.median(), is_later, -len(places), rank),
                        each,
                        pattern,
                    )
                )
    return min(scored, key=lambda found: found[0])[1:] if scored else None


def _order_of(
    found: TimeFormat, pattern: str, texts: pl.Series, options: FileOptions
) -> DateOrder:
    """Return the only day/month/year order in which all sampled dates are valid."""
    if found.has_order or options.date_order is not DateOrder.AUTO:
        return options.date_order
    parts = texts.str.head(SEARCH_CHARS).str.extract_groups(pattern).struct.unnest()
    parts = parts.filter(parts["first"].is_not_null())
    has_short_year = "last" in parts.columns and _numbers(parts, "last").max() < 100
    dates = {}
    for order in _ORDERS if has_short_year else (DateOrder.DMY, DateOrder.MDY):
        own = _ordered(parts, order)
        year = _numbers(own, "year") % 100 + 2000
        days, is_valid = _days_of(year, _numbers(own, "month"), _numbers(own, "day"))
        if is_valid.all():
            dates[days.tobytes()] = order
    if len(dates) == 1:
        return next(iter(dates.values()))
    names = ("first", "middle", "last")
    example = "/".join(parts[name][0] for name in names if name in parts.columns)
    choices = " or ".join(dates.values() or _ORDERS)
    raise Unreadable(
        f"the order of day and month in dates like {example} is not clear; "
        f"name it with --date-order {choices}"
    )


def _ordered(parts: pl.DataFrame, order: DateOrder) -> pl.DataFrame:
    """Rename the columns `first`, `middle` and `last` to day, month and year."""
    if "first" not in parts.columns:
        return parts
    names = _ORDERS[order]
    if "last" not in parts.columns:
        names = tuple(name for name in names if name != "year")  # type: ignore[assignment]
    return parts.rename(dict(zip(("first", "middle", "last"), names, strict=False)))


def _numbers(parts: pl.DataFrame, name: str, *, missing: int = 0) -> Ints:
    if name not in parts.columns:
        return np.full(len(parts), missing)
    return parts[name].cast(pl.Int64).fill_null(missing).to_numpy(writable=True)


def _months(texts: pl.Series) -> Ints:
    numbers = texts.cast(pl.Int64, strict=False)
    if numbers.null_count():
        named = texts.str.to_lowercase().replace_strict(MONTHS, range(1, 13), default=0)
        numbers = numbers.fill_null(named)
    return numbers.to_numpy()


def _days_of(year: Ints, month: Ints, day: Ints) -> tuple[Ints, npt.NDArray[np.bool_]]:
    """Return the days since 1970, and whether each date exists."""
    months = ((year - 1970) * 12 + month - 1).astype("datetime64[M]")
    first, following = (
        each.astype("datetime64[D]").astype(np.int64) for each in (months, months + 1)
    )
    days = first + day - 1
    is_valid = (month >= 1) & (month <= 12) & (day >= 1) & (days < following)
    return days, is_valid & (year >= 1700) & (year <= 2250)


def _fractions_ns(parts: pl.DataFrame) -> Ints:
    if "fraction" not in parts.columns:
        return np.zeros(len(parts), np.int64)
    nanos = parts["fraction"].str.pad_end(9, "0").str.head(9)
    return _numbers(nanos.to_frame(), "fraction")


def _of_epoch(parts: pl.DataFrame) -> Ints:
    """Convert unix times to nanoseconds, inferring the unit from the digit count."""
    unit_ns = 10 ** (19 - parts["epoch"].str.len_bytes().to_numpy().astype(np.int64))
    fractions_ns = _fractions_ns(parts) // (NS_PER_S // unit_ns)
    times: Ints = _numbers(parts, "epoch") * unit_ns + fractions_ns
    return times


def _zone_offsets(parts: pl.DataFrame) -> pl.DataFrame:
    """Return a column `offset` in seconds, null where the text names no zone."""
    if "zone" not in parts.columns or parts["zone"].null_count() == len(parts):
        return parts
    offsets = {}
    for text in parts["zone"].drop_nulls().unique().to_list():
        digits = re.sub("[^0-9]", "", text).ljust(4, "0")
        seconds = int(digits[:2]) * 3_600 + int(digits[2:4]) * 60
        offsets[text] = -seconds if "-" in text else seconds
    return parts["zone"].replace_strict(offsets, default=None).to_frame("offset")


def _offsets_at(local_s: int, zone: Any) -> tuple[int, int]:
    """Return the UTC offsets at a local time's first and second occurrence (DST)."""
    naive = datetime(1970, 1, 1) + timedelta(seconds=local_s)  # noqa: DTZ001
    first, second = (
        local_s
        - unix_ns_of(naive.replace(tzinfo=zone, fold=fold).astimezone(UTC)) // NS_PER_S
        for fold in (0, 1)
    )
    return first, second
