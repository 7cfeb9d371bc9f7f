"""Decode the lines of a push that is no log with times, such as a script's output.

Each line is judged alone, and gets the time of arrival unless it has one where loggers
put it: at the start of text, or in a field with a usual name.
"""

from collections.abc import Iterable, Iterator, Sequence

import numpy as np
import polars as pl

from loki_py.importing.formats.boundaries import Role
from loki_py.importing.formats.context import FileContext
from loki_py.importing.formats.log_lines import is_trace, unread_lines
from loki_py.importing.formats.record_times import JSON, LOGFMT, RecordTimes
from loki_py.importing.formats.text_layout import layout_of
from loki_py.importing.formats.text_times import TextTimes
from loki_py.importing.notes import Notes
from loki_py.importing.times.file_times import FILE_TIME, SAMPLE_ROWS
from loki_py.importing.times.formats import HINT, SEARCH_CHARS
from loki_py.importing.times.stamps import NO_TIME, Ints

_CLOSING_BRACKET = r"^[\]}][,;]?$"
"""Matches the last line of a pretty-printed value."""


def is_log(sample: pl.DataFrame, file: FileContext) -> bool:
    """Return whether these lines are read like a file: the first or most have a time.

    Lines of stack traces do not count. Several lines with levels may also show a layout
    that one alone cannot, such as one with unix times.
    """
    if not sample["line"].str.contains(HINT).any():
        return False
    outer = sample.filter(~is_trace(sample["line"])).head(SAMPLE_ROWS)
    trial = FileContext.of(file.options, Notes(), file.times.context.modified_ns)
    records = [RecordTimes(trial, syntax) for syntax in (JSON, LOGFMT)]
    for part in filter(len, (outer[:1], outer)):
        if np.mean(_times_of(part, records, trial) != NO_TIME) > 0.5:
            return True
    texts = outer["line"].filter(~outer["line"].str.contains(JSON.pattern))
    layout = layout_of(texts.str.head(SEARCH_CHARS)) if len(texts) > 1 else None
    return bool(layout and layout.has_level and not (layout.doubt or layout.has_blocks))


def frames_of(
    batches: Iterable[pl.DataFrame], file: FileContext
) -> Iterator[pl.DataFrame]:
    """Yield the rows of the batches of `lines.lines_of`.

    The time of arrival is `file.modified_ns`.

    Raises: Unreadable.
    """
    records = [RecordTimes(file, syntax) for syntax in (JSON, LOGFMT)]
    joins_lines = file.options.joins_lines
    for number, batch in enumerate(batches):
        lines, times = batch["line"], np.full(len(batch), NO_TIME)
        if file.options.time_format != FILE_TIME:
            times = _times_of(batch, records, file)
        is_untimed = times == NO_TIME
        if not number and is_untimed[0] and lines[0].startswith(" "):
            joins_lines = False  # columns that are aligned to the right, as of `ps`
        is_inner = is_trace(lines) | lines.str.contains(_CLOSING_BRACKET).to_numpy()
        yield pl.DataFrame(
            {
                "line": lines,
                "time": np.where(is_untimed, file.modified_ns, times),
                "continues": is_untimed & is_inner & joins_lines,
            }
        )
    file.times.finish()
    if (name := file.options.time_field) and not any(each.main for each in records):
        file.notes.warn(f"no line has a time in the field {name}")


def _times_of(
    batch: pl.DataFrame, records: Sequence[RecordTimes], file: FileContext
) -> Ints:
    """Return the time of each line, or NO_TIME."""
    timed = unread_lines(batch)
    is_outer = ~timed.lines.str.contains(r"^\s")
    for each in records:
        is_record = is_outer & timed.lines.str.contains(each.syntax.pattern)
        if len(rows := np.flatnonzero(is_record.to_numpy())):
            lines = timed.lines[rows]
            if file.options.time_field and each.main is None:
                each.find_given_field(lines)
            timed.roles[rows] = Role.SURE
            timed.times[rows] = each.read(lines, timed.numbers[rows])
    if len(rows := np.flatnonzero(timed.roles == Role.INNER)):
        arrival_ns = np.full(len(batch), file.modified_ns)
        TextTimes(file, None).read_others(timed, rows, arrival_ns)
    return np.where(timed.roles <= Role.LIKELY, timed.times, NO_TIME)
