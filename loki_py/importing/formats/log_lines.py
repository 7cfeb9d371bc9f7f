"""Decode lines of text, JSON and logfmt, which may be mixed in one file."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import polars as pl

from loki_py.importing.assembly import LEVEL
from loki_py.importing.formats.boundaries import Boundaries, Role
from loki_py.importing.formats.context import NUMBER, FileContext, nullable
from loki_py.importing.formats.levels import levels_of_field
from loki_py.importing.formats.places import PADDED_LEVEL, TRACE_LINE
from loki_py.importing.formats.record_times import RecordTimes, field_name_of
from loki_py.importing.formats.text_times import TextTimes, TimedLines
from loki_py.importing.times.file_times import FieldReader
from loki_py.importing.times.formats import SEARCH_CHARS
from loki_py.importing.times.stamps import NO_TIME, Mask

_LEVEL_FIELD = r'(?i)(?:level|lvl|severity)\w*"?\s*[:=]'
_TRACEBACK = r"Traceback \(most recent call last\):$"
_EXCEPTION = r"^[A-Za-z_][\w.<>]*(?:: |:?$)"


@dataclass(frozen=True, slots=True)
class MixedLines:
    """A `Decoder` for which either the text or one kind of record is the file's format.

    Lines of the other kinds begin an entry if `boundaries` finds that they do.
    """

    file: FileContext
    text: TextTimes
    records: Sequence[RecordTimes]
    boundaries: Boundaries

    def is_decided(self, batch: pl.DataFrame) -> bool:
        if self.text.layout:
            return self.text.is_decided(batch["line"])
        return all(each.is_decided(batch["line"]) for each in self.records)

    def decode(self, batch: pl.DataFrame) -> pl.DataFrame:
        timed = unread_lines(batch)
        if self.text.layout:
            self.text.read_usual(timed)
            self.file.notes.recognized["time"] = str(self.text.main_reader)
        for each in self.records:
            self._read_records(each, timed)
        if len(rows := np.flatnonzero(timed.roles == Role.INNER)):
            near_ns = self.boundaries.neighbours_ns(timed.roles, timed.times)
            self.text.read_others(timed, rows, near_ns)
        frame = _frame_of(timed, self.boundaries)
        if name := field_name_of(self.file.options.level_field):
            for each in filter(lambda each: each.main, self.records):
                columns = each.syntax.columns_of(timed.lines)
                levels = levels_of_field(columns, name, self.file.notes, is_given=True)
                frame = frame.with_columns(levels.alias(LEVEL))
        return frame

    def _read_records(self, records: RecordTimes, timed: TimedLines) -> None:
        if not len(rows := np.flatnonzero(timed.roles == Role.INNER)):
            return
        lines = timed.lines if len(rows) == len(timed.lines) else timed.lines[rows]
        if records.main:
            # Parsers also find the fields of a line that does not begin with one.
            times = records.read(lines, timed.numbers[rows])
            is_timed = times != NO_TIME
            timed.assign(rows[is_timed], Role.SURE, times[is_timed])
            is_record = lines.filter(~is_timed).str.contains(r'^(?:\{\s*"|[\w.@-]+=)')
            timed.roles[rows[~is_timed][is_record.to_numpy()]] = Role.TIMELESS_RECORD
            self.file.notes.recognized["time"] = str(records.main)
            return
        is_record = lines.str.contains(records.syntax.pattern) & ~lines.str.contains(
            r"^\s"
        )
        if not is_record.any():
            return
        rows, lines = rows[is_record.to_numpy()], lines.filter(is_record)
        times = records.read(lines, timed.numbers[rows])
        roles = np.where(lines.str.contains(_LEVEL_FIELD), Role.LIKELY, Role.POSSIBLE)
        is_timed = times != NO_TIME
        timed.assign(rows[is_timed], roles[is_timed], times[is_timed])


@dataclass(frozen=True, slots=True)
class MatchedLines:
    """A `Decoder` for text whose time the user has named, by a regex or a format."""

    file: FileContext
    reader: FieldReader
    boundaries: Boundaries

    def is_decided(self, batch: pl.DataFrame) -> bool:
        texts = matches_of(batch["line"], self.file.options.time_regex)
        return not self.reader.main_reader.has_orders_left or self.reader.is_decided(
            texts
        )

    def decode(self, batch: pl.DataFrame) -> pl.DataFrame:
        timed, pattern = unread_lines(batch), self.file.options.time_regex
        texts = matches_of(timed.lines, pattern)
        is_match = texts.is_not_null().to_numpy()
        # An indented line continues its entry, even if it contains a timestamp.
        if (is_outer := is_match & ~_is_indented(timed.lines)).any():
            is_match = is_outer
        rows = np.flatnonzero(is_match)
        times = self.reader.read(texts[rows], timed.numbers[rows])
        if not pattern:
            rows, times = rows[times != NO_TIME], times[times != NO_TIME]
        timed.assign(rows, Role.SURE, times)
        self.file.notes.recognized["time"] = str(self.reader.main_reader)
        return _frame_of(timed, self.boundaries)


@dataclass(frozen=True, slots=True)
class UntimedLines:
    """A `Decoder` that gives all lines the time of the file's last change."""

    file: FileContext

    def is_decided(self, batch: pl.DataFrame) -> bool:  # noqa: ARG002
        return True

    def decode(self, batch: pl.DataFrame) -> pl.DataFrame:
        self.file.notes.recognized["time"] = "of the file's last change"
        time = pl.lit(self.file.modified_ns, pl.Int64)
        return batch.select("line", time=time, continues=is_trace(batch["line"]))


def matches_of(lines: pl.Series, pattern: str) -> pl.Series:
    """Return the pattern's first group, or its whole match; without one, the lines."""
    if not pattern:
        return lines
    groups = lines.str.extract_groups(f"({pattern})").struct.unnest()
    return groups.to_series(min(groups.width - 1, 1))


def is_trace(lines: pl.Series) -> Mask:
    """Return which lines look like part of a stack trace, whatever their time."""
    is_indented = _is_indented(lines)
    found: Mask = is_indented | lines.str.contains(f"^$|{TRACE_LINE}").to_numpy()
    # Python's exceptions may have any name. They follow the indented frames, which
    # follow `Traceback`, perhaps in the batch before.
    outer = np.flatnonzero(~is_indented)
    before = np.append(-1, outer[:-1])[: len(outer)]
    is_next = outer - before > 1
    if len(rows := outer[is_next]):
        before = before[is_next]
        has_title = lines[before].str.contains(_TRACEBACK).to_numpy() | (before < 0)
        found[rows] |= has_title & lines[rows].str.contains(_EXCEPTION).to_numpy()
    return found


def _is_indented(lines: pl.Series) -> Mask:
    return (lines.str.contains(r"^\s") & ~lines.str.contains(PADDED_LEVEL)).to_numpy()


def unread_lines(batch: pl.DataFrame) -> TimedLines:
    """Return a batch in which no time has been found yet."""
    lines = batch["line"]
    roles = np.where((lines == "").to_numpy(), Role.EMPTY, Role.INNER)
    heads, numbers = lines.str.head(SEARCH_CHARS), batch[NUMBER].to_numpy()
    return TimedLines(lines, heads, numbers, roles, np.full(len(lines), NO_TIME))


def _frame_of(timed: TimedLines, boundaries: Boundaries) -> pl.DataFrame:
    starts = boundaries.starts_of(timed.roles, timed.times, timed.numbers)
    time = nullable(np.where(starts, timed.times, NO_TIME))
    return pl.DataFrame({"line": timed.lines, "time": time, "continues": ~starts})
