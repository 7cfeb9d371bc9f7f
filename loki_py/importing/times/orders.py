"""Decide in which order a file writes day, month and year."""

from collections.abc import Mapping

import numpy as np
import polars as pl

from loki_py.base.time_units import DAY_S, HOUR_S, NS_PER_S
from loki_py.importing.options import DateOrder
from loki_py.importing.times.formats import TimeFormat
from loki_py.importing.times.stamps import NO_YEAR, OFFSET_STEP_S, Ints, Mask, days_of


class OrderEvidence:
    """The orders that the dates of one format in one file still allow.

    Attributes:
        possible: never empty.
    """

    def __init__(self, form: TimeFormat, given: DateOrder) -> None:
        if given is DateOrder.YMD and not form.has_year:
            given = DateOrder.MDY
        self.possible = [given] if given in form.orders else list(form.orders)
        self._usual = form.usual_order
        self._dates_differ = False

    @property
    def order(self) -> DateOrder | None:
        """The order to use; None if the possible ones give different dates so far."""
        if self._usual is not None and self._usual in self.possible:
            return self._usual
        return None if self._dates_differ and self.possible[1:] else self.possible[0]

    def observe(
        self, stamps: pl.DataFrame, modified_ns: int, near_s: Ints | None
    ) -> None:
        """Exclude the orders that valid stamps speak against.

        Args:
            near_s: for each stamp, the time of a neighbouring line of another format.
        """
        if len(self.possible) == 1 or stamps.is_empty():
            return
        readings = {order: days_of(stamps, order) for order in self.possible}
        # Keep the order that lasts longest, so that the reader reports the first date
        # that contradicts the dates before it.
        self._keep_best({o: _leading(exists) for o, (_, exists) in readings.items()})
        clock_s, has_year = stamps["clock_s"].to_numpy(), stamps["last"][0] != NO_YEAR
        seconds = {o: days * DAY_S + clock_s for o, (days, _) in readings.items()}
        if has_year and self._usual not in self.possible:
            ages_s = {
                o: modified_ns // NS_PER_S - int(s.max()) for o, s in seconds.items()
            }
            self._keep_best({o: age_s >= -DAY_S for o, age_s in ages_s.items()})
            self._keep_best({o: _is_just_before(age_s) for o, age_s in ages_s.items()})
        if has_year and near_s is not None:
            distances_s = {o: np.abs(s - near_s).min() for o, s in seconds.items()}
            self._keep_best({o: bool(d < DAY_S) for o, d in distances_s.items()})
        self._keep_best({o: _passes_midnight(s) for o, s in seconds.items()})
        first, *others = (seconds[order] for order in self.possible)
        self._dates_differ |= any((each != first).any() for each in others)

    def first_doubtful(self, stamps: pl.DataFrame) -> int:
        """Return the position of the first date that depends on the order, or 0."""
        days = np.array([days_of(stamps, order)[0] for order in self.possible])
        return int(np.argmax((days != days[0]).any(axis=0)))

    def _keep_best(self, scores: Mapping[DateOrder, int]) -> None:
        best = max(scores[order] for order in self.possible)
        self.possible = [order for order in self.possible if scores[order] == best]


def _leading(mask: Mask) -> int:
    return len(mask) if mask.all() else int(np.argmin(mask))


def _is_just_before(age_s: int) -> bool:
    """Return whether a time is at most 5 minutes before the file's last change.

    Its zone is not known yet, so it may also differ by any offset.
    """
    return abs(age_s) < 15 * HOUR_S and age_s % OFFSET_STEP_S <= 300


def _passes_midnight(seconds: Ints) -> bool:
    """Return whether the date changes between two lines less than an hour apart.

    In a wrong order, the same lines would be about a month or a year apart.
    """
    is_soon = np.abs(np.diff(seconds)) < HOUR_S
    return bool((is_soon & (np.diff(seconds // DAY_S) != 0)).any())
