"""Decode the rows of CSV and Parquet.

The message column is the line, and the other columns are structured metadata. If a
table has no message column, each line is the whole row as a JSON object.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain

import numpy as np
import polars as pl

from loki_py.base.time_units import DAY_S
from loki_py.importing.assembly import LEVEL, METADATA
from loki_py.importing.formats.context import (
    NUMBER,
    FileContext,
    decoded,
    no_time_found,
)
from loki_py.importing.formats.levels import level_field_of, levels_of_field
from loki_py.importing.formats.time_fields import (
    Columns,
    NameRank,
    TimeField,
    named_first,
    rank_of,
    time_field_of,
)
from loki_py.importing.notes import Skip
from loki_py.importing.options import Unreadable
from loki_py.importing.times.file_times import FILE_TIME, SAMPLE_ROWS
from loki_py.importing.times.stamps import NO_TIME
from loki_py.model.labels import normalized_name

MESSAGE_NAMES = ("message", "msg", "line", "log", "body", "text", "content", "event")

_SERIAL, _SERIAL_OF_1970 = "^[3-6][0-9]{4}([.,][0-9]+)?$", 25_569


def frames_of(
    tables: Iterable[pl.DataFrame], file: FileContext
) -> Iterator[pl.DataFrame]:
    """Yield the rows of `assembly`, with column roles taken from the first table.

    Raises: NoTimeFound, Contradiction; any error of `tables`.
    """
    rest = filter(len, tables)
    if (first := next(rest, None)) is None:
        return
    given, options = file.options.time_field, file.options
    typed = [
        *first.select(pl.selectors.datetime()).columns,
        *serial_dates_of(first, given),
    ]
    if options.time_format != FILE_TIME and (given in typed if given else typed):
        # These times are printed here, so the user's format does not apply to them.
        file = file.with_options(replace(options, time_format=""))
    yield from decoded(
        chain([first], rest), _Rows.of(first.head(SAMPLE_ROWS), file), file
    )


def distinct_names(row: Sequence[str]) -> list[str]:
    """Return the names of a header's columns; an empty or repeated one is numbered."""
    names: dict[str, None] = {}
    for number, cell in enumerate(row, start=1):
        name = cell.replace("\0", "").strip() or f"column_{number}"
        # Polars would take these names for patterns.
        name = f"_{name}" if re.fullmatch(r"(?s)\*|\^.*\$", name) else name
        while name in names:
            name = f"{name}_{number}"
        names[name] = None
    return list(names)


def metadata_of(columns: Columns, *, without: Collection[str]) -> dict[str, pl.Series]:
    """Return the columns as metadata for `assembly`, under valid and distinct names."""
    found: dict[str, pl.Series] = {}
    for number, name in enumerate(columns.names, start=1):
        if name not in without:
            valid = normalized_name(name)
            key = METADATA + (valid if valid.strip("_") else f"column_{number}")
            while key in found:
                key = f"{key}_{number}"
            found[key] = columns.column(name)
    return found


def columns_of(table: pl.DataFrame) -> Columns:
    return Columns([name for name in table.columns if name != NUMBER], table.get_column)


def serial_dates_of(table: pl.DataFrame, given: str) -> list[str]:
    """Return the time column if it holds a spreadsheet's counts of days."""
    texts = table.select(pl.col(pl.String))
    names = [given] if given else sorted(texts.columns, key=rank_of)[:1]
    return [
        name
        for name in names
        if name in texts.columns and (given or rank_of(name) < NameRank.OTHER)
        if texts[name].count() and texts[name].str.contains(_SERIAL).all()
    ]


@dataclass(frozen=True, slots=True)
class _Rows:
    """A `Decoder` that knows which columns hold the time, the message and the level.

    Attributes:
        time: None gives all rows the time of the file.
    """

    file: FileContext
    serial_dates: Sequence[str]
    time: TimeField | None
    message: str | None
    level: str | None

    @classmethod
    def of(cls, sample: pl.DataFrame, file: FileContext) -> _Rows:
        options, recognized = file.options, file.notes.recognized
        serial_dates = serial_dates_of(sample, options.time_field)
        columns = columns_of(_as_text(sample, serial_dates))
        for given in filter(None, (options.message_field, options.level_field)):
            if given not in columns.names:
                raise Unreadable(f"it has no column {given!r}, only {columns.names}")
        time = (
            None if options.time_format == FILE_TIME else _time_field_of(columns, file)
        )
        others = [name for name in columns.names if not time or name not in time.names]
        message = options.message_field or next(
            iter(named_first(others, MESSAGE_NAMES)), None
        )
        level = options.level_field or level_field_of(replace(columns, names=others))
        recognized["line"] = message or "each row as JSON (--message-field)"
        recognized |= {"level": f"in {level}"} if level else {}
        return cls(file, serial_dates, time, message, level)

    def is_decided(self, batch: pl.DataFrame) -> bool:
        if self.time is None or not self.time.reader.main_reader.has_orders_left:
            return True
        return self.time.is_decided(columns_of(_as_text(batch, self.serial_dates)))

    def decode(self, batch: pl.DataFrame) -> pl.DataFrame:
        notes, numbers = self.file.notes, batch[NUMBER].to_numpy()
        table = _as_text(batch, self.serial_dates)
        columns, times = columns_of(table), np.full(len(table), self.file.modified_ns)
        time_names = self.time.names if self.time else ()
        if self.time:
            times = self.time.read(columns, numbers)
            notes.recognized["time"] = str(self.time)
            why = f"skipped: it has no time in {' and '.join(time_names)}"
            notes.lose(numbers[times == NO_TIME], Skip.NO_TIME, why)
        if self.message is None:
            found = {"line": table.to_struct().struct.json_encode()}
        else:
            found = metadata_of(columns, without=(self.message, *time_names))
            found["line"] = table[self.message].fill_null("")
        if self.level is not None:
            is_given = bool(self.file.options.level_field)
            found[LEVEL] = levels_of_field(
                columns, self.level, notes, is_given=is_given
            )
        return pl.DataFrame(found).with_columns(time=times).filter(times != NO_TIME)


def _time_field_of(columns: Columns, file: FileContext) -> TimeField:
    given = file.options.time_field
    names = [given] if given in columns.names else [n for n in given.split(",") if n]
    if (found := time_field_of(columns, file, names)) is None:
        raise no_time_found()
    return found


def _as_text(table: pl.DataFrame, serial_dates: Sequence[str]) -> pl.DataFrame:
    """Return all columns but NUMBER as text; counts of days become times."""
    days = pl.col(serial_dates).str.replace(",", ".").cast(pl.Float64, strict=False)
    seconds = ((days - _SERIAL_OF_1970) * DAY_S).round().cast(pl.Int64, strict=False)
    dated = table.with_columns((seconds * 1_000).cast(pl.Datetime("ms")))
    return dated.drop(NUMBER).select(pl.all().cast(pl.String))
