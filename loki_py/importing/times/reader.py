"""Convert the timestamps of one format in one file, and check what that assumes."""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
import polars as pl

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.time_units import DAY_S, HOUR_S, NS_PER_S
from loki_py.importing.notes import Notes
from loki_py.importing.options import DateOrder, FileOptions
from loki_py.importing.times.formats import DOTTED, TimeFormat
from loki_py.importing.times.orders import OrderEvidence
from loki_py.importing.times.stamps import (
    NO_TIME,
    NO_YEAR,
    Ints,
    date_of,
    days_since_1970,
)
from loki_py.importing.times.years import CountedYears, years_until
from loki_py.importing.times.zones import LocalTimes, ZoneReader

_CONFIRMING_S = 7 * DAY_S
"""If a file's newest time is this close to its last change, that confirms the year or
the order of a date that was assumed."""

_YEAR_STEP_S = 330 * DAY_S
"""A step of this size between dates without a year is really a small one, between dates
that were placed in different years."""

_STEP_BACK_S = 2 * DAY_S
"""A step back of this size suggests that the dates have begun to mean something
else."""

_ORDERED_LINES = 100
"""After this many lines without such a step, a file counts as ordered."""


@dataclass(frozen=True, slots=True)
class TimeContext:
    """What readers need to know about a file.

    Attributes:
        modified_ns: returns when the file last changed; for a pipe, that is now.
    """

    options: FileOptions
    notes: Notes
    modified_ns: Callable[[], int]


class TimeReader:
    """Reads the stamps of one format, in the order of the file's lines.

    Args:
        is_main: this is the file's own format, so a date that does not fit it stops the
            import. In another format, such a date just has no time.
    """

    def __init__(
        self, form: TimeFormat, context: TimeContext, *, is_main: bool, is_field: bool
    ) -> None:
        self.form, self._context, self._is_main = form, context, is_main
        self.zones = ZoneReader(context.options.zone, context.notes, is_field, is_main)
        self._notes = context.notes
        self._evidence = OrderEvidence(form, context.options.date_order)
        self._years = CountedYears(context.options.year)
        self._used_order: DateOrder | None = None
        self._lacks_year = self._has_24_hours = False
        self._last_s: int | None = None
        self._newest_s = NO_TIME
        self._trend = self._ordered_count = 0
        self._trusts_half = True if is_field else None
        self._half_day_steps: list[int] = []

    @property
    def has_orders_left(self) -> bool:
        return len(self._evidence.possible) > 1

    def is_decided(self, stamps: pl.DataFrame) -> bool:
        """Look at later stamps; return whether all seen so far can now be read."""
        valid = stamps.filter("is_valid")
        self._evidence.observe(valid, self._context.modified_ns(), None)
        return self._evidence.order is not None

    def read(
        self, stamps: pl.DataFrame, numbers: Ints, near_ns: Ints | None = None
    ) -> Ints:
        """Return unix nanoseconds for valid stamps; NO_TIME if the date is not clear.

        Args:
            numbers: of the lines of the stamps.
            near_ns: for each stamp, the time of a neighbouring line of another format.

        Raises: Contradiction.
        """
        times = np.full(len(stamps), NO_TIME)
        near_s = None if near_ns is None else near_ns // NS_PER_S
        if stamps.is_empty() or not (order := self._order(stamps, numbers, near_s)):
            return times
        year, month, day = date_of(stamps, order)
        if (lacks := year == NO_YEAR).any():
            near = None if near_s is None else near_s[lacks]
            year[lacks] = self._years_of(month[lacks], day[lacks], near)
        days, exists = days_since_1970(year, month, day)
        if not exists.all():
            self._check_dates(stamps.filter(~exists), numbers[~exists], order)
            stamps, days, numbers = stamps.filter(exists), days[exists], numbers[exists]
        if len(stamps):
            local = self._local_times(stamps, days, numbers)
            seconds = local.seconds - self.zones.offsets_s(stamps, local)
            self._newest_s = max(self._newest_s, int(seconds.max()))
            times[exists] = seconds * NS_PER_S + stamps["nanos"].to_numpy()
        return times

    def finish(self) -> None:
        """Warn about the assumptions that the whole file has not confirmed."""
        self.zones.finish()
        if not self._has_24_hours:
            self._notes.warn_about(
                self._half_day_steps,
                "the time goes back by hours, like a 12-hour clock whose AM and PM "
                "were not found; --time-regex and --time-format name the format",
            )
        distance_s = abs(self._context.modified_ns() // NS_PER_S - self._newest_s)
        if self._newest_s == NO_TIME or distance_s < _CONFIRMING_S:
            return
        newest = print_time(self._newest_s * NS_PER_S)[:10]
        if self._lacks_year:
            self._notes.warn(
                "its dates have no year, and the file was not last changed around the "
                f"newest one, which was taken for {newest}; --year gives the first year"
            )
        if self.has_orders_left and self.form.usual_order and self.form is not DOTTED:
            self._notes.warn(
                f"its dates were read in the order {self._used_order}, which makes the "
                f"newest {newest}; --date-order gives another"
            )

    def __str__(self) -> str:
        """Describe the format, and what was assumed."""
        options, facts = self._context.options, [f"like {self.form.example}"]
        if len(self.form.orders) > 1:
            facts.append(f"in the order {self._used_order}")
        if self._lacks_year:
            facts.append("in the year before the file was last changed (--year)")
        if self.zones.assumed_s:
            facts.append(
                f"in the zone {options.zone or 'of this machine'} (--timezone)"
            )
        return ", ".join(facts)

    def _order(
        self, stamps: pl.DataFrame, numbers: Ints, near_s: Ints | None
    ) -> DateOrder | None:
        evidence, before = self._evidence, self._used_order
        evidence.observe(stamps, self._context.modified_ns(), near_s)
        # Dates like 03/03 are the same in each order, so using one is no commitment.
        if before is not None and before is self.form.usual_order:
            return before
        if evidence.order is None and self._is_main:
            at = evidence.first_doubtful(stamps)
            raise self._notes.contradiction(
                numbers[at],
                f"the order of day and month in "
                f"{_date_text(stamps, at)} is not clear; name it with --date-order "
                + " or ".join(evidence.possible),
            )
        self._used_order = evidence.order or before
        return evidence.order

    def _check_dates(
        self, wrong: pl.DataFrame, numbers: Ints, order: DateOrder
    ) -> None:
        """Raise Contradiction for dates that exist only in another order or year."""
        if self._is_main:
            option = "--date-order" if len(self.form.orders) > 1 else "--year"
            raise self._notes.contradiction(
                numbers[0],
                f"the date {_date_text(wrong, 0)} does "
                f"not exist in the order {order} and the year of the lines before it; "
                f"see {option}",
            )

    def _years_of(self, month: Ints, day: Ints, near_s: Ints | None) -> Ints:
        if near_s is not None:
            return years_until(near_s // DAY_S + 183, month, day)
        if self._context.options.year:
            return self._years.years_of(month)
        self._lacks_year = True
        # Add a day, because the file's local date may be ahead of the UTC date.
        last_day = self._context.modified_ns() // NS_PER_S // DAY_S + 1
        return years_until(np.full(len(month), last_day), month, day)

    def _local_times(
        self, stamps: pl.DataFrame, days: Ints, numbers: Ints
    ) -> LocalTimes:
        """Combine dates and times of day, and check the steps between them."""
        clock_s = self._clocks_s(stamps, numbers)
        seconds = days * DAY_S + clock_s
        before_s = np.append(self._last_s or seconds[0], seconds[:-1])
        steps_s = seconds - before_s
        self._last_s = int(seconds[-1])
        self._trend += int(np.sign(steps_s).sum())
        direction = 1 if self._trend >= 0 else -1
        if self._is_main:
            self._check_steps(steps_s * direction, numbers)
        is_hour_of_12 = (clock_s >= HOUR_S) & (clock_s < 13 * HOUR_S)
        self._has_24_hours |= stamps["has_half"].any() or not is_hour_of_12.all()
        if not self._has_24_hours and not self._half_day_steps:
            is_back = (before_s // DAY_S == days) & (steps_s * direction < -2 * HOUR_S)
            self._half_day_steps = numbers[is_back][:1].tolist()
        return LocalTimes(seconds, numbers, direction)

    def _clocks_s(self, stamps: pl.DataFrame, numbers: Ints) -> Ints:
        """Return the times of day; `PM` begins the message if most times lack it."""
        clock_s, half_s = (stamps[name].to_numpy() for name in ("clock_s", "half_s"))
        if self._trusts_half is None:
            self._trusts_half = int(stamps["has_half"].sum()) >= len(stamps) / 2
        if self._trusts_half:
            return clock_s
        self._notes.warn_about(
            numbers[half_s != 0],
            "AM or PM after the time was ignored, because most times of the file have "
            "24 hours; --time-regex and --time-format name the format",
        )
        as_written_s: Ints = clock_s - half_s
        return as_written_s

    def _check_steps(self, steps_s: Ints, numbers: Ints) -> None:
        """Check the steps between times, which are positive in the file's direction."""
        if self._lacks_year and len(wraps := numbers[np.abs(steps_s) > _YEAR_STEP_S]):
            raise self._notes.contradiction(
                wraps[0],
                "its dates have no year, and do not fit into the year before the file "
                "was last changed; give the year of the first line with --year",
            )
        back = np.flatnonzero(steps_s < -_STEP_BACK_S)
        if self._lacks_year:
            cause = "if the file spans several years, give the first with --year"
        elif len(self.form.orders) > 1:
            cause = "the order of day and month may have changed"
        else:
            cause = "the lines before it were in order, so its time may be another one"
            # Exports are often not sorted at all.
            back = back[:1][self._ordered_count + back[:1] >= _ORDERED_LINES]
        self._notes.warn_about(numbers[back], f"the date goes back by days; {cause}")
        self._ordered_count += len(steps_s)
        if (steps_s < -_STEP_BACK_S).any():
            self._ordered_count = 0


def _date_text(stamps: pl.DataFrame, row: int) -> str:
    parts = stamps.select("first", "middle", "last").row(row)
    return "/".join(f"{part:02}" for part in parts if part != NO_YEAR)
