"""Decide which lines begin an entry, from how they look and whether their times fit."""

from dataclasses import dataclass
from enum import IntEnum

import numpy as np

from loki_py.base.time_units import DAY_NS, HOUR_NS, MINUTE_NS
from loki_py.importing.formats.context import TIME_OPTIONS, FileContext
from loki_py.importing.times.stamps import NO_TIME, Ints, Mask

UNTIMED_LINES_MAX = 1_000
"""After this many lines in a row whose own time cannot be read, the import stops."""

_LATE_NS = MINUTE_NS
"""How far a line may be out of order, and still fit between its neighbours."""
_OTHER_ZONE_NS = 26 * HOUR_NS
_GAP_NS = 30 * DAY_NS
"""How far a line may be from its only neighbour, on the side that has none."""


class Role(IntEnum):
    """How much a line looks like the first line of an entry."""

    SURE = 0  # like the file's other entries
    LIKELY = 1  # like an entry of another program
    POSSIBLE = 2  # like an entry, or like data with a time
    MENTION = 3  # a sentence with a time
    UNREAD = 4  # it seems to begin with a time, which cannot be read
    TIMELESS_RECORD = 5  # like the file's other records, but without a time
    INNER = 6  # no time, or one that is clearly data
    EMPTY = 7


@dataclass(slots=True)
class Boundaries:
    """Finds the entries of one file, in the order of its lines."""

    file: FileContext
    _last_ns: int = NO_TIME
    _is_within: bool = False
    _untimed_count: int = 0

    def neighbours_ns(self, roles: Ints, times: Ints) -> Ints | None:
        """Return for each line the time of a sure entry near it; None without any."""
        before, after = self._around(roles, times)
        near: Ints = np.where(before == NO_TIME, after, before)
        near = np.where(near == NO_TIME, times, near)  # the only sure entry itself
        return None if (near == NO_TIME).any() else near

    def starts_of(self, roles: Ints, times: Ints, numbers: Ints) -> Mask:
        """Return which lines begin an entry.

        Raises: Contradiction if the file goes on without times that can be read.
        """
        is_sure = roles == Role.SURE
        is_inner = (roles == Role.INNER) | (roles == Role.UNREAD)
        # A line is within an entry of several lines if a line without a time has come
        # since the last sure entry.
        is_within = (
            _last_of(np.append(self._is_within, is_inner))
            > _last_of(np.append(not self._is_within, is_sure))
        )[:-1]
        distances_ns = self._distances_ns(roles, times)
        fits, is_far = distances_ns <= _LATE_NS, distances_ns > _OTHER_ZONE_NS
        is_likely, is_possible = roles == Role.LIKELY, roles == Role.POSSIBLE
        starts: Mask = is_sure | (is_likely & ~is_within)
        starts |= (is_likely | is_possible) & fits
        may_start = is_likely | is_possible | ((roles == Role.MENTION) & fits)
        may_continue = (is_far & (is_within | ~is_sure)) | (is_possible & is_within)
        last_start = _last_of(starts)
        follows_entry = (last_start >= 0) | (self._last_ns != NO_TIME)
        self.file.notes.warn_about(
            numbers[may_start & ~starts & follows_entry],
            "it has a time, but was joined to the entry before it; if it is an entry, "
            "name its time with --time-regex",
        )
        self.file.notes.warn_about(
            numbers[may_continue & starts],
            "it begins an entry at its own time, but may be a part of the entry before "
            "it; --time-regex names the time of entries",
        )
        self._check_untimed(roles, starts, numbers)
        if (last := last_start[-1]) >= 0:
            self._last_ns, self._is_within = int(times[last]), False
        self._is_within |= bool(is_inner[last + 1 :].any())
        starts[roles == Role.TIMELESS_RECORD] = True
        return starts

    def _around(self, roles: Ints, times: Ints) -> tuple[Ints, Ints]:
        """Return the time of the sure entry before and after each line, or NO_TIME."""
        known = np.concatenate([[self._last_ns], times, [NO_TIME]])
        is_known = np.concatenate([[True], roles == Role.SURE, [True]])
        before = known[_last_of(is_known)]
        after = known[::-1][_last_of(is_known[::-1])][::-1]
        return before[:-2], after[2:]

    def _distances_ns(self, roles: Ints, times: Ints) -> Ints:
        """Return how far each time is outside the range of the entries around it."""
        before, after = self._around(roles, times)
        has_before, has_after = before != NO_TIME, after != NO_TIME
        low = np.where(has_before, before, np.where(has_after, after - _GAP_NS, times))
        high = np.where(has_after, after, np.where(has_before, before + _GAP_NS, times))
        low, high = np.minimum(low, high), np.maximum(low, high)
        distances: Ints = np.abs(times - np.clip(times, low, high))
        # The first and last sure entries have nothing to be compared with.
        is_edge = (roles == Role.SURE) & ~(has_before & has_after)
        return np.where(is_edge | (times == NO_TIME), 0, distances)

    def _check_untimed(self, roles: Ints, starts: Mask, numbers: Ints) -> None:
        notes = self.file.notes
        is_unread, is_timeless = roles == Role.UNREAD, roles == Role.TIMELESS_RECORD
        counts = self._untimed_count + np.cumsum(is_unread | is_timeless)
        counts -= np.maximum.accumulate(np.where(starts, counts, 0))
        if (counts > UNTIMED_LINES_MAX).any():
            raise notes.contradiction(
                numbers[np.argmax(counts > UNTIMED_LINES_MAX)],
                f"no time could be read here and in {UNTIMED_LINES_MAX:,} "
                f"{notes.unit}s before; {TIME_OPTIONS}",
            )
        self._untimed_count = int(counts[-1])
        notes.warn_about(
            numbers[is_unread],
            "it seems to have a time that cannot be read, and was joined to the entry "
            "before it; --time-regex and --time-format name the format",
        )
        notes.warn_about(
            numbers[is_timeless],
            "no time was found in it, so it got that of the entry before it; "
            "--time-field names the field",
        )


def _last_of(mask: Mask) -> Ints:
    """Return for each position the last one up to it that is set, or -1."""
    return np.maximum.accumulate(np.where(mask, np.arange(len(mask)), -1))
