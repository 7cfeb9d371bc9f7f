"""The time readers of one file, and the reading of fields that hold only a time."""

import re
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field, replace
from datetime import tzinfo

import numpy as np
import polars as pl

from loki_py.importing.notes import Notes
from loki_py.importing.options import Unreadable
from loki_py.importing.times.formats import (
    DATE_ONLY,
    FORMATS,
    SEARCH_CHARS,
    UNIX_TIME,
    TimeFormat,
)
from loki_py.importing.times.groups import formats_in
from loki_py.importing.times.reader import TimeContext, TimeReader
from loki_py.importing.times.stamps import NO_TIME, Ints, stamps_of

FILE_TIME = "file"
"""The `time_format` that gives all entries the time of their file's last change."""

UNIX_TIME_LAYOUT = "%s"
"""The `time_format` of a unix time; strptime lacks it, but it is detected anyway."""

SAMPLE_ROWS = 1_000
"""How many lines or rows a guess is based on."""

READERS_MAX = 256
"""Maximum readers of a file; beyond that, a reader starts anew with each batch."""


@dataclass(slots=True)
class FileTimes:
    """Holds a reader for each format in each field of a file, and in its text."""

    context: TimeContext
    _readers: dict[Hashable, TimeReader] = field(default_factory=dict)

    @property
    def field_formats(self) -> Sequence[TimeFormat]:
        """The formats that a field may have; raises Unreadable for a useless option."""
        layout = self.context.options.time_format
        if layout in {"", FILE_TIME, UNIX_TIME_LAYOUT}:
            return (*FORMATS, DATE_ONLY)
        if not re.search("%[dejmbBUWVcx]", layout):
            raise Unreadable(f"--time-format {layout!r} has no date")
        return [TimeFormat(layout, "", layout=layout)]

    def reader(
        self,
        form: TimeFormat,
        name: str = "",
        *,
        is_main: bool,
        zone: tzinfo | None = None,
    ) -> TimeReader:
        """Return the reader of a format in the field `name`, or in text if it is ""."""
        if (found := self._readers.get((name, form))) is None:
            context = self.context
            if zone is not None:
                context = replace(context, options=replace(context.options, zone=zone))
            found = TimeReader(form, context, is_main=is_main, is_field=bool(name))
            if len(self._readers) < READERS_MAX:
                self._readers[name, form] = found
        return found

    def trial_reader(self, form: TimeFormat) -> TimeReader:
        """Return a reader for times that may be data; what it finds is not reported."""
        context = replace(self.context, notes=Notes())
        return TimeReader(form, context, is_main=False, is_field=False)

    def finish(self) -> None:
        """Warn about the assumptions that the whole file has not confirmed."""
        readers = self._readers.values()
        for reader in readers:
            reader.finish()
        dated = [each for each in readers if each.form is not UNIX_TIME]
        stated_s = set().union(*(each.zones.stated_s for each in dated))
        assumed_s = set().union(*(each.zones.assumed_s for each in dated))
        is_given = self.context.options.has_zone
        if stated_s and assumed_s and stated_s.isdisjoint(assumed_s) and not is_given:
            self.context.notes.warn(
                "times without an offset were read in another zone than the file's "
                "other times state; --timezone names their zone"
            )


@dataclass(frozen=True, slots=True)
class FieldReader:
    """Reads the values of a field that holds timestamps, mostly in one format.

    Attributes:
        is_whole: the values should hold nothing but the time.
        zone: of times that name none, whatever the options say.
    """

    times: FileTimes
    name: str
    form: TimeFormat
    is_main: bool = True
    is_whole: bool = True
    zone: tzinfo | None = None

    @property
    def main_reader(self) -> TimeReader:
        return self._reader_of(self.form)

    def is_decided(self, texts: pl.Series) -> bool:
        """See `TimeReader.is_decided`."""
        return self.main_reader.is_decided(stamps_of(self.form, texts, is_field=True))

    def read(
        self, texts: pl.Series, numbers: Ints, zones: pl.Series | None = None
    ) -> Ints:
        """Return the time of each value in unix nanoseconds, or NO_TIME.

        Args:
            zones: for each value, its zone if it names none; or null.

        Raises: Contradiction.
        """
        times = np.full(len(texts), NO_TIME)
        rows = np.flatnonzero(texts.is_not_null().to_numpy())
        texts = texts.drop_nulls().str.head(SEARCH_CHARS)
        forms = [self.form]
        for form in forms:
            stamps = stamps_of(form, texts, is_field=True).filter("is_valid")
            found = stamps["row"].to_numpy()
            own = numbers[rows[found]]
            if zones is not None:
                zone = pl.coalesce("zone", "doubtful_zone", zones[rows[found]])
                stamps = stamps.with_columns(zone)
            times[rows[found]] = self._reader_of(form).read(stamps, own)
            self._check_rest(stamps, own)
            if len(found) == len(rows):
                break
            left = np.delete(np.arange(len(rows)), found)
            rows, texts = rows[left], texts[left]
            if form is self.form:
                forms += (
                    f for f in formats_in(texts, self.times.field_formats) if f != form
                )
        return times

    def _reader_of(self, form: TimeFormat) -> TimeReader:
        is_main = self.is_main and form == self.form
        return self.times.reader(form, self.name, is_main=is_main, zone=self.zone)

    def _check_rest(self, stamps: pl.DataFrame, numbers: Ints) -> None:
        """Warn if text follows a time without a zone; it may be a part of the time."""
        if self.is_whole:
            is_local = stamps["zone"].is_null() & stamps["doubtful_zone"].is_null()
            has_rest = (
                stamps["rest"].str.contains(r'^(?:[^\])"\s]| \S)').fill_null(False)
            )
            self.times.context.notes.warn_about(
                numbers[(is_local & has_rest).to_numpy()],
                f"only the start of {self.name} was read as a time; --time-format "
                "names the whole format",
            )


def format_of_field(
    texts: pl.Series, formats: Sequence[TimeFormat]
) -> tuple[TimeFormat, pl.DataFrame] | None:
    """Return the format that most values have, with their valid stamps."""
    texts, found = texts.str.head(SEARCH_CHARS), []
    for form in formats_in(texts, formats):
        stamps = stamps_of(form, texts, is_field=True).filter("is_valid")
        found += [(form, stamps)] if len(stamps) else []
        if len(stamps) > texts.count() / 2:
            break
    return max(found, key=lambda each: len(each[1]), default=None)
