"""Decode logs whose header names their columns: W3C's `#Fields`, or a line of names.

IIS, CloudFront and Exchange write the first kind, and AWS's flow logs the second. A
line is stored as it is, and its columns become structured metadata.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

import polars as pl

from loki_py.importing.formats.context import (
    NUMBER,
    TIME_OPTIONS,
    FileContext,
    nullable,
)
from loki_py.importing.formats.tables import metadata_of
from loki_py.importing.formats.time_fields import (
    Columns,
    NameRank,
    TimeField,
    candidates_of,
    rank_of,
    time_field_of,
)
from loki_py.importing.notes import Skip
from loki_py.importing.options import Contradiction
from loki_py.importing.times.file_times import SAMPLE_ROWS
from loki_py.importing.times.stamps import NO_TIME

COLUMNS_MAX = 100
"""Maximum columns that are read, and become structured metadata."""

HEADERS_MAX = 1_000
"""Maximum changes of the header in one batch of lines."""

KNOWN_HEADERS_MAX = 16
"""Maximum headers whose time column is cached."""

_FIELDS = r"^#[Ff]ields:?[ \t]+"
_NAMES = r"^[a-z][a-z0-9_-]*(?: [a-z][a-z0-9_-]*){2,}$"
_DATE = r"^#(?:Start-)?Date: *(\S+)"
_VALUE = {
    " ": r'"(?:[^"]|"")*"|\S+',
    ",": r'(?:"(?:[^"]|"")*"|[^,])*,',
}
"""Matches a value that may be in quotes; a comma after it is included."""


def has_fields_directive(sample: pl.Series) -> bool:
    """Return whether a `#Fields` line comes before the first line of data."""
    is_comment = sample.str.starts_with("#")
    leading = (
        sample if is_comment.all() else sample.head(int(is_comment.arg_min() or 0))
    )
    return bool(leading.str.contains(_FIELDS).any())


def has_names_line(sample: pl.Series, file: FileContext) -> bool:
    """Return whether the first line names columns, one of which holds times."""
    names, rows = sample[0].split(), sample.slice(1, SAMPLE_ROWS)
    if (
        not re.fullmatch(_NAMES, sample[0])
        or min(map(rank_of, names)) == NameRank.OTHER
    ):
        return False
    if rows.is_empty():  # a flow log without traffic, unless it is a sentence
        return sum("-" in name for name in names) > 1
    has_width = rows.str.count_matches(_VALUE[" "]) == len(names)
    return int(has_width.sum()) > 0.9 * len(rows) and bool(
        candidates_of(_columns_of(rows, names), file, rank_max=NameRank.TIMELIKE)
    )


@dataclass(slots=True)
class NamedColumns:
    """A `Decoder` for these logs.

    Attributes:
        names_line: the file's first line, if it names the columns.
    """

    file: FileContext
    names_line: str | None = None
    _header: str | None = None
    _date: str | None = None
    _is_utc: bool = True
    _time: dict[str, TimeField] = field(default_factory=dict)

    def is_decided(self, batch: pl.DataFrame) -> bool:  # noqa: ARG002
        return True

    def decode(self, batch: pl.DataFrame) -> pl.DataFrame:
        line = pl.col("line")
        is_header = line.str.starts_with("#") | line.eq_missing(self.names_line)
        header = pl.when(
            line.str.contains(_FIELDS) | line.eq_missing(self.names_line)
        ).then(line)
        batch = batch.with_columns(
            header=header.forward_fill().fill_null(pl.lit(self._header, pl.String)),
            date=line.str.extract(_DATE)
            .forward_fill()
            .fill_null(pl.lit(self._date, pl.String)),
        )
        self._header, self._date = batch["header"][-1], batch["date"][-1]
        # The standard says UTC; the log of Windows's firewall says otherwise.
        self._is_utc &= not batch["line"].str.contains("^#Time Format: *Local").any()
        skipped = self.file.notes.lines.skipped
        skipped[Skip.HEADER] += batch.select(is_header.sum()).item()
        skipped[Skip.EMPTY] += batch.select((line == "").sum()).item()
        frames = list(self._frames_of(batch.filter(~is_header & (line != ""))))
        return pl.concat(frames, how="diagonal") if frames else pl.DataFrame()

    def _frames_of(self, rows: pl.DataFrame) -> Iterator[pl.DataFrame]:
        """Decode each run of rows that have the same header."""
        notes, runs = self.file.notes, rows.with_columns(run=pl.col("header").rle_id())
        if len(rows) and runs["run"][-1] > HEADERS_MAX:
            raise Contradiction("its header changes all the time; use --format text")
        for run in runs.partition_by("run"):
            numbers, header = run[NUMBER].to_numpy(), run["header"][0]
            if header is None:
                raise notes.contradiction(
                    numbers[0], "no #Fields line precedes it; use --format text"
                )
            names = re.sub(_FIELDS, "", header).strip()
            own = (names.split(",") if "," in names else names.split())[:COLUMNS_MAX]
            columns = _with_dates(
                _columns_of(run["line"], own, has_commas="," in names), run["date"]
            )
            time = self._time_field_of(header, columns, numbers[0])
            times = time.read(columns, numbers)
            notes.warn_about(
                numbers[times == NO_TIME],
                f"it has no time in {' and '.join(time.names)}, so it got that of the "
                "line before it",
            )
            notes.recognized["time"] = str(time)
            metadata = metadata_of(columns, without=time.names)
            yield pl.DataFrame(
                {"line": run["line"], "time": nullable(times), **metadata}
            )

    def _time_field_of(self, header: str, columns: Columns, number: int) -> TimeField:
        if header not in self._time:
            given = [name for name in self.file.options.time_field.split(",") if name]
            sample = Columns(
                columns.names, lambda n: columns.column(n).head(SAMPLE_ROWS)
            )
            is_utc = self._is_utc and self.names_line is None
            if not (found := time_field_of(sample, self.file, given, is_utc=is_utc)):
                raise self.file.notes.contradiction(
                    number, f"no column has a time; {TIME_OPTIONS}"
                )
            self._time = dict(
                [*self._time.items(), (header, found)][-KNOWN_HEADERS_MAX:]
            )
        return self._time[header]


def _columns_of(
    lines: pl.Series, names: list[str], *, has_commas: bool = False
) -> Columns:
    """Split the lines; `-` is a missing value."""
    delimiter = "," if has_commas else "\t" if "\t" in lines[0] else " "
    places = {name.strip() or f"column_{at + 1}": at for at, name in enumerate(names)}
    is_plain = delimiter == "\t" or not lines.str.contains('"|  |^ ').any()
    if is_plain:
        values = lines.str.split_exact(delimiter, len(names)).struct.unnest()
    else:
        ended = lines if delimiter == " " else lines + delimiter
        found = ended.str.extract_all(_VALUE[delimiter]).to_frame("all")
        texts = (
            pl.col("all").list.get(at, null_on_oob=True).alias(str(at))
            for at in range(len(names))
        )
        unquoted = (
            pl.all()
            .str.strip_suffix(delimiter)
            .str.strip_prefix('"')
            .str.strip_suffix('"')
        )
        values = found.select(texts).select(unquoted)
    is_given = (pl.all() != "-") & (pl.all() != "")
    values = values.select(pl.when(is_given).then(pl.all()).name.keep())
    return Columns([*places], lambda name: values.to_series(places[name]))


def _with_dates(columns: Columns, dates: pl.Series) -> Columns:
    """Add the dates of `#Date` lines as a column, if there is only a time of day."""
    if "date" in columns.names or "time" not in columns.names or dates.has_nulls():
        return columns
    return Columns(
        ["date", *columns.names],
        lambda name: dates if name == "date" else columns.column(name),
    )
