"""Read the times of lines that are JSON or logfmt records."""

import re
from collections.abc import Callable
from dataclasses import dataclass, field

import numpy as np
import polars as pl

from loki_py.importing.formats.context import FileContext
from loki_py.importing.formats.time_fields import (
    Columns,
    NameRank,
    TimeField,
    candidates_of,
    field_of,
    time_field_of,
)
from loki_py.importing.times.file_times import SAMPLE_ROWS
from loki_py.importing.times.stamps import NO_TIME, Ints
from loki_py.logql.stages.fields import Fields, json_fields, logfmt_fields

OTHER_FIELDS_MAX = 8
"""Maximum further time fields in one file, of other programs that write to it."""


@dataclass(frozen=True, slots=True)
class RecordSyntax:
    """A kind of record; `pattern` matches the lines that look like one."""

    pattern: str
    parse: Callable[..., Fields]

    def columns_of(self, lines: pl.Series, names: list[str] | None = None) -> Columns:
        fields = self.parse(lines, names)
        return Columns(fields.names, fields.column)


def _lenient_json_fields(lines: pl.Series, names: list[str] | None) -> Fields:
    """Parse JSON, also with the `NaN` and `Infinity` that Python and others write."""
    if lines.str.contains("NaN|Infinity").any():
        lines = lines.str.replace_all(r"([:,\[]\s*)[-+]?(?:NaN|Infinity)\b", "${1}null")
    return json_fields(lines, names)


JSON = RecordSyntax(r'^\s*\{\s*"', _lenient_json_fields)
LOGFMT = RecordSyntax(r"^(?:<[0-9]{1,3}>)?[\w.@-]+=\S* .*\w=", logfmt_fields)


def field_name_of(key: str) -> str:
    """Return the name that the parsers give to a key or a dotted path."""
    return re.sub("[^a-zA-Z0-9_]", "_", key)


def _given_names(file: FileContext) -> list[str]:
    return [field_name_of(key) for key in file.options.time_field.split(",") if key]


@dataclass(slots=True)
class RecordTimes:
    """Reads the records of one syntax in one file.

    Attributes:
        main: the time field of most records; None if the file is mostly something else.
    """

    file: FileContext
    syntax: RecordSyntax
    main: TimeField | None = None
    _others: list[TimeField] = field(default_factory=list)

    @classmethod
    def of(
        cls, syntax: RecordSyntax, sample: pl.Series, file: FileContext
    ) -> RecordTimes | None:
        """Return a reader for records like these; None if they have no time field."""
        given = _given_names(file)
        main = time_field_of(syntax.columns_of(sample.head(SAMPLE_ROWS)), file, given)
        return cls(file, syntax, main) if main else None

    def find_given_field(self, records: pl.Series) -> None:
        """Make the field that the user has named the main one, if any record has it."""
        given = _given_names(self.file)
        columns = self.syntax.columns_of(records, given)
        if set(given) <= set(columns.names):
            self.main = time_field_of(columns, self.file, given)

    def is_decided(self, records: pl.Series) -> bool:
        """See `Decoder.is_decided`."""
        if self.main is None or not self.main.reader.main_reader.has_orders_left:
            return True
        return self.main.is_decided(self.syntax.columns_of(records, [*self.main.names]))

    def read(self, records: pl.Series, numbers: Ints) -> Ints:
        """Return the time of each record, or NO_TIME; raise Contradiction.

        Another field counts only in a record that has no time in the main one, and only
        if it has a usual name, so that data is not taken for the time.
        """
        times, rows = np.full(len(records), NO_TIME), np.arange(len(records))
        fields = [*filter(None, [self.main]), *self._others]
        while len(rows) and (
            own := fields.pop(0) if fields else self._new_field(records)
        ):
            columns = self.syntax.columns_of(records, own.all_names)
            times[rows] = found = own.read(columns, numbers[rows])
            rows, records = rows[found == NO_TIME], records.filter(found == NO_TIME)
        return times

    def _new_field(self, records: pl.Series) -> TimeField | None:
        if self.file.options.time_field or len(self._others) >= OTHER_FIELDS_MAX:
            return None
        columns = self.syntax.columns_of(records.head(SAMPLE_ROWS))
        known = {each.names for each in (self.main, *self._others) if each}
        found = candidates_of(columns, self.file, rank_max=NameRank.USUAL)
        if best := next((each for each in found if each.names not in known), None):
            self._others.append(field_of(best, columns, self.file, is_main=False))
            return self._others[-1]
        return None
