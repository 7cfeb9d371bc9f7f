"""Supply the year of dates that have none."""

from dataclasses import dataclass

import numpy as np

from loki_py.importing.times.stamps import Ints, days_since_1970

_LEAP_YEARS_APART_MAX = 8


def years_until(last_day: Ints, month: Ints, day: Ints) -> Ints:
    """Return the latest years in which the dates are not after `last_day`."""
    years: Ints = (
        last_day.astype("datetime64[D]").astype("datetime64[Y]").astype(np.int64)
    )
    years += 1970
    for _ in range(_LEAP_YEARS_APART_MAX):  # only 29 February needs more than one step
        days, exists = days_since_1970(years, month, day)
        if not (is_wrong := ~exists | (days > last_day)).any():
            break
        years -= is_wrong
    return years


@dataclass(slots=True)
class CountedYears:
    """Counts the years on from that of a file's first line, which the user gave."""

    year: int
    _month: int = 0

    def years_of(self, month: Ints) -> Ints:
        steps = np.diff(month, prepend=self._month or month[0])
        # Add a year from December to January; subtract one if a late line, or a file
        # with the newest line first, goes back to December.
        changes = (steps <= -6).astype(np.int64) - (steps >= 11)
        years: Ints = self.year + np.cumsum(changes)
        self._month, self.year = int(month[-1]), int(years[-1])
        return years
