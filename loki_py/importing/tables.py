"""Decode CSV, as spreadsheets save it, and Parquet into the rows of `assembly`.

The message column is the line, and the other columns are structured metadata. If a
table has no message column, each line is the whole row as a JSON object. Pure, except
that it reads the Parquet file that it is given.
"""

import csv
import io
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import BinaryIO

import numpy as np
import polars as pl
import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq

from loki_py.importing.assembly import LEVEL, METADATA
from loki_py.importing.levels import levels_of_values
from loki_py.importing.line_formats import (
    LEVEL_NAMES,
    NO_TIME_FOUND,
    TIME_NAMES,
    LineFile,
    named_first,
    time_field_of,
)
from loki_py.importing.lines import LINE_BYTES_MAX
from loki_py.importing.options import Notes, Unreadable
from loki_py.importing.times import NO_TIME, Ints, TimeReader
from loki_py.model.labels import normalized_name

MESSAGE_NAMES = ("message", "msg", "line", "log", "body", "text", "content", "event")

DELIMITERS = ",;\t|"
TITLE_ROWS_MAX = 20
"""Maximum rows searched for the header, which may follow some title rows."""

QUOTED_BYTES_MAX = 1 << 20
"""A quote that stays open for more than this many bytes is treated as a stray quote."""

BATCH_BYTES = 1_500_000
BATCH_ROWS_MAX = 20_000

_SERIAL, _SERIAL_OF_1970 = "^[3-6][0-9]{4}([.,][0-9]+)?$", 25_569
_CLOCK_ONLY = "^[0-9]{1,2}:[0-9]{2}"


@dataclass(frozen=True, slots=True)
class CsvLayout:
    """A CSV file's layout; `start` is the number of lines before the first data row."""

    delimiter: str
    names: Sequence[str]
    start: int


def csv_layout_of(head: bytes, *, delimiter: str, is_csv: bool) -> CsvLayout | None:
    """Detect the CSV layout from the start of a file; None if it is not a table.

    Args:
        is_csv: the file name or the user says that it is CSV. Otherwise a column must
            have a typical timestamp name, because log lines contain commas too.
    """
    lines = head[: 64 << 10].decode(errors="replace").split("\n")[:200]
    declared = re.match(r'"?sep=(.)"?\s*$', lines[0])
    found = []
    for each in delimiter or (declared[1] if declared else DELIMITERS):
        reader = csv.reader(lines, delimiter=each)
        try:
            rows = [(row, reader.line_num) for row in reader]
        except csv.Error:
            continue
        rows = [(row, end) for row, end in rows if any(map(str.strip, row))]
        for at, (row, end) in enumerate(rows[:TITLE_ROWS_MAX]):
            below = [len(other) for other, _ in rows[at + 1 : at + 21]]
            enough = max(0.5 * len(below), 1)
            # Windows's Event Viewer gives its last column, the message, no name.
            lacks_name = is_csv and below.count(len(row) + 1) > enough
            names = _distinct([*row, "message"] if lacks_name else row)
            if below.count(len(names)) >= enough and _is_header(row, is_csv=is_csv):
                found.append((len(row), -end, CsvLayout(each, names, end)))
                break
    return max(found, key=lambda each: each[:2])[2] if found else None


def _is_header(row: Sequence[str], *, is_csv: bool) -> bool:
    names = [name.strip() for name in row if name.strip()]
    has_values = any(
        re.search(r'^[-+.0-9]+$|[0-9]{2}:[0-9]{2}|[={"]', n) for n in names
    )
    is_named = is_csv or bool(named_first(names, TIME_NAMES))
    return len(names) >= max(2, len(row) / 2) and is_named and not has_values


def _distinct(row: Sequence[str]) -> list[str]:
    names: list[str] = []
    for number, cell in enumerate(row, start=1):
        name = cell.strip() or f"column_{number}"
        names.append(f"{name}_{number}" if name in names else name)
    return names


def csv_tables(
    chunks: Iterable[bytes], layout: CsvLayout, notes: Notes
) -> Iterator[pl.DataFrame]:
    """Yield the rows as columns of text.

    Raises: Unreadable.
    """
    buffered, to_skip = b"", layout.start
    for chunk in chunks:
        buffered += chunk
        while to_skip and b"\n" in buffered:
            buffered, to_skip = buffered.partition(b"\n")[2], to_skip - 1
        end = _end_of_rows(buffered)
        if len(buffered) - end > QUOTED_BYTES_MAX:
            end = buffered.rfind(b"\n") + 1
        if len(buffered) - end > LINE_BYTES_MAX:
            raise Unreadable(f"a row is longer than {LINE_BYTES_MAX:,} bytes")
        if end and not to_skip:
            yield from _parsed(buffered[:end], layout, notes)
            buffered = buffered[end:]
    if not to_skip:
        yield from _parsed(buffered, layout, notes)


def _end_of_rows(data: bytes) -> int:
    """Return the position after the last line end that is not within quotes."""
    text = np.frombuffer(data, np.uint8)
    ends, quotes = (np.flatnonzero(text == ord(each)) for each in '\n"')
    outside = ends[np.searchsorted(quotes, ends) % 2 == 0]
    return int(outside[-1]) + 1 if len(outside) else 0


def _parsed(data: bytes, layout: CsvLayout, notes: Notes) -> Iterator[pl.DataFrame]:
    repaired: dict[int, list[list[str]]] = {}

    def on_invalid(row: "pyarrow.csv.InvalidRow") -> str:
        repaired[row.number - 1] = _repaired_rows(row.text, layout)
        return "skip"

    text = data.decode(errors="replace")
    if "\ufffd" in text:
        notes.warn("bytes that are not UTF-8 are stored as \ufffd; see --encoding")
    if not text.strip():
        return
    try:
        table = pyarrow.csv.read_csv(
            io.BytesIO(text.encode()),
            pyarrow.csv.ReadOptions(
                column_names=layout.names, use_threads=False, block_size=4 * len(data)
            ),
            pyarrow.csv.ParseOptions(
                delimiter=layout.delimiter,
                newlines_in_values=True,
                ignore_empty_lines=False,  # so that row numbers are exact
                invalid_row_handler=on_invalid,
            ),
            pyarrow.csv.ConvertOptions(
                column_types=dict.fromkeys(layout.names, pa.string())
            ),
        )
    except pa.ArrowInvalid as error:
        raise Unreadable(f"it is not CSV: {error}") from None
    frame = _with_rows(pl.DataFrame(table), repaired).select(pl.all().replace("", None))
    yield frame.filter(pl.any_horizontal(pl.all().is_not_null()))


def _repaired_rows(text: str, layout: CsvLayout) -> list[list[str]]:
    """Repair a row that has too few or too many fields; return the resulting rows.

    Extra fields are merged into the last field. If a quote is never closed, each line
    becomes a row.
    """
    width, delimiter = len(layout.names), layout.delimiter
    lines = re.split("[\r\n]+", text)
    try:
        rows = list(csv.reader([text], delimiter=delimiter, strict=True))
    except csv.Error:
        rows = [_fields_of(line, delimiter) for line in lines]
    padded = (row + [""] * (width - len(row)) for row in rows)
    return [[*row[: width - 1], delimiter.join(row[width - 1 :])] for row in padded]


def _fields_of(line: str, delimiter: str) -> list[str]:
    try:
        return next(csv.reader([line], delimiter=delimiter, strict=True), [])
    except csv.Error:
        return line.split(delimiter)


def _with_rows(
    frame: pl.DataFrame, repaired: dict[int, list[list[str]]]
) -> pl.DataFrame:
    """Return the frame with the repaired rows back at their original positions."""
    if not repaired:
        return frame
    rows = [row for each in repaired.values() for row in each]
    numbers = np.append(
        np.delete(np.arange(len(frame) + len(repaired)), list(repaired)),
        np.repeat(list(repaired), [len(each) for each in repaired.values()]),
    )
    both = pl.concat([frame, pl.DataFrame(rows, frame.schema, orient="row")])
    return both[np.argsort(numbers, kind="stable")]


def parquet_tables(file: BinaryIO) -> Iterator[pl.DataFrame]:
    """Yield the rows; all columns but timestamps are text.

    Raises: Unreadable.
    """
    try:
        parquet = pq.ParquetFile(file, buffer_size=1 << 20, pre_buffer=False)
        metadata = parquet.metadata
        groups = map(metadata.row_group, range(metadata.num_row_groups))
        row_bytes = sum(each.total_byte_size for each in groups) / max(
            metadata.num_rows, 1
        )
        rows = int(np.clip(BATCH_BYTES / max(row_bytes, 1), 1, BATCH_ROWS_MAX))
        for batch in parquet.iter_batches(rows, use_threads=False):
            names = _distinct(batch.schema.names)
            yield pl.DataFrame(
                dict(zip(names, map(_plain, batch.columns), strict=True))
            )
    except (pa.ArrowException, OSError) as error:
        raise Unreadable(f"its Parquet data is damaged: {error}") from None


def _plain(column: "pa.Array") -> pl.Series:
    if pa.types.is_timestamp(column.type):
        return pl.Series(column)
    if pa.types.is_nested(column.type):
        values = column.to_pylist(maps_as_pydicts="lossy")
        encode = json.JSONEncoder(ensure_ascii=False, default=str).encode
        return pl.Series(
            [(each and encode(each)) or None for each in values], dtype=pl.String
        )
    # Floats may be unix times, so Polars prints them: it uses no exponent for those.
    if pa.types.is_floating(column.type):
        return pl.Series(column).cast(pl.Float64).cast(pl.String)
    try:
        return pl.Series(column.cast(pa.large_string()))
    except pa.ArrowException:  # bytes, such as ids
        return pl.Series(column).cast(pl.Binary).bin.encode("hex")


def frames_of(tables: Iterable[pl.DataFrame], file: LineFile) -> Iterator[pl.DataFrame]:
    """Yield the rows of `assembly`, with column roles taken from the first table.

    Raises: Unreadable if the rows have no timestamp; any error of `tables`.
    """
    columns = None
    for table in _with_serial_dates_converted(
        filter(len, tables), file.options.time_field
    ):
        columns = columns or _ColumnRoles.of(table, file)
        times = columns.times_of(table)
        if missing := int(np.count_nonzero(times == NO_TIME)):
            value = table[columns.time[0]][int(np.argmax(times == NO_TIME))]
            file.notes.skip(
                missing, f"rows without a time: {missing}, such as {value or ''!r}"
            )
        file.notes.recognized["time"] = f"in {' and '.join(columns.time)}{columns.how}"
        frame = columns.frame_of(table).with_columns(time=times)
        yield frame.filter(times != NO_TIME)


def _with_serial_dates_converted(
    tables: Iterable[pl.DataFrame], given: str
) -> Iterator[pl.DataFrame]:
    """Yield the tables with spreadsheet serial dates converted to timestamps."""
    names = None
    for table in tables:
        if names is None:
            texts = table.select(pl.col(pl.String))
            wanted = {given} if given else named_first(texts.columns, TIME_NAMES)[:1]
            found = (c for c in texts if c.name in wanted and c.count())
            names = [c.name for c in found if c.str.contains(_SERIAL).all()]
        days = pl.col(names).str.replace(",", ".").cast(pl.Float64, strict=False)
        seconds = (
            ((days - _SERIAL_OF_1970) * 86_400).round().cast(pl.Int64, strict=False)
        )
        yield table.with_columns((seconds * 1_000).cast(pl.Datetime("ms")))


@dataclass(frozen=True, slots=True)
class _ColumnRoles:
    """Which columns of a table hold the time, the message and the level.

    Attributes:
        time: one column, or a date column and a time-of-day column.
    """

    time: Sequence[str]
    reader: TimeReader
    message: str | None
    level: str | None

    @classmethod
    def of(cls, table: pl.DataFrame, file: LineFile) -> "_ColumnRoles":
        options = file.options
        for given in filter(None, (options.message_field, options.level_field)):
            if given not in table.columns:
                raise Unreadable(f"it has no column {given!r}, only {table.columns}")
        time, reader = _time_columns(table, file)
        others = [name for name in table.columns if name not in time]
        message = options.message_field or next(
            iter(named_first(others, MESSAGE_NAMES)), None
        )
        level = options.level_field or next(
            iter(named_first(others, LEVEL_NAMES)), None
        )
        file.notes.recognized["line"] = message or "each row as JSON (--message-field)"
        file.notes.recognized |= {"level": f"in {level}"} if level else {}
        return cls(time, reader, message, level)

    @property
    def how(self) -> str:
        return f", {self.reader}" if self.reader.readings else ""

    def times_of(self, table: pl.DataFrame) -> Ints:
        column = table[self.time[0]]
        if not isinstance(column.dtype, pl.Datetime):
            return self.reader.read(_joined(table, self.time))
        times = column.dt.epoch("ns").fill_null(NO_TIME).to_numpy(writable=True)
        if column.dtype.time_zone is None and (has_time := times != NO_TIME).any():
            times[has_time] = self.reader.of_local(times[has_time])
        return times

    def frame_of(self, table: pl.DataFrame) -> pl.DataFrame:
        table = table.select(pl.all().cast(pl.String))
        if self.message is None:
            found = {"line": table.to_struct().struct.json_encode()}
        else:
            others = table.drop(self.message, *self.time).iter_columns()
            found = {f"{METADATA}{normalized_name(c.name)}": c for c in others}
            found["line"] = table[self.message].fill_null("")
        if self.level is not None:
            found[LEVEL] = levels_of_values(table[self.level])
        return pl.DataFrame(found)


def _time_columns(table: pl.DataFrame, file: LineFile) -> tuple[list[str], TimeReader]:
    given = file.options.time_field
    typed = [c.name for c in table.iter_columns() if isinstance(c.dtype, pl.Datetime)]
    if given in typed or (typed and not given):
        name = given or [*named_first(typed, TIME_NAMES), *typed][0]
        return [name], TimeReader((), file.options, file.modified_ns)
    for both in _dates_and_clocks(table.drop(typed), given):
        if reader := file.reader_of(_joined(table, both), is_field=True):
            return both, reader
    texts = {c.name: c.clone for c in table.iter_columns() if c.name not in typed}
    if found := time_field_of(texts, file):
        return [found[0]], found[1]
    raise Unreadable(NO_TIME_FOUND)


def _dates_and_clocks(table: pl.DataFrame, given: str) -> Iterator[list[str]]:
    """Yield the pairs of columns that may hold a date and a time of day."""
    names = table.columns
    pairs = [given.split(",")]
    if not given:
        pairs = [[*named_first(names, ["date"])[:1], *named_first(names, ["time"])[:1]]]
    if given in names or not (given or named_first(names, TIME_NAMES)):
        pairs += ([a, b] for a, b in pairwise(names) if given in {"", a})
    for pair in pairs:
        if len(pair) == 2 and {*pair} <= {*names}:
            first, second = (table[name].str.strip_chars() for name in pair)
            if (
                second.str.contains(_CLOCK_ONLY).any()
                and not first.str.contains(":").any()
            ):
                yield pair


def _joined(table: pl.DataFrame, names: Sequence[str]) -> pl.Series:
    parts = (pl.col(name).str.strip_chars() for name in names)
    return table.select(pl.concat_str(parts, separator=" ")).to_series()
