"""`| regexp` and `| pattern`: labels from the parts of a line."""

from collections.abc import Sequence
from collections.abc import Set as AbstractSet

import numpy as np
import polars as pl

from loki_py.logql import ast
from loki_py.logql.exec.frame import Frame, Mask, Rows, constant, with_nulls
from loki_py.logql.patterns import Capture, PatternPart, parse_pattern
from loki_py.logql.regexps import compile_regexp
from loki_py.logql.stages.extraction import finish, is_wanted_stem
from loki_py.logql.stages.line_bytes import LineBytes, find
from loki_py.logql.stages.regex import Regex
from loki_py.logql.stages.stage import Apply, Wants


def regexp(stage: ast.RegexpParser, wants: Wants) -> Apply:
    """Set a label for each named group; an unmatched group sets ""."""
    compiled = compile_regexp(stage.pattern)
    search = Regex(stage.pattern)
    names: dict[str, int] = compiled.groupindex

    def apply(frame: Frame) -> None:
        matched = search.found_in(frame.lines)
        wanted = {name: i for name, i in names.items() if is_wanted_stem(name, wants)}
        columns = search.groups_of(frame.lines, wanted)
        if columns is None:
            rows = np.flatnonzero(matched)
            lines = frame.lines.gather(pl.Series(rows)).to_list()
            matches = list(map(compiled.search, lines))
            groups = {name: [match.group(name) for match in matches] for name in wanted}
            columns = {
                name: placed(pl.Series(values, dtype=pl.String), rows, len(frame))
                for name, values in groups.items()
            }
        found = {
            name: with_nulls(values.fill_null(""), ~matched)
            for name, values in columns.items()
        }
        finish(frame, found, wants)

    return apply


def pattern(stage: ast.PatternParser, wants: Wants) -> Apply:
    """Set a label for each named capture."""
    parts = parse_pattern(stage.pattern)

    named = [part.name for part in parts if isinstance(part, Capture) and part.name]
    names = {name for name in named if is_wanted_stem(name, wants)}
    return lambda frame: finish(frame, captured(parts, frame.lines, names), wants)


def captured(
    parts: Sequence[PatternPart], lines: pl.Series, names: AbstractSet[str]
) -> dict[str, pl.Series]:
    """Return the captures of those names, null if a line has none.

    The first literal must begin the line. A capture reaches to the literal
    after it; if that is missing, to the end, and nothing more is captured.
    """
    spans = LineBytes.of(lines)
    rows = np.flatnonzero(spans.end > spans.start)
    at = spans.start[rows]
    found: dict[str, pl.Series] = {}
    name = ""
    for index, part in enumerate(parts):
        if len(found) == len(names):
            break
        if isinstance(part, Capture):
            name = part.name or ""
            continue
        place = _find(spans, part, rows, at)
        if index == 0:
            place[place != at] = -1
        elif name in names:
            stop = np.where(place < 0, spans.end[rows], place)
            found[name] = placed(spans.texts(at, stop), rows, len(lines))
        name = ""
        goes_on = place >= 0
        rows, at = rows[goes_on], place[goes_on] + len(part.encode())
    if name in names:
        found[name] = placed(spans.texts(at, spans.end[rows]), rows, len(lines))
    return found


def _find(lines: LineBytes, text: str, rows: Rows, at: Rows) -> Rows:
    """Return where the text first occurs after `at` in each row, -1 if nowhere."""
    place = find(lines.texts(at, lines.end[rows]), text)
    return np.where(place < 0, -1, at + place)


def placed(values: pl.Series, rows: Rows, count: int) -> pl.Series:
    """Return the values in the given rows, null in the others."""
    if len(rows) == count:
        return values
    return constant(None, count).scatter(pl.Series(rows), values)


def covered(parts: Sequence[PatternPart], lines: pl.Series) -> Mask:
    """Return whether a pattern of literals and `<_>` describes each line as a whole.

    Each literal is looked for once, from where the one before it ended; a
    capture takes at least one character.
    """
    spans = LineBytes.of(lines)
    is_empty = spans.end == spans.start
    if not parts:
        return np.asarray(is_empty)
    rows = np.flatnonzero(~is_empty)
    at = spans.start[rows]
    for index, part in enumerate(parts):
        if isinstance(part, Capture):
            continue
        place = _find(spans, part, rows, at)
        goes_on = place == at if index == 0 else place > at
        rows, at = rows[goes_on], place[goes_on] + len(part.encode())
    end = spans.end[rows]
    fits = at < end if isinstance(parts[-1], Capture) else at == end
    result = np.zeros(len(lines), np.bool_)
    result[rows[fits]] = True
    return result
