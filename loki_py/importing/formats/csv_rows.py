"""Recognize CSV, as spreadsheets save it, and read its rows as text."""

import csv
import io
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain, islice

import numpy as np
import polars as pl
import pyarrow as pa
import pyarrow.csv

from loki_py.importing.formats.context import NUMBER, FileContext
from loki_py.importing.formats.line_formats import timed_count
from loki_py.importing.formats.lines import LINE_BYTES_MAX
from loki_py.importing.formats.tables import columns_of, distinct_names, serial_dates_of
from loki_py.importing.formats.time_fields import NameRank, candidates_of, rank_of
from loki_py.importing.notes import Notes, Skip
from loki_py.importing.options import Unreadable
from loki_py.importing.times.stamps import Mask

DELIMITERS = ",;\t|"
TITLE_ROWS_MAX = 20
"""Maximum rows searched for the header, which may follow some title rows."""

QUOTED_BYTES_MAX = 1 << 20
"""A quote that stays open for more than this many bytes is treated as a stray quote."""


@dataclass(frozen=True, slots=True)
class CsvLayout:
    """A CSV file's layout; `start` is the number of lines before the first data row."""

    delimiter: str
    names: Sequence[str]
    start: int


def csv_layout_of(head: bytes, file: FileContext, *, is_csv: bool) -> CsvLayout | None:
    """Detect the CSV layout from the start of a file; None if it is not a table.

    Args:
        is_csv: the file name or the user says that it is CSV. Otherwise the rows have
            to confirm the header, because log lines contain commas too.
    """
    delimiter = file.options.delimiter
    lines = head.decode(errors="replace").split("\n")
    declared = re.match(r'"?sep=(.)"?\s*$', lines[0])
    found = []
    for each in delimiter or (declared[1] if declared else DELIMITERS):
        rows = _first_rows(lines, each)
        for at, (row, end) in enumerate(rows[:TITLE_ROWS_MAX]):
            below = [other for other, _ in rows[at + 1 :][:TITLE_ROWS_MAX]]
            widths, enough = [*map(len, below)], max(0.5 * len(below), 1)
            # Windows's Event Viewer gives its last column, the message, no name.
            lacks_name = is_csv and widths.count(len(row) + 1) > enough
            names = distinct_names([*row, "message"] if lacks_name else row)
            is_alone = is_csv and not below and min(map(rank_of, row)) < NameRank.OTHER
            if not (is_alone or widths.count(len(names)) >= enough) or not _is_header(
                row
            ):
                continue
            if is_csv or _is_confirmed(names, lines[: end - 1], below, file):
                found.append((len(row), -end, CsvLayout(each, names, end)))
                break
    return max(found, key=lambda each: each[:2])[2] if found else None


def _first_rows(lines: list[str], delimiter: str) -> list[tuple[list[str], int]]:
    """Return the first rows that are not empty, each with its last line's number."""
    reader, rows = csv.reader(lines, delimiter=delimiter), []
    with suppress(csv.Error):  # a field may exceed the module's limit
        for row in islice(
            (r for r in reader if any(map(str.strip, r))), 2 * TITLE_ROWS_MAX
        ):
            rows.append((row, reader.line_num))  # noqa: PERF401  # keeps the rows before an error
    return rows


def _is_header(row: Sequence[str]) -> bool:
    # A name may have a unit or a zone in brackets, as in `Time (UTC+08:00)`.
    names = [re.sub(r" ?\([^()]*\)$", "", name.strip()) for name in row if name.strip()]
    has_values = any(
        re.search(r'^[-+.0-9]+$|[0-9]{2}:[0-9]{2}|[={"]', n) for n in names
    )
    return len(names) >= max(2, len(row) / 2) and not has_values


def _is_confirmed(
    names: Sequence[str], above: list[str], below: list[list[str]], file: FileContext
) -> bool:
    """Return whether a column is named like a time and has times, after no log line."""
    # A script may print a table whose times are data.
    rank_max = NameRank.USUAL if file.is_pushed else NameRank.TIMELIKE
    if min(map(rank_of, names)) > rank_max:
        return False
    if timed_count(pl.Series(above, dtype=pl.String)):
        return False
    rows = [row for row in below if len(row) == len(names)]
    table = pl.DataFrame(rows, dict.fromkeys(names, pl.String), orient="row")
    found = candidates_of(columns_of(table), file, rank_max=rank_max)
    has_times = any(
        not each.score.is_rare and not each.score.is_in_text for each in found
    )
    return has_times or bool(serial_dates_of(table, file.options.time_field))


def csv_tables(
    chunks: Iterable[bytes], layout: CsvLayout, notes: Notes
) -> Iterator[pl.DataFrame]:
    """Yield the rows as columns of text, with NUMBER, and count their lines.

    Raises: Unreadable.
    """
    buffered, to_skip, count = b"", layout.start, layout.start
    for chunk in chain(chunks, [None]):
        buffered += chunk or b""
        while to_skip and b"\n" in buffered:
            buffered, to_skip = buffered.partition(b"\n")[2], to_skip - 1
            notes.lines.read += 1
            notes.lines.skipped[Skip.HEADER] += 1
        end = (
            len(buffered) if chunk is None else _end_of_rows(buffered, layout.delimiter)
        )
        if len(buffered) - end > QUOTED_BYTES_MAX:
            end = buffered.rfind(b"\n") + 1
        if len(buffered) - end > LINE_BYTES_MAX:
            raise Unreadable(f"a row is longer than {LINE_BYTES_MAX:,} bytes")
        if end and not to_skip:
            data, buffered = buffered[:end], buffered[end:]
            table, lines_count = _parsed(data, count, layout, notes)
            count += lines_count
            yield table
        elif chunk == b"":
            yield pl.DataFrame()


def _end_of_rows(data: bytes, delimiter: str) -> int:
    """Return the position after the last line end that is not within quotes."""
    text = np.frombuffer(data, np.uint8)
    ends, quotes = (np.flatnonzero(text == ord(each)) for each in '\n"')
    # A quote within a field, as in `5" disk`, neither opens nor closes one.
    padded = np.frombuffer(b"\n%b\n" % data, np.uint8)
    edges = np.frombuffer(f'\r\n"{delimiter}'.encode(), np.uint8)
    quotes = quotes[np.isin(padded[quotes], edges) | np.isin(padded[quotes + 2], edges)]
    outside = ends[np.searchsorted(quotes, ends) % 2 == 0]
    return int(outside[-1]) + 1 if len(outside) else 0


def _parsed(
    data: bytes, before: int, layout: CsvLayout, notes: Notes
) -> tuple[pl.DataFrame, int]:
    """Return the rows that are not empty, and the number of lines; `before` precede."""
    frame, is_repaired = _table_of(data, layout, notes)
    breaks = pl.sum_horizontal(pl.all().str.count_matches("\n", literal=True))
    spans = frame.select(breaks).to_series().to_numpy().astype(np.int64) + 1
    numbers = before + 1 + np.cumsum(spans) - spans
    frame = frame.select(pl.all().replace("", None))
    has_text = pl.any_horizontal(pl.all().str.contains(r"\S")).fill_null(False)
    has_values = frame.select(has_text).to_series().to_numpy()
    notes.warn_about(
        numbers[is_repaired & has_values],
        f"it does not have the {len(layout.names)} fields of the header; extra ones "
        "went into the last column. If the file is no table, use --format text",
    )
    if (spans > 1).any():
        notes.warn_about(
            numbers[_have_rows_within(frame, layout.delimiter)],
            "a quoted field has lines that look like rows; a quote may be unbalanced",
        )
    count = max(data.count(b"\n") + (not data.endswith(b"\n")), len(frame))
    notes.lines.read += count
    notes.lines.joined += count - len(frame)
    notes.lines.skipped[Skip.EMPTY] += int(np.count_nonzero(~has_values))
    table = frame.with_columns(pl.Series(NUMBER, numbers)).filter(has_values)
    return table, count


def _have_rows_within(frame: pl.DataFrame, delimiter: str) -> Mask:
    """Return which rows have a field in which a later line has a time as a field."""
    mark = rf"\x{ord(delimiter):02x}"
    time = rf"[0-9][^\n{mark}]{{4,30}}[0-9]:[0-9]{{2}}[^\n{mark}]{{0,15}}"
    is_row = pl.all().str.contains(rf'\n(?:[^\n]*{mark})?"?{time}{mark}[^0-9]')
    return (
        frame.select(pl.any_horizontal(is_row).fill_null(False)).to_series().to_numpy()
    )


def _table_of(
    data: bytes, layout: CsvLayout, notes: Notes
) -> tuple[pl.DataFrame, Mask]:
    """Return a row for each row or empty line, and which of them had to be repaired."""
    repaired: dict[int, list[list[str]]] = {}

    def on_invalid(row: pyarrow.csv.InvalidRow) -> str:
        repaired[row.number - 1] = _repaired_rows(row.text, layout)
        return "skip"

    text = data.decode(errors="replace")
    if "\ufffd" in text:
        notes.warn("bytes that are not UTF-8 are stored as \ufffd; see --encoding")
    try:
        table = pyarrow.csv.read_csv(
            io.BytesIO(text.encode()),
            pyarrow.csv.ReadOptions(
                column_names=layout.names,
                use_threads=False,
                block_size=4 * len(data) + 1,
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
    return _with_rows(pl.DataFrame(table), repaired)


def _repaired_rows(text: str, layout: CsvLayout) -> list[list[str]]:
    """Repair a row that has too few or too many fields; return the resulting rows.

    Extra fields are merged into the last field. If a quote is never closed, each line
    becomes a row.
    """
    width, delimiter = len(layout.names), layout.delimiter
    lines = re.split("\r?\n|\r", text.rstrip("\r\n"))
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
) -> tuple[pl.DataFrame, Mask]:
    """Put the repaired rows back in their places; also return a mask of them."""
    if not repaired:
        return frame, np.zeros(len(frame), np.bool_)
    rows = [row for each in repaired.values() for row in each]
    numbers = np.append(
        np.delete(np.arange(len(frame) + len(repaired)), list(repaired)),
        np.repeat(list(repaired), [len(each) for each in repaired.values()]),
    )
    both = pl.concat([frame, pl.DataFrame(rows, frame.schema, orient="row")])
    order = np.argsort(numbers, kind="stable")
    return both[order], order >= len(frame)
