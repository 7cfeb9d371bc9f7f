"""Read the times of text lines, and say how much each line looks like a new entry."""

from dataclasses import dataclass

import numpy as np
import polars as pl

from loki_py.importing.formats.boundaries import Role
from loki_py.importing.formats.context import FileContext
from loki_py.importing.formats.places import (
    CLOCK,
    LOG_LINE,
    Place,
    clock_places,
    first_times,
    leads_of,
    placed,
)
from loki_py.importing.formats.text_layout import TextLayout, follows_empty_line
from loki_py.importing.times.file_times import SAMPLE_ROWS
from loki_py.importing.times.formats import AREAS, FORMATS, SEARCH_CHARS
from loki_py.importing.times.names import ZONE_ABBREVIATIONS
from loki_py.importing.times.reader import TimeReader
from loki_py.importing.times.stamps import NO_TIME, UNKNOWN_MONTH, Ints, Mask

_VALUE = r'=[^\s"]+'
_SET_OFF_ZONE = (
    rf"{CLOCK}\S* ?[\[|] ?(?:[+-][01][0-9]:?[0-9]{{2}}|(?:{AREAS})/[\w/]+"
    rf"|{'|'.join(sorted(ZONE_ABBREVIATIONS - {'UTC', 'GMT', 'Z'}))}) ?[\]|]"
)
_IS_DISTINCT = np.array([form.is_distinct for form in FORMATS])


@dataclass(frozen=True, slots=True)
class TimedLines:
    """A batch of lines, with what is known of them so far.

    Attributes:
        heads: the start of each line, in which times are searched.
        roles: a `Role` for each line; INNER until a time is found.
    """

    lines: pl.Series
    heads: pl.Series
    numbers: Ints
    roles: Ints
    times: Ints

    def assign(self, rows: Ints, roles: Ints | Role, times: Ints) -> None:
        """Record the times that were found; a line whose time is unclear is UNREAD."""
        is_unread = (times == NO_TIME) & (roles <= Role.POSSIBLE)
        is_inner = (times == NO_TIME) & (roles == Role.MENTION)
        self.roles[rows] = np.select(
            [is_unread, is_inner], [Role.UNREAD, Role.INNER], roles
        )
        self.times[rows] = times


@dataclass(frozen=True, slots=True)
class TextTimes:
    """Reads the text lines of one file.

    Attributes:
        layout: None if the file consists mostly of JSON or logfmt records.
    """

    file: FileContext
    layout: TextLayout | None

    @property
    def main_reader(self) -> TimeReader:
        assert self.layout is not None
        return self.file.times.reader(self.layout.form, is_main=True)

    def is_decided(self, lines: pl.Series) -> bool:
        """See `Decoder.is_decided`."""
        if self.layout is None or not self.main_reader.has_orders_left:
            return True
        heads = lines.str.head(SEARCH_CHARS)
        stamps = self._usual_stamps(heads)
        is_header = self._roles_of(stamps, heads) <= Role.LIKELY
        return self.main_reader.is_decided(stamps.filter(is_header))

    def read_usual(self, batch: TimedLines) -> None:
        """Read the lines that have a time of the file's format, in its usual place.

        Raises: Contradiction.
        """
        stamps = self._usual_stamps(batch.heads)
        roles = self._roles_of(stamps, batch.heads)
        is_header = roles <= Role.LIKELY
        is_unknown = (roles == Role.SURE) & (
            stamps["middle"].to_numpy() == UNKNOWN_MONTH
        )
        if is_unknown.any():
            number = batch.numbers[stamps.filter(is_unknown)["row"][0]]
            raise self.file.notes.contradiction(
                number,
                "the name of the month is not known; "
                "--time-regex and --time-format name the format",
            )
        is_read = is_header & stamps["is_valid"].to_numpy()
        rows = stamps["row"].to_numpy()[is_read]
        times = self.main_reader.read(stamps.filter(is_read), batch.numbers[rows])
        batch.assign(rows, roles[is_read], times)
        self._check_set_off_zones(batch, rows[:SAMPLE_ROWS])
        is_cut = stamps["rest"].str.contains(r"^\+[0-9]").to_numpy()[is_read]
        self.file.notes.warn_about(
            batch.numbers[rows[is_cut]],
            "what follows the time may be an offset, and was not read; --time-regex "
            "and --time-format name the format",
        )

    def _check_set_off_zones(self, batch: TimedLines, rows: Ints) -> None:
        if self.main_reader.zones.assumed_s and not self.file.options.has_zone:
            has_zone = batch.heads[rows].str.contains(_SET_OFF_ZONE).to_numpy()
            self.file.notes.warn_about(
                batch.numbers[rows[has_zone]][:1],
                "the field after the time may be its zone, and was not read; "
                "--timezone names the zone",
            )

    def read_others(self, batch: TimedLines, rows: Ints, near_ns: Ints | None) -> None:
        """Search the lines `rows` for times of all formats, in all places.

        Args:
            near_ns: for each line, the time of an entry near it.
        """
        stamps = first_times(batch.heads, rows, FORMATS)
        untimed = np.setdiff1d(rows, stamps["row"], assume_unique=True)
        has_clock = clock_places(batch.heads[untimed]) <= Place.AFTER_NAME
        batch.roles[untimed[has_clock]] = Role.UNREAD
        if stamps.is_empty():
            return
        stamps = stamps.with_columns(role=self._roles_of(stamps, batch.heads))
        stamps = stamps.filter(pl.col("role") < Role.INNER)
        stamps = stamps.with_columns(is_header=pl.col("role") <= Role.LIKELY)
        for own in stamps.partition_by("form", "is_header"):
            form, at = FORMATS[own["form"][0]], own["row"].to_numpy()
            if own["is_header"][0]:
                reader = self.file.times.reader(form, is_main=False)
            else:
                reader = self.file.times.trial_reader(form)
            times = reader.read(
                own, batch.numbers[at], None if near_ns is None else near_ns[at]
            )
            batch.assign(at, own["role"].to_numpy(), times)

    def _usual_stamps(self, heads: pl.Series) -> pl.DataFrame:
        layout = self.layout
        assert layout is not None
        stamps = placed(layout.form, heads, np.arange(len(heads)))
        if Place.START < layout.place < Place.IN_VALUE:
            # A time in a URL may precede the line's own, so search again without it.
            is_value = pl.col("place") == Place.IN_VALUE
            if len(rows := stamps.filter(is_value)["row"].to_numpy()):
                again = placed(layout.form, heads.str.replace_all(_VALUE, ""), rows)
                stamps = pl.concat([stamps.filter(~is_value), again]).sort("row")
        is_first = ~pl.col("prefix").str.contains(CLOCK)
        return stamps.filter((pl.col("place") <= layout.place_max) & is_first)

    def _roles_of(self, stamps: pl.DataFrame, heads: pl.Series) -> Ints:
        layout, place = self.layout, stamps["place"].to_numpy()
        is_distinct = _IS_DISTINCT[stamps["form"].to_numpy()]
        is_log_line = heads[stamps["row"]].str.contains(LOG_LINE).to_numpy()
        is_header = is_distinct & (place <= Place.AFTER_FIELDS)
        place_max = np.where(is_distinct, Place.AFTER_NAME, Place.START)
        is_inner = stamps["is_indented"].to_numpy()
        is_usual = is_alike = np.zeros(len(stamps), np.bool_)
        if layout is not None:
            is_own = (stamps["form"] == FORMATS.index(layout.form)).to_numpy()
            is_usual = is_own & self._is_usual(stamps, is_log_line)
            place_max[is_distinct] = max(Place.AFTER_NAME, layout.place)
            if not layout.has_blocks:
                is_alike = is_own & (place <= layout.place_max)
            elif layout.is_paragraphs:
                is_inner = is_inner | ~follows_empty_line(stamps, heads).to_numpy()
            is_header &= not layout.has_blocks
        cases = (
            (is_usual, Role.SURE),
            (is_inner, Role.INNER),
            (is_header & is_log_line, Role.SURE),
            (is_header | is_alike, Role.LIKELY),
            (place <= place_max, Role.POSSIBLE),
            (is_distinct & (place <= Place.IN_SENTENCE), Role.MENTION),
        )
        return np.select(
            [mask for mask, _ in cases], [role for _, role in cases], Role.INNER
        )

    def _is_usual(self, stamps: pl.DataFrame, is_log_line: Mask) -> Mask:
        """Return which stamps of the file's format look like those of its entries."""
        layout = self.layout
        assert layout is not None
        is_usual = stamps["has_fraction"] == layout.has_fraction
        if layout.is_column:
            is_usual &= stamps["place"] <= layout.place_max
        else:
            is_usual &= stamps["place"] == layout.place
        # Numbers that are aligned to the right indent only some lines.
        if layout.place != Place.AFTER_FIELDS and not layout.is_indented:
            is_usual &= ~stamps["is_indented"]
        if layout.place > Place.AFTER_FIELDS and not layout.is_column:
            is_usual &= leads_of(stamps["prefix"]) == layout.lead
        found: Mask = is_usual.to_numpy() & (is_log_line | (not layout.has_level))
        return found
