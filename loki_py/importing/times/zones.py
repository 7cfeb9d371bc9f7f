"""Find the UTC offset of each timestamp: from its text, or from the file's zone."""

import re
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone, tzinfo

import numpy as np
import polars as pl

from loki_py.base.time_units import DAY_S
from loki_py.importing.notes import Notes
from loki_py.importing.times.names import (
    AMBIGUOUS_ZONES,
    ZONE_ABBREVIATIONS,
    zone_named,
)
from loki_py.importing.times.stamps import OFFSET_STEP_S, Ints, Mask

_STEP_BACK_S = 600
"""If times within the hour that repeats in autumn go back by more than this, the clocks
were set back; a smaller step is just a late line."""

_ZONE_RUN_LINES = 10
"""If this many lines in a row have an ignored zone after the time, a warning is
given."""

_OFFSET = re.compile(r"([+-][0-9]{3})|(?:UTC|GMT)? ?-?([+-])([0-9]{1,2}?):?(00|30|45)?")
_NOT_ZONES = (
    "GET PUT POST SET TEST START ALERT AUDIT CRIT EVENT HOST ROOT INIT OUT REST"
)


@dataclass(frozen=True, slots=True)
class LocalTimes:
    """Timestamps without their zones.

    Attributes:
        numbers: of their lines.
        direction: 1 if the file's times ascend, -1 if the newest is first.
    """

    seconds: Ints
    numbers: Ints
    direction: int

    def take(self, rows: Ints | Mask) -> LocalTimes:
        return LocalTimes(self.seconds[rows], self.numbers[rows], self.direction)


@dataclass(slots=True)
class ZoneReader:
    """Finds the offsets for one format in one file, in the order of the lines.

    Attributes:
        zone: of times that name none; None is the machine's zone.
        is_field: the strings hold only a timestamp, so no zone is doubtful.
        is_main: this is the file's own format, so an ambiguous zone stops the import.
        stated_s, assumed_s: the offsets that were found in the text, and in `zone`.
    """

    zone: tzinfo | None
    notes: Notes
    is_field: bool
    is_main: bool
    stated_s: set[int] = field(default_factory=set)
    assumed_s: set[int] = field(default_factory=set)
    _trusts_doubtful: bool | None = None
    _clocks: dict[tzinfo | None, _WallClock] = field(default_factory=dict)

    def offsets_s(self, stamps: pl.DataFrame, local: LocalTimes) -> Ints:
        """Return the offsets; raise Contradiction for an ambiguous abbreviation."""
        offsets = np.zeros(len(stamps), np.int64)
        texts = self._texts_of(stamps, local.numbers).to_frame("text").with_row_index()
        groups = texts.group_by("text", maintain_order=True).agg("index")
        for text, rows in groups.iter_rows():
            own = local.take(at := np.array(rows))
            named = self._zone_named(text.strip(" ("), own) if text else None
            zone = named or self.zone
            clock = self._clocks.setdefault(zone, _WallClock(zone, self.notes))
            offsets[at] = found = clock.offsets_s(own)
            used_s = self.stated_s if named else self.assumed_s
            used_s.update(np.unique(found).tolist())
        self.notes.uses_machine_zone |= bool(self.assumed_s) and self.zone is None
        return offsets

    def finish(self) -> None:
        for clock in self._clocks.values():
            clock.finish()

    def _texts_of(self, stamps: pl.DataFrame, numbers: Ints) -> pl.Series:
        """Return the zone of each stamp, or null.

        `-03` or `PST` after a time may begin the message. They are zones if most times
        at the file's start have a zone.
        """
        sure, doubtful = stamps["zone"], stamps["doubtful_zone"]
        if self.is_field:
            return sure.fill_null(doubtful)
        if self._trusts_doubtful is None:
            self._trusts_doubtful = _are_zones(stamps)
        if not self._trusts_doubtful and sure.null_count() < len(sure):
            sure = sure.set(_are_quantities(sure, stamps["rest"]), None)
        if doubtful.null_count() == len(doubtful):
            return sure
        words = pl.Series(_NOT_ZONES.split()).implode()
        is_word = doubtful.str.strip_chars(" (").is_in(words).fill_null(False)
        doubtful = doubtful.set(is_word, None)
        if self._trusts_doubtful:
            return sure.fill_null(doubtful)
        is_ignored = doubtful.is_not_null().to_numpy()
        has_run = _longest_run(is_ignored) >= min(_ZONE_RUN_LINES, len(stamps))
        if has_run and _hours_span(doubtful) <= 1:
            self.notes.warn_about(
                numbers[is_ignored],
                f"{doubtful.drop_nulls()[0].strip()!r} after the time was not taken "
                "for a zone; if it is one, name the zone with --timezone",
            )
        return sure

    def _zone_named(self, text: str, local: LocalTimes) -> tzinfo | None:
        """Return the zone that the text means; None if the file's zone applies."""
        own = _abbreviations_of(self.zone, int(local.seconds[0]))
        if zone := (text.isalpha() and own.get(text)) or zone_of(text):
            return zone
        is_given = self.zone not in {None, UTC}
        if text in AMBIGUOUS_ZONES and self.is_main and not is_given:
            raise self.notes.contradiction(
                local.numbers[0],
                f"several zones are called {text}; "
                f"name the right one with --timezone, such as {AMBIGUOUS_ZONES[text]}",
            )
        if not is_given:
            self.notes.warn_about(
                local.numbers, f"the zone {text} is not known; name it with --timezone"
            )
        return None


def zone_of(text: str) -> tzinfo | None:
    """Return the zone of an offset or a name; None if it is unknown or ambiguous."""
    if not (found := _OFFSET.fullmatch(text)):
        return zone_named(text)
    all_minutes, sign, hours, minutes = found.groups()
    total = int(all_minutes or int(hours) * 60 + int(minutes or 0))
    if abs(total) >= 24 * 60:
        return None
    return timezone(timedelta(minutes=-total if sign == "-" else total))


def _are_zones(stamps: pl.DataFrame) -> bool:
    """Return whether the doubtful zones of these stamps, and of later ones, count."""
    doubtful = stamps["doubtful_zone"].str.strip_chars(" (")
    is_number = doubtful.str.contains("^[+-]")
    is_known = is_number | doubtful.is_in(pl.Series([*ZONE_ABBREVIATIONS]).implode())
    # An unknown abbreviation counts if it is the only one, so that it is reported.
    is_constant = doubtful.is_not_null() & (doubtful.n_unique() == 1)
    is_zone = is_known | is_constant | stamps["zone"].is_not_null()
    is_quantity = _are_quantities(stamps["doubtful_zone"], stamps["rest"])
    count = int(is_zone.sum())
    # Where only some times have one, they must be one zone's winter and summer time.
    kinds_count = doubtful.fill_null(stamps["zone"]).drop_nulls().n_unique()
    is_regular = count == len(stamps) or (count > len(stamps) / 2 and kinds_count <= 2)
    return is_regular and _hours_span(doubtful) <= 1 and not is_quantity.all()


def _are_quantities(zones: pl.Series, rests: pl.Series) -> pl.Series:
    """Return which offsets look like the number in `-12 degrees`."""
    return (zones.str.contains("^ [+-]") & rests.str.contains("^ [a-z]")).fill_null(
        False
    )


def _hours_span(doubtful: pl.Series) -> int:
    """Return by how much offsets in hours differ; those of one zone do by 1 at most."""
    hours = doubtful.str.extract("([+-][0-9]{2})$").cast(pl.Int64).drop_nulls()
    return int(np.ptp(hours.to_numpy())) if len(hours) else 0


def _longest_run(mask: Mask) -> int:
    edges = np.flatnonzero(np.diff(mask, prepend=False, append=False))
    return int((edges[1::2] - edges[::2]).max(initial=0))


def _abbreviations_of(zone: tzinfo | None, local_s: int) -> dict[str, tzinfo]:
    """Return what the zone calls its winter and summer time, around a time."""
    seconds = (local_s + days * DAY_S for days in (-120, 120, 0))
    times = (datetime.fromtimestamp(each, UTC).astimezone(zone) for each in seconds)
    return {f"{each:%Z}": timezone(each.utcoffset() or timedelta()) for each in times}


@dataclass(slots=True)
class _WallClock:
    """Converts the local times of one zone, in the order of a file's lines."""

    zone: tzinfo | None
    notes: Notes
    _last_s: int = 0
    _has_turned: bool = False
    _doubtful_days: dict[int, int | None] = field(default_factory=dict)

    def offsets_s(self, local: LocalTimes) -> Ints:
        if isinstance(self.zone, timezone):
            return np.full(
                len(local.seconds), int(self.zone.utcoffset(None).total_seconds())
            )
        steps, place = np.unique(local.seconds // OFFSET_STEP_S, return_inverse=True)
        pairs = [offsets_at(step * OFFSET_STEP_S, self.zone) for step in steps.tolist()]
        first, second = np.array(pairs, np.int64)[place].T
        self.notes.warn_about(
            local.numbers[first < second],
            "the time does not exist in the assumed zone, where summer time began; "
            "name the file's zone with --timezone",
        )
        is_after_turn = self._is_after_turn(local, is_twice=first > second)
        is_second = (first > second) & (is_after_turn == (local.direction > 0))
        offsets: Ints = np.where(is_second, second, first)
        return offsets

    def finish(self) -> None:
        self.notes.warn_about(
            [number for number in self._doubtful_days.values() if number is not None],
            "the hour repeats when summer time ends, and the order of the lines does "
            "not tell which pass is meant; lines in it may be off by an hour",
        )

    def _is_after_turn(self, local: LocalTimes, *, is_twice: Mask) -> Mask:
        """Return which times of a repeated hour come after the clock was set back.

        There, the times step against the direction of the file.
        """
        steps_s = np.diff(local.seconds, prepend=self._last_s or local.seconds[0])
        is_turn = is_twice & (steps_s * local.direction < -_STEP_BACK_S)
        is_turn[0] |= self._has_turned and is_twice[0]
        rows = np.arange(len(is_twice))
        turn_at = np.maximum.accumulate(np.where(is_turn, rows, -1))
        is_after: Mask = turn_at > np.maximum.accumulate(np.where(is_twice, -1, rows))
        self._last_s, self._has_turned = int(local.seconds[-1]), bool(is_after[-1])
        days = local.seconds // DAY_S
        for day, row in zip(*np.unique(days[is_twice], return_index=True), strict=True):
            self._doubtful_days.setdefault(int(day), int(local.numbers[is_twice][row]))
        self._doubtful_days |= dict.fromkeys(np.unique(days[is_turn]).tolist())
        return is_after


def offsets_at(local_s: int, zone: tzinfo | None) -> tuple[int, int]:
    """Return the UTC offsets at a local time's first and second occurrence."""
    naive = datetime(1970, 1, 1) + timedelta(seconds=local_s)  # noqa: DTZ001
    first, second = (
        local_s - int(naive.replace(tzinfo=zone, fold=fold).timestamp())
        for fold in (0, 1)
    )
    return first, second
